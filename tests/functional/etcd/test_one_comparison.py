"""A backup's comparison with the members, and the checks that reuse it or are overdue."""

import functools
import os
import re
import sys
import time

import member_faults
import pytest
from keeper_settings import build_inputs

from backup import create, keeper_files, verify, worker
from backup.restore import fetch
from cluster.model.view import Alarm
from commands.members import health as health_command
from etcd.admin import health
from etcd.client import metrics
from etcd.faults import check_reports, fault_reports
from keeper import watchdog
from keeper.backups import shared_checks
from keeper.exporter import Exporter
from machine import processes, waiting
from support import keeper_config, memory_store

pytestmark = pytest.mark.slow

STARTED = ("grpc_server_started_total", 'grpc_method="Snapshot"')
NO_ROOM = "from machine import files; files.SPACE_MARGIN = 1 << 60"
IN_CHECK = "import os, time; from etcd.faults import consistency as c; c.judge = lambda *_: "


@pytest.fixture(autouse=True)
def _reports(tmp_path, monkeypatch):
    monkeypatch.setattr(fault_reports.DATA, "path", tmp_path / "divergence.json")
    monkeypatch.setattr(check_reports.FILE, "path", tmp_path / "data-check.json")


def count_reads(client) -> float:
    return sum(metrics.total(client.metrics(url), *STARTED) for url in client.endpoints)


def inject_into_children(monkeypatch, code: str) -> None:
    """Run `code` at the start of each of the charm's Python processes."""
    start = f"import runpy, sys; sys.path[:0] = {sys.path!r}; {code}; "
    run = "runpy.run_module(sys.argv.pop(1), run_name='__main__')"
    monkeypatch.setattr(processes, "python", lambda *a: [sys.executable, "-c", start + run, *a])


class Unit:
    """The backups and the watchdog of a node's unit."""

    def __init__(self, cluster, node) -> None:
        self.reach = worker.Cluster((node.client_url,), node.client_url, cluster.tls)
        self.folder, self.inputs = node.folder, build_inputs(cluster, node)
        self.status = node.folder / "status.json"
        self.id = f"{cluster.client(node).status().member_id:x}"
        self.said: list[str] = []

    def back_up(self, during_upload=lambda: None, **options):
        catalog = memory_store.folder(memory_store.Store())
        publish = catalog.publish

        def upload(manifest, path, *others):
            during_upload()
            (self.folder / "stored").write_bytes(path.read_bytes())
            return publish(manifest, path, *others)

        catalog.publish = upload
        with self.reach.client() as client, pytest.MonkeyPatch.context() as patch:
            patch.setattr(create.compression, "_MAX_RATIO", 0)
            origin = create.Origin("etcd/0", self.folder)
            options |= {"say": self.said.append, "lock": self.folder / "lock"}
            create.create_backup(
                client, self.reach, catalog, self.folder / "work", origin, **options
            )
        assert not list((self.folder / "work").iterdir())
        return catalog.read().manifests[0]

    def verify(self, manifest):
        return verify.verify_backup(
            lambda: fetch.Fetched(self.folder / "stored"),
            self.folder / "verify",
            manifest,
            functools.partial(self.reach.majority_hash, manifest.cluster_id),
        )

    def check_after_a_day(self) -> None:
        record = keeper_files.DATA_CONFIRMED.beside(self.status).path
        record.touch()
        os.utime(record, (time.time() - 86400,) * 2)
        watchdog.DataWatchdog(lambda: None, self.status).check(self.inputs)


@pytest.mark.parametrize(("size", "reads"), [(1, 1), (3, 2), (5, 3)])
def test_backup_is_compared_despite_a_compaction_during_its_upload(cluster, size, reads):
    client = cluster.bootstrap(size).client(timeout=30)
    client.compact([client.put("key", str(number)) for number in range(5)][2])
    unit = Unit(cluster, cluster.nodes[0])

    def compact() -> None:
        waiting.wait_until(lambda: count_reads(client) >= reads, 60)
        client.compact(client.put("key", "later"), physical=True)

    manifest = unit.back_up(compact, compact=size == 3)
    assert unit.verify(manifest).matched is True
    assert count_reads(client) == len(manifest.confirmed_members) == reads


def test_backup_counts_as_the_check_of_both_members(cluster):
    client = cluster.bootstrap(3).client(timeout=30)
    units = [Unit(cluster, node) for node in cluster.nodes]
    manifest = units[0].back_up()
    for unit in units:
        before = count_reads(client)
        shared_checks.write(unit.status, [(manifest, manifest.taken_at)])
        unit.check_after_a_day()
        assert count_reads(client) - before == (0 if unit.id in manifest.confirmed_members else 2)
        assert not check_reports.FILE.read().overdue(time.time())
    assert count_reads(client) == 4


def start_with_damaged_follower(cluster):
    """Start three members. Return a damaged and a sound follower's units, and the leader."""
    cluster.bootstrap(3).client(timeout=30).put("kept", member_faults.VALUE)
    node = member_faults.follower(cluster)
    member_faults.corrupt_value(cluster, node)
    other, third = (each for each in cluster.nodes if each is not node)
    cluster.client(timeout=30).move_leader(cluster.client(third).status().member_id)
    return Unit(cluster, node), Unit(cluster, other), third


