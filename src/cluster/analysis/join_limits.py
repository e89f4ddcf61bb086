"""Hourly limits on a unit's joins. Each join makes the raft leader send the whole database.

One limit counts the attempts that did not end with a voter. The other counts how often the unit's
data was replaced, because a faulty disk can lose the data again after every successful join.
"""

from __future__ import annotations

from cluster.analysis import queries
from cluster.model import repair
from cluster.model.view import Etcd, View

WINDOW = 3600
"""Seconds for which a failed attempt or a replacement counts."""


def has_joined(etcd: Etcd) -> bool:
    """Return whether the local etcd is a voter, so that its attempts to join no longer count."""
    return any(m.id == etcd.local_id and not m.learner for m in etcd.members or ())


def may_attempt(view: View) -> bool:
    """Return whether this unit may be added as a learner."""
    return queries.own_unit(view).progress.joins < view.policy.join_limit


def may_replace(view: View) -> bool:
    """Return whether this unit may remove its member in order to join again."""
    member = queries.own_member(view)
    is_voter = member is not None and not member.learner
    return may_attempt(view) and not (is_voter and _replacements(view) >= view.policy.join_limit)


def _replacements(view: View) -> int:
    summary = repair.replacement_summary(view.me)
    return sum(
        each.summary == summary and 0 <= view.now - each.at < WINDOW for each in view.repairs
    )


def describe(view: View) -> str:
    """Return the status of a unit that has reached either limit."""
    if may_attempt(view):
        problem = (
            f"This unit's data was replaced {_replacements(view)} times within an hour. Check its "
            "disk and memory"
        )
    else:
        joins = queries.own_unit(view).progress.joins
        problem = f"Failed to join {joins} times within an hour. Its status log says why"
    return (
        f"{problem}. Wait for a retry, or run `juju remove-unit {view.me}` and "
        f"`juju add-unit {view.application}`"
    )
