"""The network between a model's machines, and its partitions."""

import pathlib
import subprocess
import textwrap

import pytest
from machines_support import Trio, eventually, reaches

from minijuju.machines import system
from minijuju.machines.container import network

pytestmark = pytest.mark.slow


def test_machines_reach_each_other_and_the_host(trio: Trio, net: network.Network) -> None:
    assert reaches(trio[0], trio[1])
    assert reaches(trio[1], trio[2], ipv6=True)
    assert reaches(trio[2], str(net.gateway))


def test_partition_stalls_open_connection_until_healed(trio: Trio, net: network.Network) -> None:
    first, other, third = trio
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
        with first.popen(["python3", "-c", talk], **pipes) as client:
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
            assert not reaches(first, other, ipv6=True, seconds=1)
            assert reaches(first, third)
            assert reaches(other, str(net.gateway))
            net.heal(other)
            assert eventually(lambda: "x" in ask())
            client.stdin.close()
            client.wait(10)
        server.wait(10)


def test_partition_between_two_machines_does_not_affect_a_third(
    trio: Trio, net: network.Network
) -> None:
    first, other, third = trio
    net.cut(first, [other])
    assert not reaches(other, first, seconds=1)
    assert reaches(third, first)
    assert reaches(third, other)
    net.heal(first, [other])
    assert reaches(other, first)


def test_muted_machine_receives_but_cannot_send(trio: Trio, net: network.Network) -> None:
    first, other, third = trio
    listen = "import socket as s\nu = s.socket(type=s.SOCK_DGRAM)\nu.bind(('', 7002))\n"
    listen += "print('up', flush=True)\nwhile True: print(u.recv(9).decode(), flush=True)"
    net.mute(first, [other])
    for address in (str(first.address), str(other.address)):  # ARP must work while it is muted.
        for who in (first, other):
            who.run(["ip", "neigh", "del", address, "dev", network.INTERFACE], check=False)
    pipes = {"stdout": subprocess.PIPE, "text": True}
    with (
        first.popen(["python3", "-c", listen], **pipes) as muted,
        other.popen(["python3", "-c", listen], **pipes) as deaf,
    ):
        for listener, address, senders in (
            (muted, first.address, (other, third)),
            (deaf, other.address, (first, third)),
        ):
            assert listener.stdout
            assert listener.stdout.readline() == "up\n"
            for number, sender in enumerate(senders):
                say = f"echo -n {number} > /dev/udp/{address}/7002"
                sender.run(["bash", "-c", say])
        assert (muted.stdout.readline(), muted.stdout.readline()) == ("0\n", "1\n")
        assert deaf.stdout.readline() == "1\n"
        muted.kill()
        deaf.kill()
    assert not reaches(first, other, seconds=1)
    net.heal(first)
    assert reaches(first, other)


def test_two_networks_do_not_overlap(net: network.Network, tmp_path: pathlib.Path) -> None:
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


def test_destroyed_network_is_unreachable(tmp_path: pathlib.Path) -> None:
    net = network.Network(tmp_path)
    net.up()
    address = net.address(0)
    addresses = [str(each) for each in (address, net.address6(address)) if each]
    try:
        assert all(net.bridge in system.run("ip", "route", "get", each) for each in addresses)
    finally:
        net.down()
    for each in addresses:  # This asks the kernel for the route, and sends nothing.
        with pytest.raises(system.CommandError, match="No route to host"):
            system.run("ip", "route", "get", each)