def test_backup_names_the_damaged_member_and_fails_only_if_it_is_the_source(cluster):
    odd, good, _ = start_with_damaged_follower(cluster)
    bad, right = odd.back_up(), good.back_up()
    assert bad.differing_members == right.differing_members == (odd.id,)
    assert good.verify(right).matched is True
    with pytest.raises(verify.VerificationError):
        odd.verify(bad)


@pytest.mark.parametrize(("size", "reads"), [(1, 2), (3, 2), (5, 3)])
def test_verification_makes_up_for_a_delayed_comparison(cluster, size, reads):
    client = cluster.bootstrap(size).client(timeout=30)
    client.compact([client.put("key", str(number)) for number in range(5)][2])
    unit = Unit(cluster, cluster.nodes[0])
    manifest = unit.back_up(comparison_delay=600)
    assert manifest.awaits_comparison and count_reads(client) == 1
    verified = unit.verify(manifest).record(manifest, 1)
    assert verified.compared and not verified.awaits_comparison
    client.compact(client.put("key", "later"))
    assert unit.verify(verified).matched is True
    assert count_reads(client) == reads


def test_slow_backup_is_compared_after_the_delay(cluster):
    cluster.bootstrap(1).client(timeout=30).put("key", "value")
    manifest = Unit(cluster, cluster.nodes[0]).back_up(lambda: time.sleep(1), comparison_delay=1)
    assert manifest.source_confirmed and not manifest.awaits_comparison


def test_delayed_comparison_blames_only_a_backup_without_a_majority(cluster):
    odd, good, leader = start_with_damaged_follower(cluster)
    bad, right = odd.back_up(comparison_delay=600), good.back_up(comparison_delay=600)
    assert good.verify(right).matched is True  # Its first comparison is with the damaged member.
    with pytest.raises(verify.VerificationError) as caught:
        odd.verify(bad)

    client = cluster.client(leader, timeout=30)
    client.compact(client.put("key", "later"))
    with pytest.raises(verify.InconclusiveError):
        odd.verify(bad).record(bad.with_damage(caught.value), 1)


def test_delayed_comparison_does_not_accept_a_tie(cluster):
    cluster.bootstrap(3).client(timeout=30).put("kept", member_faults.VALUE)
    node = member_faults.follower(cluster)
    member_faults.corrupt_value(cluster, node)
    odd = Unit(cluster, node)
    manifest = odd.back_up(comparison_delay=600)
    member_faults.follower(cluster, but=node).stop()
    recorded = odd.verify(manifest).record(manifest, 1)
    assert recorded.is_disputed and not (recorded.verified_at or recorded.damage)


def test_backup_is_compared_while_a_member_is_dead(cluster):
    cluster.bootstrap(3)
    dead = member_faults.follower(cluster)
    unit = Unit(cluster, member_faults.follower(cluster, but=dead))
    dead.stop()
    assert len(unit.back_up().confirmed_members) == 2


@pytest.mark.parametrize(
    ("fault", "wait", "cause"),
    [
        (NO_ROOM, 60, "/var/tmp has"),
        (IN_CHECK + "os.kill(os.getpid(), 9)", 60, "killed"),
        (IN_CHECK + "time.sleep(600)", 1, "in time"),
        ("pass", 60, "NOSPACE"),
    ],
    ids=("disk", "killed", "hung", "alarm"),
)
def test_failed_comparison_leaves_a_backup_that_is_only_restored(
    cluster, monkeypatch, fault, wait, cause
):
    client, unit = cluster.bootstrap(1).client(timeout=30), Unit(cluster, cluster.nodes[0])
    client.put("key", "value")
    if cause == "NOSPACE":
        client.arm(Alarm(1, cause))
    inject_into_children(monkeypatch, fault)
    manifest = unit.back_up(comparison_wait=wait)
    assert cause in unit.said[-1]
    client.disarm()
    client.compact(client.put("key", "later"))
    assert unit.verify(manifest).record(manifest, 1).compared is False
    assert count_reads(client) == 1


def test_check_that_never_concludes_is_reported_until_it_does(cluster, monkeypatch):
    client, node = cluster.bootstrap(2).client(timeout=30), cluster.nodes[0]
    unit, found, revision = Unit(cluster, node), health.check_health(client), client.revision()
    keeper_config.write(unit.folder / "keeper.json", unit.inputs.config)
    exporter = Exporter(unit.folder / "keeper.json", unit.status)
    with monkeypatch.context() as patch:
        inject_into_children(patch, NO_ROOM)
        unit.check_after_a_day()
    assert re.search(r'data_check_problem{cause=".*/var/tmp has', exporter.render_page())
    assert "/var/tmp has" in health_command.describe_overdue_checks(
        client, found, node.name, time.time()
    )
    check_reports.FILE.remove()  # as on another unit
    assert node.name in health_command.describe_overdue_checks(client, found, "other", time.time())

    unit.check_after_a_day()
    assert "data_check_overdue_seconds 0\n" in exporter.render_page()
    assert not health_command.describe_overdue_checks(client, found, "other", time.time())
    assert client.revision() == revision
