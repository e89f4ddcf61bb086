"""The store of local snapshots, and their policy."""

from __future__ import annotations

import os
import subprocess

import pytest

from backup.local import policy
from backup.local.store import LocalStore
from cluster.maintenance import policy as maintenance
from cluster.maintenance import room
from etcd.datadir.root import DataRoot
from hook.context.settings import SettingsError
from machine import files
from support import local_store, strict_options


def test_order_survives_a_clock_that_goes_back(tmp_path):
    added = [local_store.add(tmp_path, 1.8e9 - 1000 * number) for number in range(11)]
    assert LocalStore(tmp_path).read() == added[::-1]


def test_truncated_snapshot_is_not_listed_and_expires(tmp_path):
    damaged, good = local_store.add(tmp_path), local_store.add(tmp_path)
    damaged.path.write_bytes(b"short")
    store = LocalStore(tmp_path)
    assert store.read() == [good]
    store.delete_older_than(good)
    assert list(store.path.iterdir()) == [good.folder]


@pytest.mark.parametrize(
    ("missing", "keep", "left"), [(-5, 0, 3), (1, 0, 2), (300, 0, 0), (301, 0, 3), (201, 1, 3)]
)
def test_room_is_made_only_if_it_is_enough(tmp_path, missing, keep, left):
    added = [local_store.add(tmp_path) for _ in range(3)]
    store = LocalStore(tmp_path)
    assert store.make_room(missing, keep=keep) == 100 * (3 - left)
    assert store.read() == added[::-1][:left]


def take(root, count, interval, start):
    """Take snapshots as the keeper does, and return them, newest first."""
    taken = []
    for number in range(1, count + 1):
        taken.append(local_store.add(root, start + number * interval, interval=interval))
        LocalStore(root).delete_expired(start + number * interval)
    return taken[::-1]


@pytest.mark.parametrize("interval", [12, 6 * 3600, 30 * 86400])
def test_steady_schedule_keeps_five(tmp_path, interval):
    assert take(tmp_path, 8, interval, 1.8e9)[:5] == LocalStore(tmp_path).read()


@pytest.mark.parametrize("recorded", [True, False])
def test_shorter_intervals_keep_the_earlier_snapshots_for_a_week(tmp_path, recorded):
    store, start = LocalStore(tmp_path), 1.8e9
    earlier = take(tmp_path, 5, 6 * 3600, start - 30 * 3600)
    for each in () if recorded else earlier:
        (each.folder / "interval").unlink()
    take(tmp_path, 12, 24, start)
    assert take(tmp_path, 12, 12, start + 300)[:5] + earlier == store.read()
    assert (
        take(tmp_path, 1, 12 * 3600, start + 600) + earlier == store.read()[:1] + store.read()[5:]
    )
    store.delete_expired(start + 7 * 86400)
    assert len(store.read()) == 5


def test_frequent_snapshots_make_room_before_the_earlier_ones(tmp_path):
    earlier, frequent = take(tmp_path, 2, 3600, 1.7e9), take(tmp_path, 3, 12, 1.8e9)
    LocalStore(tmp_path).make_room(200, keep=1)
    assert LocalStore(tmp_path).read() == frequent[:1] + earlier


@pytest.mark.skipif(os.geteuid() != 0, reason="chown needs root")
def test_snapshots_are_private_again_after_a_recursive_chown(tmp_path):
    added, store = local_store.add(tmp_path), LocalStore(tmp_path)
    subprocess.run(["chown", "-R", "nobody", str(tmp_path)], check=True, timeout=30)
    store.path.chmod(0o755)
    DataRoot(tmp_path, None).reclaim_ownership()
    assert store.read() == [added]
    for path in (store.path, *store.path.rglob("*")):
        assert (path.stat().st_uid, path.stat().st_mode & 0o77) == (0, 0)


@pytest.mark.parametrize("members", [1, 3, 5, 7])
def test_members_start_apart_and_within_two_minutes(members):
    starts = [
        (t, n) for t in range(100) for n in range(members) if policy.may_start(n, members, t)
    ]
    assert {n for _, n in starts} == set(range(members))
    assert all(abs(t - u) > 5 for t, n in starts for u, m in starts if n != m)


@pytest.mark.parametrize(
    ("size", "free", "kept"),
    [
        (0.06, 1200, 5),  # too small to matter,
        (0.06, 1279.9, 5),  # even if they would reach the goal,
        (0.06, 1, 5),  # or the disk is full
        (100, 1280, 5),
        (100, 1100, 3),
        (100, 500, 5),  # The goal is out of reach.
        (100, 200, 3),  # etcd is about to run out of space.
        (70, 10, 0),
        (30, 10, 2),
    ],
)
def test_snapshots_are_deleted_only_if_that_helps(size, free, kept):
    mib = 1 << 20
    assert policy.count_to_keep([int(size * mib)] * 5, int(free * mib), [1280 * mib]) == kept


@pytest.mark.parametrize("size", [0, 100 << 20, 8 << 30])
def test_reserve_covers_a_defragmentation_and_a_restore(size):
    assert policy.reserve(0, size) > max(
        maintenance.disk_needed(size), room.restore_space(size) + files.SPACE_MARGIN
    )


@pytest.mark.parametrize("text", ["90s", "15m", "daily", "30 2 * * *", "off", "false"])
def test_interval_means_the_same_as_for_backups(text):
    found = strict_options.parse({"local-snapshot-interval": text, "backup-interval": text})
    assert found.local_snapshot_interval == found.backup_interval
    assert found.local_snapshot_cron == found.backup_cron


@pytest.mark.parametrize("text", ["1s", "often"])
def test_unusable_interval_is_rejected(text):
    with pytest.raises(SettingsError):
        strict_options.parse({"local-snapshot-interval": text})
