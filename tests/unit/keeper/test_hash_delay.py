"""Keepers that start together do not hash their members together."""

from __future__ import annotations

import itertools
import types

import pytest

from cluster.analysis import queries
from keeper import watchdog


@pytest.mark.parametrize("count", [2, 3, 5])
@pytest.mark.parametrize("size", [0, 256 << 20, 2 << 30, 8 << 30])
def test_first_comparisons_do_not_overlap_on_slow_disks(count, size):
    voters = [types.SimpleNamespace(id=number * 7919, size=size) for number in range(count)]
    delays = sorted(watchdog.first_hash_delay(voters, member.id) for member in voters)
    comparison = 30 + queries.quorum(count) * size / queries.DISK_READ_RATE
    assert all(later - earlier > comparison for earlier, later in itertools.pairwise(delays))
