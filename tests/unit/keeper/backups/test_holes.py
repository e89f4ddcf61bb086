"""The keeper replaces a backup that is in doubt, and watches the secondary remote."""

from __future__ import annotations

import itertools
import time

import pytest

from backup import keeper_files, schedule, verify, worker
from backup.pitr import archive
from backup.remote.settings import RemoteSettings
from keeper.backups import verifier
from support import keeper_config, memory_store
from support.memory_store import DAY
from support.scheduled_unit import HOUR, Owner


def record_backups(unit) -> list[tuple[float, bool]]:
    """Return a list that gets the time of each backup, and whether it was urgent."""
    taken = []
    unit.member.back_up = lambda *given: taken.append((unit.now, given[-1])) or unit.take()
    return taken


def test_backup_in_doubt_is_replaced_at_once_and_then_ever_more_slowly(scheduled):
    taken = record_backups(scheduled)
    scheduled.reconfigure(retention="last=1")
    scheduled.refusal = verify.VerificationError("the data differs")
    scheduled.advance(1100, every=20)
    gaps = [after - before for (before, _), (after, _) in itertools.pairwise(taken)]
    assert gaps == pytest.approx([20, 60, 120, 240, 480], abs=21)
    assert [urgent for _, urgent in taken] == [False, *[True] * 5]
    assert any(each.backup_reason for each in scheduled.hooks)


def test_backup_that_missed_its_comparison_is_replaced(scheduled):
    memory_store.add(scheduled.store, 0.001, 100, source_member=1, compared=False)
    taken = record_backups(scheduled)
    scheduled.advance(HOUR / 6)
    assert [urgent for _, urgent in taken] == [True]


def test_urgent_backup_is_faster_but_still_limited():
    usual, urgent = (schedule.rate_limits(365 << 20, HOUR, urgent=each) for each in (False, True))
    assert 8 * usual.transfer <= urgent.transfer == urgent.read == schedule.URGENT_RATE


@pytest.mark.parametrize("compared", [False, True])
def test_backup_that_the_archive_does_not_reproduce_is_in_doubt_unless_compared(
    store, tmp_path, monkeypatch, compared
):
    def refuse(_config, plan, target, _cancelled):
        raise verify.MismatchError.between(plan.base, target)

    monkeypatch.setattr(worker, "verify_archive", refuse)
    memory_store.add(store, 1, 10, hash=5)
    newest = memory_store.add(store, 0, 30, hash=6, compared=compared)
    segment = archive.Segment(7, 11, 30, time.time() - DAY, time.time(), "0" * 32)
    store.child("here/archive").put_bytes(segment.name, b"changes")
    folder = memory_store.folder(store)
    config = keeper_config.build(folder=tmp_path, archive_interval=10.0)
    with pytest.raises(verify.MismatchError):
        verifier.verify_archive(config, store, folder, folder.read(), newest)
    assert bool(folder.read().manifests[0].doubt) is not compared


@pytest.mark.parametrize("on_both", [False, True], ids=["only the copy", "as by delete-backup"])
def test_vanished_copy_is_reported_and_replaced(tmp_path, monkeypatch, on_both):
    def advance(seconds: int):
        for _ in range(seconds // 120):
            site.advance(1, every=120)
            site.keeper._replicator._task.wait()
        return site.keeper.status

    site, second = Owner(tmp_path, monkeypatch), memory_store.Store()
    second.settings = RemoteSettings(config="[s]\ntype = s3\n", path="s:copies")
    monkeypatch.setattr(keeper_files.Storage, "copy_root", lambda _: second)
    site.configure(retention="last=20", interval=DAY, copy="far")
    advance(240)
    (lost,) = memory_store.ids(second)
    site.etcd.written += 1
    site.take()
    assert advance(480).secondary.copies == 2
    for store in (second, site.store)[: 1 + on_both]:
        for name in [name for name in store.objects if lost in name]:
            del store.objects[name]
    assert advance(960).losses.vanished_copies == (not on_both)
    assert (lost in memory_store.ids(second)) is not on_both
