"""The verdict of `check-machine`."""

from __future__ import annotations

import re

import pytest

from cluster.analysis import machine_check

DISK = "/dev/vdb on /srv"


def problems(syncs=(1.0,), trip=(0.5,), error="", heartbeat=100, election=1000) -> list[str]:
    found = machine_check.Measurements(DISK, syncs, error, {"etcd/1": trip})
    return machine_check.list_problems(found, heartbeat, election, "etcd")


def test_one_slow_sync_in_a_hundred_is_tolerated():
    assert problems([1.0] * 99 + [500.0]) == []


def test_slow_disk_is_named():
    (found,) = problems([1.0] * 98 + [11.0] * 2)
    assert found.startswith(f"{DISK} is too slow")


@pytest.mark.parametrize("on_storage", [False, True])
def test_add_storage_is_advised_only_without_a_volume(on_storage):
    found = machine_check.Measurements(DISK, [50.0], "", {}, on_storage=on_storage)
    (problem,) = machine_check.list_problems(found, 100, 1000, "etcd")
    assert ("add-storage" in problem) is not on_storage


def test_failed_measurements_are_problems():
    disk, peer = problems((), (), "no space")
    assert "no space" in disk and peer.startswith("etcd/1")


@pytest.mark.parametrize("delay", [101, 130, 420, 4999])
def test_suggested_timeouts_solve_the_problem(delay):
    (found,) = problems(trip=(delay,))
    heartbeat, election = map(int, re.findall(r"=(\d+)", found)[2:])
    assert 5 * heartbeat <= election <= 50_000
    assert problems(trip=(delay,), heartbeat=heartbeat, election=election) == []


def test_slow_sync_needs_longer_timeouts_too():
    assert "because a slow fsync takes 300 ms" in problems([300.0])[1]


def test_fast_volume_in_memory_is_a_problem():
    found = machine_check.Measurements(DISK, (0.01,), "", {}, in_memory=True)
    (problem,) = machine_check.list_problems(found, 100, 1000, "etcd")
    assert problem.startswith(f"{DISK} is in memory")
