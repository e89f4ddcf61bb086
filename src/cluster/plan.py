"""The one place that decides: `plan(view) -> Plan`.

Each rule is a small function from the view to steps, or None when it has nothing to say. The
first one that speaks, and whose steps pass the guard on quorum, is the plan.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from cluster.analysis import queries
from cluster.ca import rotation
from cluster.model import generation, steps
from cluster.model.view import View
from cluster.rules import (
    alarms,
    bootstrap,
    join,
    leave,
    local_member,
    restore,
    rolling_restart,
    stalls,
)
from cluster.status import degraded, messages
from cluster.upgrade import direct_switch, release_transfer, rollout

if TYPE_CHECKING:
    from collections.abc import Callable

    Steps = tuple[steps.Step, ...]
    Rule = Callable[[View], Steps | None]

State = messages.State
QUICK, SLOW = 2.0, 15.0
"""Seconds between two looks at something that no Juju event will announce."""

VALID = 20.0
"""Seconds after a look in which a step may begin: what a machine that stood still saw is over."""

_SLOW = (
    State.DEGRADED,
    State.AWAITING_DECISION,
    State.QUORUM_LOST,
    State.NOT_RECOVERED,
    State.CORRUPT,
    State.DIFFERENT,
    State.CLOCK,
    State.DOWN,
    State.HUNG,
    State.FENCED,
    State.STUCK,
    State.CONFLICT,
    State.DATA_LOST,
)


@dataclasses.dataclass(frozen=True)
class Plan:
    """What to do now, in order, and what to say meanwhile.

    Attributes:
        steps: to be done in this order; after them the caller observes and plans again, unless
            one of them `ends_hook` or is a `Wake`.
        state: the name of the situation.
        message: one sentence for `juju status`.
        clocks: keys of all situations whose beginning the caller remembers (`View.since`): it
            keeps the times of these keys, starts those it does not know, forgets all others.
    """

    steps: Steps
    state: State
    message: str
    clocks: tuple[str, ...] = ()

    @property
    def status(self) -> str:
        """Juju's word for the state: active, waiting, maintenance or blocked."""
        return self.state.status


# Decisions of the Juju leader about the record: they end the hook.
RECORD: tuple[Rule, ...] = (
    restore.withdraw,
    restore.commit,
    restore.roll_back,
    restore.confirm,
    bootstrap.bootstrap,
    bootstrap.bootstrap_again,
    bootstrap.survive,
    bootstrap.recover_all,
    rotation.advance,
    rotation.begin,
    rollout.advance,
    rollout.begin,
    rollout.lower,
    rolling_restart.grant,
)
# This unit's own data and service.
LOCAL: tuple[Rule, ...] = (
    local_member.halt,
    local_member.replace,
    restore.open_,
    direct_switch.follow,
    restore.prepare,
    restore.give_up,
    local_member.freeze,
    rollout.go_back,
    direct_switch.patch,
    local_member.mend,
    local_member.begin,
    local_member.start,
    restore.discard,
)
# The Juju leader's part in etcd's membership.
MEMBERSHIP: tuple[Rule, ...] = (
    leave.remove_gone,
    join.remove_stuck,
    alarms.compare,
    rollout.cancel,
)
# This unit's part in it.
OWN: tuple[Rule, ...] = (
    stalls.restart_hung,
    alarms.disarm,
    join.promote,
    join.borrow,
    join.make_room,
    join.join,
    rollout.try_,
    rolling_restart.restart,
    local_member.start_again,
    stalls.yield_leadership,
    # Last: these fail for as long as there is no room.
    restore.finish,
    release_transfer.lend,
)


def plan(view: View) -> Plan:
    """Decide this unit's next steps."""
    steps, keys = decide(view), clocks(view)
    state, message = messages.describe(view)
    if not steps and not view.dying and _waits(view, state):
        steps = _look_again(view, state)
    return Plan(steps, state, message, keys)


def _waits(view: View, state: State) -> bool:
    """Whether this unit waits for something that no event announces."""
    quiet = state in (State.DEGRADED, State.UPGRADING) and (told_of_it(view) or _is_stuck(view))
    if state is not State.HEALTHY and not quiet:
        return True
    return rolling_restart.awaited(view) or rollout.awaited(view) or rotation.awaited(view)


def _look_again(view: View, state: State) -> Steps:
    """A wake-up for what no event announces.

    Before the first record, databags hold all that counts, and only the leader has a bound. So
    they do while others get ready for a restore: each look more would delay what they tell.
    """
    proposal = view.proposal
    if view.generation is None and proposal is None:
        return (steps.Wake(SLOW),) if view.leader else ()
    told = proposal is not None and proposal.source is generation.Source.BACKUP
    if state is State.UPGRADING and rolling_restart.is_anothers(view):
        return (steps.Wake(SLOW),)  # it tells when it has restarted
    seconds = SLOW if told or state in _SLOW else QUICK
    return (steps.Wake(seconds, rollout.settles_in(view)),)


def told_of_it(view: View) -> bool:
    """Whether nothing is amiss but units that are still to come: they tell when they have.

    Juju's leader looks after them meanwhile.
    """
    members, own = view.etcd.members, queries.mine(view)
    if view.leader or members is None or own is None or own.id != view.etcd.local_id:
        return False
    if queries.me(view).cut_off:
        return False
    settled = all(
        m.learner or (queries.counts_for_quorum(m) and queries.unit_of(view, m) is not None)
        for m in members
    )
    return settled and not own.learner and not view.etcd.alarms and bool(view.etcd.leader)


def _is_stuck(view: View) -> bool:
    """Whether nothing is amiss but units that Juju removes and whose members do not answer.

    Their machines have to come back, or they have to be removed by force: either is an event.
    """
    leaving = [u for u in view.units if not u.alive and u.name != view.me]
    silent = [m for u in leaving if (m := queries.member_of(view, u)) and not m.healthy]
    return bool(silent) and len(degraded.found(view)) == len(silent)


def decide(view: View) -> Steps:
    """The steps of the first rule that has any and keeps quorum, () when none has."""
    for rule in _rules(view):
        steps = rule(view)
        if steps and queries.keeps_quorum(view, steps):
            return steps
    return ()


def _rules(view: View) -> tuple[Rule, ...]:
    if view.dying:
        return (*RECORD, leave.leave) if view.leader else (leave.leave,)
    if view.leader:
        return (*RECORD, *LOCAL, *MEMBERSHIP, *OWN)
    return (*LOCAL, *OWN)


def clocks(view: View) -> tuple[str, ...]:
    """Keys of the situations that hold now and have a bound, see `Plan.clocks`."""
    keys: list[str] = []
    generation = view.generation
    if generation is None and queries.published(view):
        keys.append("founding")
    if view.proposal is not None:
        keys.append(restore.proposal_key(view.proposal))
        if restore.some_ready(view):
            keys.append(restore.ready_key(view.proposal))
    if generation is not None and not generation.confirmed:
        keys.append(queries.confirm_key(generation))
    if generation is not None and view.etcd.members is None:
        keys.append(queries.silent_key(generation))
    if view.proposal is None and any(u.failure for u in view.units):
        keys.append(bootstrap.RETRY)
    learner = queries.learner(view)
    if learner is not None:
        keys.append(join.stuck_key(learner))
        if join.in_sync(view, learner):
            keys.append(join.sync_key(learner))
    elif join.may_join(view):
        keys.append(join.queue_key(view))
    if rolling_restart.is_unused(view):
        keys.append(queries.turn_key(view))
    return (*keys, *rollout.clocks(view))
