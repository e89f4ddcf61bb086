"""The bundle with a real haproxy, and clients that know only haproxy's address.

`Traffic.running` asserts that no request fails and that no write is lost.
"""

import json
import time

import behind_haproxy
import bundles
import pytest
from behind_haproxy import Traffic, read_pool
from cluster_under_test import Cluster, eventually

STARTED = "systemctl show etcd --value --property=ExecMainStartTimestampMonotonic"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, on_minijuju, tmp_path_factory) -> Cluster:
    folder = tmp_path_factory.mktemp("bundle")
    packages = behind_haproxy.download_packages() if on_minijuju else folder / "packages.tar"
    packages.touch()
    applications = {
        "etcd": {"charm": str(etcd_charm)},
        "haproxy": {
            "charm": bundles.pack("haproxy", folder),
            "to": ["easyrsa/0"],
            "resources": {"packages": str(packages)},
        },
    }
    bundles.deploy(juju, folder, "load-balancer.yaml", applications)
    return Cluster(juju).wait_healthy(3)


@pytest.fixture(scope="module")
def haproxy(cluster: Cluster) -> str:
    """Return the load balancer's IP address, once clients are given it."""
    address = Cluster(cluster.juju, "haproxy").address("haproxy/0")
    eventually(lambda: published(cluster) == f"https://{address}:2379")
    return address


@pytest.fixture
def traffic(cluster: Cluster, haproxy: str, tmp_path) -> Traffic:
    await_full_pool(cluster, haproxy)
    return Traffic(haproxy, behind_haproxy.tls_files(cluster.credentials(tmp_path)))


def published(cluster: Cluster) -> str:
    """Return the endpoints that the leader gives to clients."""
    return cluster.shell(cluster.leader(), "etcd-admin endpoints").strip()


def addresses(cluster: Cluster) -> set[str]:
    return {unit.public_address for unit in cluster.units().values()}


def messages(cluster: Cluster) -> list[str]:
    return [unit.workload_status.message for unit in cluster.units().values()]


def await_full_pool(cluster: Cluster, haproxy: str) -> None:
    expected = dict.fromkeys(addresses(cluster), True)
    eventually(lambda: read_pool(haproxy) == expected)


def test_clients_get_load_balancer_address(cluster: Cluster, traffic: Traffic, tmp_path):
    url = f"https://{traffic.haproxy}:2379"
    assert f"ETCDCTL_ENDPOINTS={url}\n" in next(tmp_path.rglob("env")).read_text()
    record = json.loads(cluster.run("endpoints", format="json").results["endpoints"])
    assert record["endpoints"] == [url]
    assert sorted(record["members"].values()) == sorted(cluster.endpoints())
    verify = f"openssl x509 -noout -checkip {traffic.haproxy} -in /etc/etcd/tls/server/cert.pem"
    assert all("does match" in each for each in cluster.everywhere(verify).values())

    cluster.juju.deploy(bundles.pack("consumer", tmp_path), to="0")
    cluster.juju.integrate("etcd:db", "consumer")
    given = "cat /var/lib/consumer/settings/endpoints"
    eventually(lambda: cluster.shell("consumer/0", given, ok=False) == url)
    cluster.juju.remove_application("consumer")


def test_requests_succeed_during_rolling_restart(cluster: Cluster, traffic: Traffic):
    before = cluster.everywhere(STARTED)
    with traffic.running():
        cluster.juju.config("etcd", {"http-port": 2382})  # The later tests keep it.
        for unit, started in before.items():
            eventually(lambda u=unit, s=started: cluster.shell(u, STARTED).strip() != s, every=3)
        cluster.wait_healthy(3)
        await_full_pool(cluster, traffic.haproxy)
    assert traffic.drained() == addresses(cluster)


def test_member_leaves_load_balancer_during_defragmentation(cluster: Cluster, traffic: Traffic):
    here, other = (unit for unit in cluster.units() if unit != cluster.leader())
    with traffic.running():
        cluster.shell(here, f"etcd-admin defrag {other}")
        await_full_pool(cluster, traffic.haproxy)
    assert traffic.drained() == {cluster.address(other)}


def test_requests_succeed_during_scale_up_and_down(cluster: Cluster, traffic: Traffic):
    with traffic.running():
        cluster.juju.add_unit("etcd")
        cluster.wait_healthy(4)
        await_full_pool(cluster, traffic.haproxy)

        leaving = max(unit for unit in cluster.units() if unit != cluster.leader())
        address = cluster.address(leaving)
        cluster.juju.remove_unit(leaving)
        cluster.wait_healthy(3)
        await_full_pool(cluster, traffic.haproxy)
    assert address in traffic.drained()
    assert cluster.failed_hooks() == []


@pytest.mark.minijuju
@pytest.mark.timing
def test_killed_member_leaves_load_balancer(cluster: Cluster, traffic: Traffic):
    unit = max(unit for unit in cluster.units() if unit != cluster.leader())
    address = cluster.address(unit)
    with traffic.running():
        cluster.kill(unit)
        killed = time.monotonic()
        eventually(lambda: not read_pool(traffic.haproxy).get(address), every=0.1)
        seconds = time.monotonic() - killed
        print(f"out of rotation after {seconds:.1f} s")
        assert seconds < 10
        # The charm removes the address from the pool.
        eventually(lambda: address not in read_pool(traffic.haproxy))
        cluster.start(unit)
        await_full_pool(cluster, traffic.haproxy)
    cluster.wait_healthy(3)


def test_requests_succeed_during_ca_rotation(cluster: Cluster, traffic: Traffic, tmp_path_factory):
    with traffic.running():
        cluster.run("rotate-ca", domain="client", confirm=True)
        eventually(
            lambda: any("finish-rotation" in each for each in messages(cluster)), 600, every=3
        )
        renewed = cluster.credentials(tmp_path_factory.mktemp("renewed"))
        traffic.tls = behind_haproxy.tls_files(renewed)
        cluster.run("finish-rotation")
        cluster.await_rotation("client")
        cluster.wait_healthy(3)
        await_full_pool(cluster, traffic.haproxy)
    assert traffic.drained() == addresses(cluster)
    assert cluster.failed_hooks() == []
