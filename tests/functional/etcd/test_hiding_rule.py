"""The firewall rule that hides a member, with a real kernel.

Each scenario runs this file as root of a new user and network namespace. That root has no more
privileges than in an unprivileged container, and cannot touch the host's firewall.
"""

import contextlib
import os
import pathlib
import signal
import socket
import subprocess
import sys
import time
from unittest import mock

import pytest

import errors
from etcd import listening
from etcd.client.api import Client
from etcd.server import config as etcd_config
from etcd.server import hiding, service
from functional import signing
from machine import processes
from machine.waiting import wait_until

PORT = 2379
LOOPBACK, OWN, OWN_V6, SHARED = "127.0.0.1", "198.18.0.1", "fd00::1", "198.18.0.2"
OTHER, VIRTUAL = "198.18.0.9", "198.18.0.100"
LISTENED = (LOOPBACK, OWN, OWN_V6)


class Container:
    """Listeners on the client port, and a link to another machine. `SHARED` is not etcd's."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.other = subprocess.Popen(
            ["unshare", "--net", "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
        )
        self.other.stdin.write(b"x")
        self.other.stdout.read(1)
        self.enter = f"nsenter --net --target {self.other.pid}"
        for command in (
            "ip link set lo up",
            f"ip link add near up type veth peer name far netns {self.other.pid}",
            f"ip address add {OWN}/24 dev near",
            f"ip address add {SHARED}/24 dev near",
            f"ip address add {OWN_V6}/64 dev near nodad",
            f"{self.enter} ip link set far up",
            f"{self.enter} ip address add {OTHER}/24 dev far",
            f"{self.enter} ip address add fd00::9/64 dev far nodad",
        ):
            subprocess.run(command.split(), check=True)
        self.server = socket.create_server(
            ("", PORT), family=socket.AF_INET6, backlog=4096, dualstack_ipv6=True
        )
        service.USER = "nobody"
        listening.RUNNING = folder / "listening"
        self.configure(*LISTENED)

    def configure(self, *hosts: str) -> None:
        urls = ",".join(etcd_config.url(host, PORT) for host in hosts)
        listening.RUNNING.write_text(f'listen-client-urls: "{urls}"\n')

    def refuses_other_machine(self, host: str) -> bool:
        command = [*self.enter.split(), "bash", "-c", f"exec 3<>/dev/tcp/{host}/{PORT}"]
        result = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
        assert not result.returncode or "refused" in result.stderr, result
        return bool(result.returncode)


def refuses(host: str = OWN) -> bool:
    try:
        socket.create_connection((host, PORT), 20).close()
    except ConnectionRefusedError:
        return True
    return False


def nft(command: str) -> str:
    return subprocess.check_output(["nft", command], text=True)


def list_tables() -> str:
    return nft("list tables")


def await_both_tables() -> None:
    assert wait_until(lambda: hiding.OWNED_TABLE in list_tables(), 20)


def only_new_connections_to_etcd_are_refused(container: Container) -> None:
    with socket.create_connection((OWN, PORT)) as earlier, container.server.accept()[0] as served:
        assert not hiding.find_obstacle() and not list_tables()
        with hiding.hidden():
            assert all(map(refuses, LISTENED))
            assert all(map(container.refuses_other_machine, (OWN, OWN_V6)))
            assert not refuses(SHARED) and not container.refuses_other_machine(SHARED)
            earlier.sendall(b"x")
            assert served.recv(1) == b"x"
    assert not any(map(refuses, LISTENED)) and not container.refuses_other_machine(OWN)
    assert not list_tables()


def http_port_is_refused_too(_container: Container) -> None:
    lines = {"client": etcd_config.url(OWN, PORT + 1), "client-http": etcd_config.url(OWN, PORT)}
    listening.RUNNING.write_text("".join(f'listen-{k}-urls: "{v}"\n' for k, v in lines.items()))
    with hiding.hidden():
        assert refuses()
    assert not refuses()


def wildcard_listener_is_hidden_on_all_addresses(container: Container) -> None:
    container.configure("0.0.0.0")
    listen = f"import socket; s = socket.create_server(('', {PORT})); print(flush=True); input()"
    command = [*container.enter.split(), sys.executable, "-c", listen]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other_member:
        other_member.stdout.readline()
        with hiding.hidden():
            assert all(map(container.refuses_other_machine, (OWN, OWN_V6, SHARED)))
            assert all(map(refuses, (*LISTENED, SHARED)))
            assert not refuses(OTHER)
        other_member.communicate(b"\n")


def local_connection_through_dnat_is_refused(container: Container) -> None:
    """As from kube-proxy, for a Service whose endpoint is on the same machine."""
    nft(
        "table ip proxy { chain output { type nat hook output priority -100; "
        f"ip daddr {VIRTUAL} dnat to {OWN}; }}; }}"
    )
    for host in (OWN, "0.0.0.0"):
        container.configure(host)
        assert not refuses(VIRTUAL)
        with hiding.hidden():
            assert refuses(VIRTUAL)


def rule_has_no_set(_container: Container) -> None:
    with hiding.hidden():
        await_both_tables()
        netlink = subprocess.check_output(["nft", "--debug=netlink", "list ruleset"], text=True)
        assert "reject" in netlink and "lookup" not in netlink
        assert "set " not in nft("list sets")


def flush_of_the_ruleset_lets_no_client_in(container: Container) -> None:
    hiding.TTL = 6

    def gets_in_after_flush() -> bool:
        nft("flush ruleset")
        return not refuses() or not container.refuses_other_machine(OWN)

    with hiding.hidden():
        await_both_tables()
        assert not wait_until(gets_in_after_flush, 1.5 * hiding.TTL, 0.05)
    assert not refuses() and not list_tables()


def rule_expires_after_the_keeper_dies_or_hangs(_container: Container) -> None:
    hiding.TTL = 4
    for fault in (signal.SIGKILL, signal.SIGSTOP):
        if not (keeper := os.fork()):
            with hiding.hidden():
                await_both_tables()
                signal.raise_signal(fault)
        os.waitpid(keeper, os.WUNTRACED)
        assert refuses()
        assert wait_until(lambda: not refuses(), 2 * hiding.TTL)
    os.kill(keeper, signal.SIGKILL)
    assert wait_until(lambda: hiding.OWNED_TABLE not in list_tables(), 20)
    assert hiding.find_abandoned_rule()


def rule_ends_if_the_clock_was_set_back(_container: Container) -> None:
    with mock.patch("time.time", return_value=time.time() + 3600):
        hiding.refuse_connections()
    assert not refuses()


def keeper_and_gateway_get_through(container: Container) -> None:
    tls = signing.Authority(container.folder / "tls").issue("root")
    container.server.setblocking(False)

    def connects(dscp: int) -> bool:
        url = etcd_config.url(LOOPBACK, PORT)
        with Client([url], tls, 2, dscp=dscp) as client, contextlib.suppress(errors.EtcdError):
            client.status(url)
        with contextlib.suppress(BlockingIOError), container.server.accept()[0]:
            return True
        return False

    with hiding.hidden():
        assert not connects(0) and connects(hiding.DSCP)
    service.USER = "root"
    with hiding.hidden():
        assert not refuses() and container.refuses_other_machine(OWN)


def rule_lasts_only_while_it_is_renewed(_container: Container) -> None:
    hiding.TTL = 4
    with hiding.hidden():
        assert not wait_until(lambda: not refuses(), 1.5 * hiding.TTL, 0.002)
    assert not hiding.find_abandoned_rule()
    began = time.monotonic()
    hiding.refuse_connections()
    assert refuses() and hiding.find_abandoned_rule()
    assert wait_until(lambda: not refuses(), 2 * hiding.TTL)
    assert time.monotonic() - began > hiding.TTL - 1


def missing_privilege_is_an_obstacle(container: Container) -> None:
    wrapper = container.folder / "nft"
    drop = "setpriv --bounding-set=-net_admin --inh-caps=-net_admin"
    wrapper.write_text(f'#!/bin/sh\nexec {drop} {processes.which("nft")} "$@"\n')
    wrapper.chmod(0o755)
    processes.PATH = f"{container.folder}:{processes.PATH}"
    assert "not permitted" in hiding.find_obstacle()
    processes.PATH = "/nonexistent"
    assert hiding.PACKAGE in hiding.find_obstacle()
    assert not hiding.find_abandoned_rule()


@pytest.mark.slow
@pytest.mark.needs("nft", "ip", "user namespaces")
@pytest.mark.parametrize(
    "scenario",
    [
        only_new_connections_to_etcd_are_refused,
        http_port_is_refused_too,
        wildcard_listener_is_hidden_on_all_addresses,
        local_connection_through_dnat_is_refused,
        rule_has_no_set,
        flush_of_the_ruleset_lets_no_client_in,
        rule_expires_after_the_keeper_dies_or_hangs,
        rule_ends_if_the_clock_was_set_back,
        keeper_and_gateway_get_through,
        rule_lasts_only_while_it_is_renewed,
        missing_privilege_is_an_obstacle,
    ],
)
def test_rule_in_unprivileged_container(scenario, tmp_path):
    container = ["unshare", "--user", "--map-root-user", "--net"]
    command = [*container, sys.executable, __file__, scenario.__name__, tmp_path]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path), "LC_ALL": "C"}
    subprocess.run(command, env=environment, timeout=120, check=True)


if __name__ == "__main__":
    globals()[sys.argv[1]](Container(pathlib.Path(sys.argv[2])))
