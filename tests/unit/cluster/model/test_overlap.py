"""How long what was replaced stays believed."""

from __future__ import annotations

from cluster.model import overlap


def test_given_an_authority_that_was_replaced_when_its_time_has_passed_then_it_may_go():
    day = overlap.Overlap(lasts=86400)
    assert not day.is_over(since=1000, now=1000 + 86399)
    assert day.is_over(since=1000, now=1000 + 86400)
    assert overlap.Overlap(lasts=0).is_over(since=1000, now=1000)


def test_given_an_overlap_that_was_ended_when_another_begins_then_that_one_lasts():
    ended = overlap.Overlap(lasts=86400, ended=2000)
    assert ended.is_over(since=1999, now=2001)
    assert not ended.is_over(since=2001, now=2002)
