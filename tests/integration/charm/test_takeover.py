"""Take over clusters that no charm manages, while their clients keep working."""

import concurrent.futures
import contextlib
import itertools
import threading
from typing import TYPE_CHECKING

import load
import plain_etcd
import pytest
import release
from cluster_under_test import Cluster, eventually
from plain_etcd import KUBEADM_FIELDS, PlainEtcd
from unit_messages import SERVING, all_say, messages

import errors
from etcd.client.api import Client
from support import control_plane
from tls.pem_files import TLSFiles

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.slow

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


def start(cluster: Cluster) -> dict:
    """Start the takeover as soon as it can start, and wait until all units serve."""
    eventually(lambda: cluster.run("take-over").results["ready"] == "true", every=5)
    results = cluster.run("take-over", confirm=True).results
    all_say(cluster, SERVING)
    return results


def finish(cluster: Cluster) -> None:
    """Finish the takeover, and wait until the members have restarted without the old peer CA."""
    assert cluster.run("finish-take-over", confirm=True).results["in-use"] == "none"
    cluster.wait_healthy(len(cluster.units()))
    count = "grep -c BEGIN /etc/etcd/tls/peer/ca.pem"
    eventually(lambda: set(cluster.everywhere(count).values()) == {"1"}, every=5)
    await_restarts(cluster)


def await_restarts(cluster: Cluster) -> None:
    newer = "find -L /etc/etcd/tls/peer /etc/etcd/tls/gateway -newer /run/etcd/listening"
    eventually(lambda: not any(cluster.everywhere(newer).values()), 240, every=5)
    cluster.wait_healthy(len(cluster.units()))


@contextlib.contextmanager
def kubernetes(old: PlainEtcd, folder: pathlib.Path) -> Iterator[Callable[[list[str]], None]]:
    """Create and read objects through kube-apiserver during the block. No request may fail.

    Yields a function that replaces the API server with one for other endpoints, as an operator
    replaces one of several. Both have only the old cluster's CA and client certificate.
    """
    stop, sending, created, failed = threading.Event(), threading.Lock(), [], []
    planes: list[control_plane.ControlPlane] = []

    def send() -> None:
        for name in map("map-{}".format, itertools.count()):
            with sending:
                try:
                    planes[-1].request("POST", CONFIG_MAPS, {"metadata": {"name": name}})
                    created.append(name)
                    planes[-1].request("GET", f"{CONFIG_MAPS}/{name}")
                except AssertionError as error:
                    failed.append(str(error))
            if stop.wait(0.5):
                return

    with contextlib.ExitStack() as stack:

        def use(endpoints: list[str]) -> None:
            at = folder / f"kubernetes-{len(planes)}"
            new = control_plane.running(at, endpoints, old.tls(), controllers=False)
            plane = stack.enter_context(new)
            with sending:
                planes.append(plane)
            if len(planes) > 1:
                planes[-2].stop()

        use(old.endpoints)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            sender = pool.submit(send)
            try:
                yield use
            finally:
                stop.set()
        sender.result()
        print(f"kube-apiserver created {len(created)} objects; {len(failed)} requests failed")
        assert created and failed == []
        listed = planes[-1].request("GET", CONFIG_MAPS)["items"]
        assert {item["metadata"]["name"] for item in listed} >= set(created)


def test_kubeadm_cluster_on_3_4_is_taken_over(juju_model, etcd_charm, tmp_path):
    if not (release.BUILT / "3.4").exists():
        pytest.skip("the distribution has no etcd 3.4")
    control_plane.install()
    with juju_model() as juju:
        old = PlainEtcd.start(juju, tmp_path, "3.4", 3)
        before = old.state()
        bare = " ".join(old.machines.values())
        content = old.secret(KUBEADM_FIELDS, "\r\n")
        old.deploy_charm(etcd_charm, 3, content, config={"take-over": bare})
        cluster = Cluster(juju)

        # etcd 3.6 would crash these members.
        all_say(cluster, "The units must join with etcd 3.4")
        assert "must join with etcd 3.4" in cluster.refusal("take-over", confirm=True)
        assert old.state() == before
        release.attach(cluster, release.packed(tmp_path / "3.4.tar.gz", old.programs))
        all_say(cluster, "Ready to take over")

        with kubernetes(old, tmp_path) as use_endpoints:
            results = start(cluster)
            assert all(name in results["members"] for name in old.names)
            assert cluster.shell(cluster.leader(), f"stat -c %s {results['snapshot']['path']}")
            assert release.versions(cluster) == {release.version_of(old.programs)}
            assert "Clients still use cp" in cluster.refusal("finish-take-over", confirm=True)
            use_endpoints(cluster.endpoints())
            finish(cluster)
        assert len(cluster.hashes()) == 1
        assert cluster.failed_hooks() == []


def test_cluster_on_3_7_is_taken_over_without_a_resource(juju_model, etcd_charm, tmp_path):
    with juju_model() as juju:
        old = PlainEtcd.start(juju, tmp_path, "3.7", 1)
        old.etcdctl("put written before")
        old.deploy_charm(etcd_charm, 2, old.secret(KUBEADM_FIELDS))
        cluster = Cluster(juju)
        all_say(cluster, "Ready to take over")
        start(cluster)
        finish(cluster)
        assert release.versions(cluster) == {release.version_of(old.programs)}
        assert cluster.get("written") == "before"
        assert not any("available" in each for each in messages(cluster))


