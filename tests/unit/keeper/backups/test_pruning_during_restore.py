"""Pruning waits while units may still be downloading a backup to restore."""

from __future__ import annotations

import os
import pathlib
import time

import pytest

from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from support import memory_store
from support.scheduled_unit import Unit


@pytest.fixture
def root(tmp_path: pathlib.Path) -> DataRoot:
    made = DataRoot(tmp_path / "etcd", owner=None)
    made.ensure()
    return made


def prune(root: DataRoot, unit: Unit) -> list[int]:
    """Prune to the newest backup as a keeper does, and return the remaining revisions."""
    unit.prune(workdir=str(root.path / "backup"), retention="last=1")
    return [manifest.revision for manifest in unit.backups]


@pytest.mark.parametrize("ready", [False, True])
def test_pruning_waits_for_restore(root, scheduled, ready):
    memory_store.add(scheduled.store, 1, 10)
    if ready:  # this unit is ready, but others still download
        token = "a" * 32
        (root.begin_prepare(Stamp(token, 2, None, "etcd-0")) / "etcd").mkdir()
        root.finish_prepare(token)
        held = root.prepared_dir / token
    else:
        held = root.path / "fetched"
        held.mkdir()
    assert prune(root, scheduled) == [101, 10]
    long_ago = time.time() - 7 * 3600
    os.utime(held, (long_ago, long_ago))  # left by a hook that was killed
    assert prune(root, scheduled) == [102]
