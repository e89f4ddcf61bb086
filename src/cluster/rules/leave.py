"""Rules of leaving: a dying unit removes itself, the leader removes what is left of the gone."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.analysis import queries, quorum_loss, wording
from cluster.model import steps
from cluster.model.view import Service, View
from cluster.rules import join, local_member, restore

if TYPE_CHECKING:
    Steps = tuple[steps.Step, ...]

_WAIT = steps.Wake(1.0)


def leave(view: View) -> Steps | None:
    """Dying unit: out of the cluster as soon as those who stay are a quorum without it.

    Until then it stays, whatever that takes: what it acknowledged may lie on no disk that stays.
    And it takes part: the others count on its etcd after a restore, and where one is undone.
    Where nobody stays, membership and data are kept as they are: storage may bring them back.
    """
    stop: Steps = (steps.Stop(last=True),) if view.etcd.service is Service.RUNNING else ()
    if not queries.alive(view):
        return stop
    if opened := restore.open_(view):
        return opened
    if view.etcd.members is None:
        if not queries.is_needed(view) or _is_spared(view):
            return stop
        if not queries.unanswered(view):
            return (_WAIT,)
        return (
            local_member.freeze(view)
            or local_member.start(view)
            or local_member.start_again(view)
            or (_WAIT,)
        )
    member = queries.mine(view)
    if member is None:
        return stop
    if queries.turn_of_another(view):
        return (_WAIT,)
    if not queries.may_remove(view, member):
        # It may be the leader as long as it stays, and who comes waits for a stuck learner to go.
        return remove_gone(view) or join.remove_stuck(view) or (_WAIT,)
    return (*local_member.hand_over(view, member), steps.RemoveMember(member.id))


def waits_for(view: View) -> str:
    """What a dying unit waits for, in words, "" when nothing keeps it."""
    member = queries.mine(view)
    if not queries.alive(view):
        return ""
    if view.etcd.members is None:
        if not queries.is_needed(view):
            return ""
        if quorum_loss.lost_by_juju(view) or quorum_loss.hopeless(view):
            return (
                "no quorum of members is left, and this unit may have the newest data: "
                f"{wording.run(view, 'recover')} uses the data of another unit"
            )
        silent = ", ".join(u.name for u in view.units if u.name != view.me and not u.started)
        return (
            "no quorum of members answers, and one may need the data of this unit: start the "
            f"machines of {silent or 'the other units'}"
        )
    if member is None or queries.may_remove(view, member):
        return ""
    others = [m for m in queries.voters(view) if m.id != member.id]
    behind = [m.name for m in others if not queries.keeps_up(view, m)]
    sick = sorted(m.name for m in others if not queries.counts_for_quorum(m))
    if behind and not sick:
        late = wording.listed(sorted(behind))
        return f"the other members are no quorum without it: {late} still receives the data"
    if not sick:
        application = view.me.rpartition("/")[0]
        return f"the other members are no quorum yet: `juju add-unit {application}` adds one"
    missing = queries.quorum(len(others)) - sum(map(queries.counts_for_quorum, others))
    return (
        f"the other members are no quorum without it: {missing} of {', '.join(sick)} must be "
        "healthy again: start its machine; one that is gone for good has to leave Juju first"
    )


def _is_spared(view: View) -> bool:
    """Whether a recovery that begins unasked does without this unit's data, and waits for its end.

    One that stays holds as much, or no client was ever told of any of it.
    """
    if not quorum_loss.frozen(view):
        return False
    own = queries.facts_of(view, queries.me(view))
    others = (queries.facts_of(view, u) for u in queries.alive(view) if queries.committed(view, u))
    held = own is not None and any(facts is not None and facts >= own for facts in others)
    return held or quorum_loss.unseen(view)


def remove_gone(view: View) -> Steps | None:
    """Leader: remove a member whose unit Juju has no more."""
    for member in view.etcd.members or ():
        if not member.name or not queries.is_gone(view, member):
            continue
        if queries.ours(view, member) and queries.may_remove(view, member):
            return (steps.RemoveMember(member.id),)
    return None
