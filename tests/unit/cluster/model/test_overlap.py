"""How long a replaced CA stays trusted."""

from __future__ import annotations

from cluster.model import rotation_record


def test_overlap_ends_after_its_duration():
    day = rotation_record.Overlap(lasts=86400)
    assert not day.is_over(since=1000, now=1000 + 86399)
    assert day.is_over(since=1000, now=1000 + 86400)
    assert rotation_record.Overlap(lasts=0).is_over(since=1000, now=1000)


def test_finish_rotation_does_not_end_overlap_that_starts_later():
    ended = rotation_record.Overlap(lasts=86400, ended=2000)
    assert ended.is_over(since=1999, now=2001)
    assert not ended.is_over(since=2001, now=2002)
