"""The store of local snapshots, and their policy."""

from __future__ import annotations

import os
import subprocess

import pytest

from backup.local import policy
from backup.local.store import LocalStore
from cluster.maintenance import policy as maintenance
from etcd.datadir.root import DataRoot
from hook.backups import restore
from support import local_store
from values.invalid import InvalidValueError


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


def test_snapshot_from_the_future_does_not_stop_the_schedule():
    assert [policy.is_due(5000, 100, now) for now in (1000, 5099, 5100)] == [True, False, True]


@pytest.mark.parametrize("size", [0, 100 << 20, 8 << 30])
def test_reserve_covers_a_defragmentation_and_a_restore(size):
    assert policy.reserve(0, size) > max(maintenance.disk_needed(size), 2 * size + restore.MARGIN)


@pytest.mark.parametrize("text", ["24", "1s", "often"])
def test_unusable_interval_is_rejected(text):
    with pytest.raises(InvalidValueError):
        policy.parse_interval(text)
