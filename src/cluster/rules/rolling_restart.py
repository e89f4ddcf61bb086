"""Rules of upkeep: a new address, configuration or release restarts voters one at a time."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.analysis import queries
from cluster.ca import rotation
from cluster.model import steps
from cluster.model.view import Member, Service, Unit, View
from cluster.rules import local_member, stalls
from cluster.upgrade import rollout

if TYPE_CHECKING:
    Steps = tuple[steps.Step, ...]


def grant(view: View) -> Steps | None:
    """Leader: let the next unit restart, when the one before is done and all would stay well.

    The units cannot agree on this among themselves: each sees the others' databags late.
    """
    if len(view.etcd.members or ()) < 2:
        return None
    number = view.turn.number
    holder = view.unit(view.turn.unit)
    waiting = rollout.in_order(view, [u for u in queries.alive(view) if _wants_turn(view, u)])
    unused = is_unused(view)
    if not waiting and not unused:
        return None
    member = queries.member_of(view, holder) if holder is not None else None
    hung = [u for u in waiting if stalls.needs_restart(view, u)]
    able = holder in waiting and member is not None and member.healthy and not hung
    bound = view.policy.learner_deadline if able else view.policy.answer_wait
    if unused and view.waited(queries.turn_key(view)) <= bound:
        return None
    if queries.somebody_leaves(view):
        waiting = [u for u in waiting if u in hung or _is_missed(view, u)]
    cut_off = [u for u in queries.alive(view) if u.cut_off]
    # A hung member goes first: every other change waits for it to be healthy.
    for candidate in sorted(rotation.in_order(view, waiting), key=lambda u: u not in hung):
        if candidate not in hung and any(u is not candidate for u in cut_off):
            continue  # its turn is not over: it would be lost with those that dial it
        if candidate not in hung and not rollout.may_have_turn(view, candidate):
            continue
        member = queries.member_of(view, candidate)
        if unused and candidate is holder and len(waiting) > 1:
            continue
        may_restart = stalls.can_spare if candidate in hung else queries.may_restart
        if member is not None and may_restart(view, member):
            return (steps.Grant(candidate.name, number + 1),)
    return (steps.Grant("", number + 1),) if unused and holder not in waiting else None


def _is_missed(view: View, unit: Unit) -> bool:
    """Whether `unit` has moved out of the others' reach: who leaves may wait until it is back."""
    member = queries.member_of(view, unit)
    if member is None or (member.healthy and unit.name != view.me):
        return False
    return queries.moved(member, unit)


def _wants_turn(view: View, unit: Unit) -> bool:
    return (
        queries.wants_turn(view, unit)
        or rollout.wants_turn(view, unit)
        or stalls.needs_restart(view, unit)
    )


def awaited(view: View) -> bool:
    """Juju's leader: whether a unit wants a turn, which it gets by a bound that no event tells."""
    return view.leader and any(_wants_turn(view, u) for u in queries.alive(view))


def is_unused(view: View) -> bool:
    """Whether a unit has the turn and has yet to restart: the leader waits, within a bound."""
    holder = view.unit(view.turn.unit)
    return holder is not None and holder.alive and holder.turn_done < view.turn.number


def is_anothers(view: View) -> bool:
    """Whether another unit has the turn, and has yet to restart."""
    return is_unused(view) and view.turn.unit != view.me


def restart(view: View) -> Steps | None:
    """Restart for what etcd only reads at its start; a moved member is updated first."""
    if view.disk.token is None or view.disk.broken or not view.ready:
        return None
    own, member = queries.me(view), queries.mine(view)
    if member is None:
        return _restart_without_quorum(view)
    moved = queries.moved(member, own) and not member.learner
    if queries.has_turn(view) and not moved and queries.somebody_leaves(view):
        return (steps.EndTurn(),)  # each would wait for the other: there will be another turn
    release = rollout.due(view)
    if not (moved or view.etcd.stale or release):
        return (steps.EndTurn(),) if queries.has_turn(view) and _is_idle(view) else None
    if moved and own.peer_url and _is_unreached(view, member):
        return (steps.UpdateMember(member.id, own.peer_url),)
    if not member.learner and not queries.has_turn(view) and len(view.etcd.members or ()) > 1:
        return None
    if not queries.may_restart(view, member) or (not moved and queries.somebody_leaves(view)):
        return None
    if handed := local_member.hand_over(view, member):
        return handed  # takes seconds: whether all others are well is looked at again after it
    update = (steps.UpdateMember(member.id, own.peer_url),) if moved and own.peer_url else ()
    return (*update, steps.Restart(release))


def _is_idle(view: View) -> bool:
    """Whether this unit has no use for its turn, or has waited in vain for all to be well."""
    late = view.waited(queries.turn_key(view)) > view.policy.answer_wait
    return late or not _wants_turn(view, queries.me(view))


def _is_unreached(view: View, member: Member) -> bool:
    """Whether this unit's etcd runs at its new address and hears nothing from the cluster.

    A raft leader that has moved as well is where this one does not look, and dials the address
    that etcd has on record: no turn comes before all others are well, and this one is not until
    that is put right. It takes no part yet, so that nothing is lost by it.
    """
    etcd = view.etcd
    running = etcd.service is Service.RUNNING and not etcd.stale
    return running and etcd.local_id is None and not member.healthy


def _restart_without_quorum(view: View) -> Steps | None:
    """A stale etcd that knows no leader serves nobody: nothing is lost by a restart."""
    if view.etcd.members is not None or view.etcd.leader is not None or not view.etcd.stale:
        return None
    if view.etcd.service is not Service.RUNNING:
        return None
    if not queries.unanswered(view):
        return None
    return (steps.Restart(), steps.Wake(10.0))
