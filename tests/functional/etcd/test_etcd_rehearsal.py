"""Dry runs of real releases on a copy of a running member's data."""

import contextlib
import pathlib
import time
import urllib.request

import etcd_cluster
import pytest

from etcd.client import https
from etcd.release import downgrade, dry_run
from etcd.server import config as etcd_config
from etcd.server import service
from support import waiting
from support.any_record import replace

pytestmark = pytest.mark.slow

ROOT = pathlib.Path(__file__).resolve().parents[3]
RELEASES = {
    service.version(folder / "etcd")[:2]: folder
    for folder in sorted((ROOT / "build" / "etcd-releases").glob("*"))
    if (folder / "etcd").exists()
}


def tried(cluster: etcd_cluster.Cluster, program: pathlib.Path, folder: pathlib.Path) -> str:
    """Dry-run a release on a follower in a three-member cluster that has taken writes."""
    cluster.bootstrap(3)
    node = cluster.nodes[1]
    online = cluster.client(node)
    for number in range(20):
        online.put(f"key-{number}", "value")
    taken = folder / "taken.db"
    online.snapshot(taken, node.client_url)
    config = replace(node.config, version=service.version(program))
    try:
        return dry_run.find_problem(program, config, taken, folder / "rehearsal")
    finally:
        assert not (folder / "rehearsal").exists()
        online.health()  # the cluster is unaffected
        assert online.get("key-19")


def test_dry_run_of_current_release_passes(
    cluster: etcd_cluster.Cluster, etcd: pathlib.Path, tmp_path: pathlib.Path
):
    assert tried(cluster, etcd / "etcd", tmp_path) == ""


def test_dry_run_skips_raft_snapshots_newer_than_copied_database(
    cluster: etcd_cluster.Cluster, etcd: pathlib.Path, tmp_path: pathlib.Path
):
    """Copying a large database takes minutes, in which a busy member takes raft snapshots."""
    cluster.bootstrap(1, snapshot_count=10)
    node, online, taken = cluster.nodes[0], cluster.client(), tmp_path / "taken.db"
    for number in range(25):
        online.put(f"key-{number}", "value")
    online.snapshot(taken, node.client_url)
    before = dry_run.newest_snapshot(node.data_dir)
    for number in range(15):
        online.put(f"key-{number}", "newer")
    until = time.monotonic() + waiting.TIMEOUT
    while dry_run.newest_snapshot(node.data_dir) == before:
        assert time.monotonic() < until
        time.sleep(0.1)
    assert dry_run.find_problem(etcd / "etcd", node.config, taken, tmp_path / "rehearsal") == ""


@pytest.mark.parametrize(
    ("runs", "tried_", "why"),
    [
        ((3, 5), (3, 6), ""),
        ((3, 6), (3, 7), ""),
        ((3, 5), (3, 7), ""),
        ((3, 6), (3, 5), "written by a newer etcd"),
    ],
)
def test_dry_run_reports_whether_another_minor_version_can_use_the_data(
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: pathlib.Path,
    runs: tuple[int, int],
    tried_: tuple[int, int],
    why: str,
):
    if not {runs, tried_} <= RELEASES.keys():
        pytest.skip("needs the releases that `make releases` builds")
    monkeypatch.setattr(service, "INSTALLED", RELEASES[runs])
    with contextlib.closing(etcd_cluster.Cluster(tmp_path)) as made:
        found = tried(made, RELEASES[tried_] / "etcd", tmp_path)
    assert why in found and bool(found) is bool(why)


def release(minor: tuple[int, int]) -> pathlib.Path:
    """Return the directory of a release of this minor version."""
    if minor not in RELEASES:
        pytest.skip("needs the releases that `make releases` builds")
    return RELEASES[minor]


def restarted(
    monkeypatch: pytest.MonkeyPatch, cluster: etcd_cluster.Cluster, programs: pathlib.Path
) -> None:
    """Restart all members with another release."""
    monkeypatch.setattr(service, "INSTALLED", programs)
    for node in cluster.nodes:
        node.stop()
        node.config = replace(node.config, version=service.version())
        node.start()
        cluster.await_healthy()