def test_cluster_with_authentication_is_taken_over_without_its_ca_key(
    juju_model, etcd_charm, tmp_path
):
    control_plane.install()
    with juju_model() as juju:
        old = PlainEtcd.start(juju, tmp_path, "3.5", 3, peer_ca="peer-ca")
        old.enable_authentication()
        users = old.state()["users"]
        machines = plain_etcd.add_machines(juju, 3)
        plain_etcd.issue(tmp_path, "new-peer", "peer-ca", "new", *machines.values())
        plain_etcd.issue(tmp_path, "new-server", "ca", "new", *machines.values())
        fields = {"ca-cert": "ca.crt", "peer-ca-cert": "peer-ca.crt"}
        for field, name in (("peer", "new-peer"), ("server", "new-server"), ("client", "client")):
            fields |= {f"{field}-cert": f"{name}.crt", f"{field}-key": f"{name}.key"}
        uri = old.deploy_charm(etcd_charm, 3, old.secret(fields), to=list(machines))
        cluster = Cluster(juju)
        all_say(cluster, "lacks the role root")
        fields |= {"client-cert": "root.crt", "client-key": "root.key"}
        juju.update_secret(uri, old.secret(fields))

        with kubernetes(old, tmp_path) as use_endpoints:
            start(cluster)
            for action in ("restore", "recover", "rotate-ca", "upgrade", "defrag"):
                given = {"domain": "peer"} if action == "rotate-ca" else {}
                assert "during a takeover" in cluster.refusal(action, **given)
            juju.remove_secret(uri)  # The members must keep their certificates.
            use_endpoints(cluster.endpoints())
            finish(cluster)
        assert cluster.etcdctl(cluster.leader(), "user list") == users
        assert "true" in cluster.etcdctl(cluster.leader(), "auth status")
        assert cluster.failed_hooks() == []


def test_single_member_on_3_6_becomes_an_ordinary_cluster(juju_model, etcd_charm, tmp_path):
    control_plane.install()
    with juju_model() as juju:
        old = PlainEtcd.start(juju, tmp_path, "bundled", 1)
        config = {"backup-remote": "/var/backups/etcd", "backup-interval": "20s"}
        old.deploy_charm(etcd_charm, 2, old.secret(KUBEADM_FIELDS), config=config)
        cluster = Cluster(juju)
        all_say(cluster, "Ready to take over")
        old.etcdctl("put written before")
        before = old.state()

        with kubernetes(old, tmp_path) as use_endpoints:
            snapshot = start(cluster)["snapshot"]["path"]
            manifests = "find /var/backups/etcd -name '*.json' -path '*snapshots*' || true"
            eventually(lambda: any(cluster.everywhere(manifests).values()), every=5)
            assert old.state()["our keys"] == before["our keys"]
            use_endpoints(cluster.endpoints())
            assert cluster.run("finish-take-over", confirm=True).results["in-use"] == "none"
            cluster.wait_healthy(2)
        await_restarts(cluster)

        cluster.put("written", "after")
        cluster.run("restore", path=snapshot)
        eventually(lambda: "before" in cluster.etcdctl("etcd/0", "get written", ok=False), 300)
        cluster.wait_healthy(2)
        with old.client(*cluster.endpoints()) as client:
            assert client.get("written").value == b"before"

        (tmp_path / "new").mkdir()
        keys = next(cluster.credentials(tmp_path / "new").rglob("ca.crt")).parent
        cluster.run("finish-take-over", drop_old_ca=True, confirm=True)
        issuer = "openssl x509 -noout -issuer -in /etc/etcd/tls/server/cert.pem"
        eventually(lambda: all("client CA" in x for x in cluster.everywhere(issuer).values()))
        await_restarts(cluster)
        new = TLSFiles(keys / "ca.crt", keys / "client.crt", keys / "client.key")
        with Client(cluster.endpoints(), new) as client:
            assert client.get("written").value == b"before"
        previous = TLSFiles(new.ca, old.tls().cert, old.tls().key)
        with Client(cluster.endpoints(), previous) as client, pytest.raises(errors.EtcdError):
            client.get("written")
        assert cluster.failed_hooks() == []


def test_old_cluster_is_left_as_it_was(juju_model, etcd_charm, tmp_path):
    with juju_model() as juju:
        old = PlainEtcd.start(juju, tmp_path, "bundled", 1)
        (tmp_path / "other").mkdir()
        other = PlainEtcd.start(juju, tmp_path / "other", "bundled", 1)
        before = old.state()
        uri = old.deploy_charm(etcd_charm, 2, other.secret(KUBEADM_FIELDS))
        cluster = Cluster(juju)
        all_say(cluster, "its certificate is not trusted")

        def refuses(urls: list[str], words: str) -> None:
            juju.config("etcd", {"take-over": ", ".join(urls)})
            cluster.says(cluster.leader(), words)
            assert words in cluster.refusal("take-over", confirm=True)

        juju.update_secret(uri, old.secret(KUBEADM_FIELDS))
        refuses([*old.endpoints, f"{old.endpoints[0][:-4]}2399"], ":2399")
        ((machine, address),) = other.machines.items()
        juju.ssh(machine, "sudo systemctl stop plain-etcd")
        old.install(machine, address)
        juju.ssh(machine, old.start_command(machine, address, "", "new"))
        refuses([*old.endpoints, *other.endpoints], "belong to different clusters")
        assert old.state() == before
        juju.config("etcd", {"take-over": old.endpoints[0]})

        with load.Load(old.endpoints, old.tls(), clients=1) as writes:
            writes.follow = lambda _: None  # This client is never moved.
            start(cluster)
            cluster.run("cancel-take-over", confirm=True)
            all_say(cluster, "The takeover was cancelled")
            assert old.state() == before

            start(cluster)
            juju.remove_application("etcd")
            eventually(lambda: "etcd" not in juju.status().apps, 300, every=3)
        assert old.state() == before
        assert writes.missing() == []
        print(f"{len(writes.writes)} writes, {writes.unanswered} without a response")
        assert writes.longest_gap() < 10
        assert cluster.failed_hooks() == []
