"""Tracking of unbroken Juju leadership within a hook."""

from __future__ import annotations

from cluster import leadership
from cluster.leadership import Lead


def test_timely_checks_keep_leadership():
    held = Lead()
    assert not held.heard_of
    assert held.known(0.0) is None, "nobody was asked"
    assert all(held.heard(True, at) for at in (0.0, leadership.HELD, 2 * leadership.HELD))
    assert held.heard_of


def test_gap_or_other_leader_ends_leadership():
    for said, at in ((True, leadership.HELD + 0.1), (False, 1.0)):
        held = Lead()
        assert held.heard(True, 0.0)
        assert not held.heard(said, at)
        assert not held.heard(True, at + 1), "what it has read is old, whoever leads now"
        assert held.known(at + leadership.HELD) is False, "nobody needs to be asked any more"


def test_leadership_gained_late_is_ignored():
    held = Lead()
    assert not held.heard(False, 0.0)
    assert not held.heard(True, 1.0)


def test_recent_check_is_cached():
    held = Lead()
    assert held.heard(True, 0.0)
    assert held.known(leadership.HELD / 3) is True
    assert held.known(leadership.HELD / 3 + 0.1) is None, "in time to be sure"
