"""One network for the machines of a model, and cuts in it."""

from __future__ import annotations

import pathlib
import subprocess
import textwrap

import pytest
from machines_support import Trio, eventually, reaches

from minijuju.machines import network, system

pytestmark = pytest.mark.slow


def test_given_one_network_when_machines_talk_then_they_reach_each_other_and_the_host(
    trio: Trio, net: network.Network
) -> None:
    assert reaches(trio[0], trio[1])
    assert reaches(trio[1], trio[2], ipv6=True)
    assert reaches(trio[2], str(net.gateway))


def test_given_a_connection_when_its_machine_is_cut_then_it_is_silent_until_healed(
    trio: Trio, net: network.Network
) -> None:
    one, other, third = trio
    listen = textwrap.dedent(f"""
        import socket
        server = socket.create_server(("{other.address}", 7000))
        print("up", flush=True)
        peer, _ = server.accept()
        while data := peer.recv(100):
            peer.sendall(data)
    """)
    talk = textwrap.dedent(f"""
        import socket, sys
        peer = socket.create_connection(("{other.address}", 7000))
        peer.settimeout(5)
        for line in sys.stdin:
            peer.sendall(b"x")
            try:
                print(peer.recv(100).decode(), flush=True)
            except TimeoutError:
                print("silent", flush=True)
    """)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with other.popen(["python3", "-c", listen], **pipes) as server:
        assert server.stdout
        assert server.stdout.readline() == "up\n"
        with one.popen(["python3", "-c", talk], **pipes) as client:
            assert client.stdin
            assert client.stdout

            def ask() -> str:
                assert client.stdin
                assert client.stdout
                client.stdin.write("go\n")
                client.stdin.flush()
                return client.stdout.readline().strip()

            assert ask() == "x"
            net.cut(other)
            assert ask() == "silent"
            assert not reaches(one, other, ipv6=True, seconds=1)
            assert reaches(one, third)
            assert reaches(other, str(net.gateway))
            net.heal(other)
            assert eventually(lambda: "x" in ask())
            client.stdin.close()
            client.wait(10)
        server.wait(10)


def test_given_a_cut_between_two_when_a_third_is_asked_then_it_reaches_both(
    trio: Trio, net: network.Network
) -> None:
    one, other, third = trio
    net.cut(one, [other])
    assert not reaches(other, one, seconds=1)
    assert reaches(third, one)
    assert reaches(third, other)
    net.heal(one, [other])
    assert reaches(other, one)


def test_given_a_machine_that_is_muted_when_others_send_then_it_hears_and_they_do_not(
    trio: Trio, net: network.Network
) -> None:
    one, other, third = trio
    listen = "import socket as s\nu = s.socket(type=s.SOCK_DGRAM)\nu.bind(('', 7002))\n"
    listen += "print('up', flush=True)\nwhile True: print(u.recv(9).decode(), flush=True)"
    net.mute(one, [other])
    for address in (str(one.address), str(other.address)):  # resolved anew, though it is muted
        for who in (one, other):
            who.run(["ip", "neigh", "del", address, "dev", network.INTERFACE], check=False)
    pipes = {"stdout": subprocess.PIPE, "text": True}
    with (
        one.popen(["python3", "-c", listen], **pipes) as muted,
        other.popen(["python3", "-c", listen], **pipes) as deaf,
    ):
        for hears, address, senders in (
            (muted, one.address, (other, third)),
            (deaf, other.address, (one, third)),
        ):
            assert hears.stdout
            assert hears.stdout.readline() == "up\n"
            for number, sender in enumerate(senders):
                say = f"echo -n {number} > /dev/udp/{address}/7002"
                sender.run(["bash", "-c", say])
        assert (muted.stdout.readline(), muted.stdout.readline()) == ("0\n", "1\n")
        assert deaf.stdout.readline() == "1\n"
        muted.kill()
        deaf.kill()
    assert not reaches(one, other, seconds=1)
    net.heal(one)
    assert reaches(one, other)


def test_given_two_networks_when_up_then_they_share_nothing(
    net: network.Network, tmp_path: pathlib.Path
) -> None:
    other = network.Network(tmp_path / "network", ipv6=False)
    other.up()
    try:
        assert not other.ipv4.overlaps(net.ipv4)
        assert other.bridge != net.bridge
        assert other.ipv6 is None
        again = network.Network(tmp_path / "network")
        again.up()
        assert again.ipv4 == other.ipv4
    finally:
        other.down()
    assert other.bridge not in system.run("ip", "link")
