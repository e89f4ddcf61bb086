"""`http-port` on three units: set under load, used by every feature, and reset."""

import json
import pathlib

import behind_haproxy
import long_copy
import pytest
import restore_faults
from cluster_under_test import TLS, Cluster, eventually
from http_port import HTTP_PORT, PORT, accepts, list_urls, serves_http

from cluster.maintenance import blocking
from etcd.client import https
from etcd.client.api import Client
from support.tls_probe import handshake

MIB = 1 << 20


def await_open_ports(cluster: Cluster, *ports: int) -> None:
    wanted = [[f"{port}/tcp" for port in ports]] * len(cluster.units())
    eventually(lambda: [sorted(u.open_ports) for u in cluster.units().values()] == wanted)


def set_port_under_load(cluster: Cluster, folder: pathlib.Path) -> None:
    with cluster.writing(folder) as load:
        with cluster.restarting():
            cluster.juju.config(cluster.app, {"http-port": HTTP_PORT})
        cluster.check(3, load)
    assert load.longest_gap() < 15
    await_open_ports(cluster, PORT, HTTP_PORT)
    for unit in cluster.units():
        assert serves_http(cluster, unit, HTTP_PORT) and not serves_http(cluster, unit, PORT)
    results = cluster.run("endpoints").results
    assert results["endpoints"].strip().split(",") == list_urls(cluster, PORT)
    assert results["http-endpoints"].strip().split(",") == list_urls(cluster, HTTP_PORT)


def check_own_requests(cluster: Cluster) -> None:
    """These read the metrics and the version of every member."""
    assert cluster.run("health").results["healthy"] == "true"
    assert "quota_backend_bytes" in cluster.shell(
        cluster.leader(), f"curl -sSf --cacert {TLS}/ca.pem https://127.0.0.1:2381/metrics"
    )
    cluster.run("defrag", wait=300)
    cluster.juju.add_unit(cluster.app)
    (new,) = (unit for unit in cluster.wait_healthy(4).units() if unit.endswith("/3"))
    known = json.loads(cluster.shell(new, "cat /etc/etcd/http-urls.json"))
    assert sorted(known.values()) == list_urls(cluster, HTTP_PORT)
    cluster.juju.remove_unit(new)
    cluster.wait_healthy(3)


def revoke_connected_client(cluster: Cluster, folder: pathlib.Path) -> None:
    tls = behind_haproxy.tls_files(cluster.credentials(folder, "stolen"))
    urls = [*list_urls(cluster, PORT), *list_urls(cluster, HTTP_PORT)]
    assert all(accepts(url, tls) for url in urls)
    watch = https.connect(urls[-1], tls, 300)
    watch.request("POST", "/v3/watch", json.dumps({"create_request": {"key": "a2V5"}}))
    with watch.getresponse() as events:
        assert b"created" in events.readline()
        cluster.revoke("stolen")
        assert not any(accepts(url, tls) for url in urls)
        cluster.put("key", "secret")
        with pytest.raises((OSError, AssertionError)):
            assert b"events" in events.readline()
    watch.close()


def hold_restored_cluster(cluster: Cluster, folder: pathlib.Path) -> None:
    tls = behind_haproxy.tls_files(cluster.credentials(folder, "held"))
    leader = cluster.leader()
    paused = next(unit for unit in cluster.units() if unit != leader)
    urls = [f"https://{cluster.address(leader)}:{port}" for port in (PORT, HTTP_PORT)]
    is_held = f"test -e {restore_faults.CLOSED} && systemctl is-active --quiet etcd && echo HELD"
    cluster.shell(paused, restore_faults.PAUSE_STARTS)
    try:
        restore_faults.start_restore(cluster)
        eventually(lambda: "HELD" in cluster.shell(leader, is_held, ok=False), 240, 0.5)
        assert not any(accepts(url, tls) for url in urls)
        eventually(lambda: restore_faults.accepts(cluster, leader, "founder"))  # The hold ends.
        assert not any(accepts(url, tls) for url in urls)
    finally:
        cluster.shell(paused, f"rm {restore_faults.PAUSE}")
    restore_faults.await_restored(cluster)
    assert all(accepts(url, tls) for url in urls)
    assert all(serves_http(cluster, unit, HTTP_PORT) for unit in cluster.units())


def hide_member_for_defrag(cluster: Cluster, folder: pathlib.Path) -> None:
    tls = behind_haproxy.tls_files(cluster.credentials(folder, "filler"))
    with Client(cluster.endpoints(), tls, timeout=60) as client:
        for number in range(blocking.SMALL_DATABASE // MIB + 8):
            client.put(f"live/{number}", bytes(MIB))
    unit = min(set(cluster.units()) - {cluster.raft_leader()})
    urls = [f"https://{cluster.address(unit)}:{port}" for port in (PORT, HTTP_PORT)]
    with long_copy.running(cluster, unit):
        for url in urls:
            with pytest.raises(ConnectionRefusedError):
                handshake(url, tls)
    eventually(lambda: all(accepts(url, tls) for url in urls))
    cluster.wait_healthy(3)


def reset_port(cluster: Cluster) -> None:
    with cluster.restarting():
        cluster.juju.config(cluster.app, reset="http-port")
    await_open_ports(cluster, PORT)
    assert all(serves_http(cluster, unit, PORT) for unit in cluster.units())
    assert "http-endpoints" not in cluster.run("endpoints").results


def test_http_port_is_followed_everywhere(juju, etcd_charm, tmp_path_factory):
    juju.deploy(etcd_charm, "etcd", num_units=3, config={"auto-defrag": False})
    cluster = Cluster(juju).wait_healthy(3)
    set_port_under_load(cluster, tmp_path_factory.mktemp("load"))
    check_own_requests(cluster)
    revoke_connected_client(cluster, tmp_path_factory.mktemp("stolen"))
    hold_restored_cluster(cluster, tmp_path_factory.mktemp("held"))
    hide_member_for_defrag(cluster, tmp_path_factory.mktemp("filler"))
    reset_port(cluster)
    assert cluster.failed_hooks() == []