def test_stale_learner_records_are_found(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path):
    early = ROOT / "build" / "etcd-3.5"
    if not (early / "etcd").exists():
        pytest.skip("the distribution has no etcd 3.5")
    if not (3, 5, 1) <= service.version(early / "etcd") <= (3, 5, 19):
        pytest.skip("the distribution's etcd has no such fault")
    monkeypatch.setattr(service, "INSTALLED", early)
    with contextlib.closing(etcd_cluster.Cluster(tmp_path)) as cluster:
        cluster.bootstrap(1)
        cluster.join()
        cluster.join()
        online = cluster.client(cluster.nodes[0])
        online.snapshot(tmp_path / "before.db", cluster.nodes[0].client_url)
        members = online.members().members
        wrong = dry_run.membership_mismatches(tmp_path / "before.db", members)
        assert wrong == ["etcd-1 as a learner", "etcd-2 as a learner"]
        restarted(monkeypatch, cluster, release((3, 5)))
        online.snapshot(tmp_path / "after.db", cluster.nodes[0].client_url)
        assert dry_run.membership_mismatches(tmp_path / "after.db", members) == []
        # This member ran the early patch release when the learners were promoted.
        last = cluster.client(cluster.nodes[2])
        last.snapshot(tmp_path / "last.db")
        assert dry_run.membership_mismatches(tmp_path / "last.db", members) == [
            "etcd-1 as a learner"
        ]
        last.rewrite_voters()
        last.snapshot(tmp_path / "last.db")
        assert dry_run.membership_mismatches(tmp_path / "last.db", members) == []
        assert last.members().members == members


def test_3_7_reads_data_from_3_5_with_or_without_raft_snapshot(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
):
    monkeypatch.setattr(service, "INSTALLED", release((3, 5)))
    with contextlib.closing(etcd_cluster.Cluster(tmp_path)) as cluster:
        cluster.bootstrap(3)
        cluster.client().put("key", "value")
        restarted(monkeypatch, cluster, release((3, 6)))
        node = cluster.nodes[1]
        online = cluster.client(node)
        online.put("key", "newer")
        taken, program = tmp_path / "taken.db", release((3, 7)) / "etcd"
        online.snapshot(taken, node.client_url)
        config = replace(node.config, version=service.version(program))
        alone = dry_run.find_problem(program, config, taken, tmp_path / "rehearsal")
        assert not alone  # 3.7.3 crashed here, and needs the raft snapshot of the next run.
        assert not dry_run.find_problem(
            program, config, taken, tmp_path / "rehearsal", node.config
        )


@pytest.mark.parametrize(("runs", "to"), [((3, 6), (3, 5)), ((3, 7), (3, 6))])
def test_idle_cluster_can_be_downgraded(
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: pathlib.Path,
    runs: tuple[int, int],
    to: tuple[int, int],
):
    monkeypatch.setattr(service, "INSTALLED", release(runs))
    with contextlib.closing(etcd_cluster.Cluster(tmp_path)) as cluster:
        cluster.bootstrap(3)
        online, node = cluster.client(), cluster.nodes[1]
        online.put("key", "value")
        taken, program = tmp_path / "taken.db", release(to) / "etcd"
        online.snapshot(taken, node.client_url)
        config = replace(node.config, version=service.version(program))
        assert not dry_run.find_problem(
            program, config, taken, tmp_path / "rehearsal", node.config
        )

        lowered = f"{to[0]}.{to[1]}.0"
        assert not any(member.downgrading for member in online.observe().members)
        assert downgrade.downgrade_storage(cluster.client, lowered, 120)
        assert all(member.downgrading for member in online.observe().members)
        downgrade.cancel(online)
        downgrade.cancel(online)
        until = time.monotonic() + 30
        while online.cluster_version() == lowered and time.monotonic() < until:
            time.sleep(0.5)
        assert downgrade.downgrade_storage(cluster.client, lowered, 120)
        monkeypatch.setattr(service, "INSTALLED", release(to))
        for each in (node, cluster.nodes[2], cluster.nodes[0]):
            each.stop()
            each.config = replace(each.config, version=service.version())
            each.start()
            cluster.await_healthy()
        found = online.get("key")
        assert found is not None and found.value == b"value"
        assert {m.version for m in online.observe().members} == {
            ".".join(map(str, service.version()))
        }


def test_v2_keys_block_upgrade_to_3_6(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path):
    """The charm never enables the v2 store, but an operator may have done so by hand."""
    monkeypatch.setattr(service, "INSTALLED", release((3, 5)))
    render = etcd_config.render
    with contextlib.closing(etcd_cluster.Cluster(tmp_path)) as cluster:
        with monkeypatch.context() as by_hand:
            by_hand.setattr(etcd_config, "render", lambda *a: f"{render(*a)}enable-v2: true\n")
            (node,) = cluster.bootstrap(1).nodes
        tls = https.context(cluster.tls.ca, cluster.tls.cert, cluster.tls.key)
        put = urllib.request.Request(f"{node.client_url}/v2/keys/old", b"value=1", method="PUT")
        urllib.request.urlopen(put, context=tls, timeout=waiting.TIMEOUT).close()
        taken, program = tmp_path / "taken.db", release((3, 6)) / "etcd"
        cluster.client().snapshot(taken, node.client_url)
        config = replace(node.config, version=service.version(program))
        assert "v2" in dry_run.find_problem(program, config, taken, tmp_path / "rehearsal")
