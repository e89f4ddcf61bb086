"""The bundled releases take over from the distributions' etcd: its members and its backups."""

import contextlib
import pathlib
import time

import etcd_cluster
import pytest
import releases

from backup import verify
from etcd.offline import snapshot
from etcd.release import dry_run
from etcd.server import service
from functional import minors
from support import waiting
from support.any_record import replace

pytestmark = pytest.mark.slow

ROUTE = [minors.BUILD / "etcd-releases" / releases.pinned(minor) for minor in ("3.5", "3.6")]


@pytest.fixture(params=["3.4", "3.5"])
def old(request, monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path):
    """An empty cluster that will run a distribution's etcd."""
    programs = minors.BUILD / f"etcd-{request.param}"
    if not (programs / "etcd").exists():
        pytest.skip(f"the distribution has no etcd {request.param}")
    monkeypatch.setattr(service, "INSTALLED", programs)
    with contextlib.closing(etcd_cluster.Cluster(tmp_path)) as cluster:
        yield cluster


def test_members_roll_through_the_route(old: etcd_cluster.Cluster, monkeypatch, tmp_path):
    """Two members joined as learners, and each upgrade first rolls one member back."""
    old.bootstrap(1, snapshot_count=50)
    old.join()
    old.join()
    online, written = old.client(timeout=30), []
    lease = online.grant(3600)
    old.etcdctl("put", "leased", "value", f"--lease={lease:x}")

    def restart(node: etcd_cluster.Node, programs: pathlib.Path) -> None:
        node.stop()
        monkeypatch.setattr(service, "INSTALLED", programs)
        node.config = replace(node.config, version=service.version())
        node.start()
        old.await_healthy()
        for each in old.nodes:
            written.append(f"key-{len(written)}")
            old.client(each, timeout=30).put(written[-1], "value")
        online.compact(online.revision())

    for programs in ROUTE:
        before, version = service.INSTALLED, service.version(programs / "etcd")
        node, taken = old.nodes[2], tmp_path / f"{programs.name}.db"
        if version[:2] > service.version()[:2]:
            online.rewrite_voters()
        online.snapshot(taken, node.client_url)
        config = replace(node.config, version=version)
        assert dry_run.find_problem(programs / "etcd", config, taken, tmp_path / "copy") == ""
        restart(node, programs)
        restart(node, before)
        for node in old.nodes:
            restart(node, programs)
        until = time.monotonic() + waiting.TIMEOUT
        while online.cluster_version() != f"{version[0]}.{version[1]}.0":
            assert time.monotonic() < until
            time.sleep(0.5)

    assert all(online.get(key) for key in (*written, "leased"))
    online.revoke(lease)
    assert online.get("leased") is None
    online.put("last", "value")
    old.await_healthy()
    revision = online.revision()
    assert len({online.hash_kv(node.client_url, revision).hash for node in old.nodes}) == 1
    assert not online.alarms()


def test_backup_verifies_and_restores(old: etcd_cluster.Cluster, monkeypatch, tmp_path):
    """The backup has a compacted history, a lease and a user with a password."""
    (node,) = old.bootstrap(1).nodes
    online, taken = old.client(timeout=30), tmp_path / "taken.db"
    online.put("deleted", "value")
    online.delete("deleted")
    old.etcdctl("put", "leased", "value", f"--lease={online.grant(3600):x}")
    online.compact(online.revision())
    online.put("kept", "value")
    for command in ("user add root:secret", "user grant-role root root", "auth enable"):
        old.etcdctl(*command.split())
    revision = online.revision()
    expected = online.hash_kv(node.client_url, revision)
    online.snapshot(taken, node.client_url)
    node.stop()

    monkeypatch.setattr(service, "INSTALLED", ROUTE[-1])
    verified = verify.verify_snapshot(taken, tmp_path / "verify")
    verified = verify.compare_hash(taken, verified, expected)
    assert (verified.revision, verified.keys, verified.matched) == (revision, 2, True)
    old.nodes.clear()
    old.folder = tmp_path / "restored"
    new = old.node()
    members = f"{new.name}={new.peer_url}"
    snapshot.restore(taken, new.data_dir, new.name, members, "t-2", new.peer_url, bump=1000)
    new.start()
    old.await_healthy()
    assert old.etcdctl("--user=root:secret", "get", "--print-value-only", "kept") == "value\n"
    assert old.client().get("leased")
    assert old.client().revision() == revision + 1000
