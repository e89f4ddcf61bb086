"""Seeded bugs: plausible mistakes in the planner, each of which some history must expose."""

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING, Any
from unittest import mock

from backup.pitr.choice import Newest
from backup.restore import total_loss
from cluster import loop
from cluster import plan as planner
from cluster.analysis import identity, queries, quorum_loss, revision_bump
from cluster.ca import rotation
from cluster.model import generation as generation_model
from cluster.model import mode, steps
from cluster.model.generation import Generation, SourceDetail
from cluster.model.rotation_record import Rotation, RotationStage
from cluster.model.unit_record import DiskFacts, Unit
from cluster.model.view import Member, Policy, Releases, Service, View
from cluster.plan import Plan
from cluster.rules import bootstrap, join, leave, local_member, restore
from cluster.takeover import rules as takeover_rules
from cluster.upgrade import direct_switch, preflight, release_transfer, rollout
from simulation.membership import check, simulator, takeover
from support.any_record import replace
from support.unit_records import change_unit

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


_RULES = planner._rules
_ALL_LOST = quorum_loss.all_data_lost
_BEGIN = revision_bump.first_revision
_ENDED = loop.Outcome
_MAY_RESTART = queries.may_restart


def _never(_: View) -> None:
    return None


def _without(rule: Any, instead: Any = _never) -> Any:
    """Replace one of the planner's rules."""
    swapped = functools.cache(lambda rules: tuple(instead if r is rule else r for r in rules))
    return _patch(_RULES, lambda view: swapped(_RULES(view)))


def _me(view: View, **values: object) -> View:
    units = tuple(change_unit(u, **values) if u.name == view.me else u for u in view.units)
    return replace(view, units=units)


def _forget_last_started(view: View) -> Plan:
    return planner.plan(_me(view, last_started=0))


def _bootstrap_alone(view: View) -> Plan:
    plan = planner.plan(view)
    own = tuple(
        steps.Bootstrap(
            replace(
                x.generation,
                initial_members=tuple(
                    f for f in x.generation.initial_members if f.unit == view.me
                ),
            )
        )
        if isinstance(x, steps.Bootstrap)
        else x
        for x in plan.steps
    )
    return replace(plan, steps=own)


def _prefer_oldest_disk(view: View) -> Plan:
    """Plan as if the oldest disk were the newest."""
    units = tuple(
        change_unit(u, facts=u.disk.facts and DiskFacts(1, -u.disk.facts.index, 0))
        for u in view.units
    )
    disk = view.disk
    if disk.facts:
        disk = replace(disk, facts=DiskFacts(1, -disk.facts.index, 0))
    return planner.plan(replace(view, units=units, disk=disk))


@contextlib.contextmanager
def _impatient() -> Iterator[None]:
    """Treat unreachable units as removed, and their disks as empty."""
    facts_of = queries.facts_of

    def lost(view: View) -> bool:
        return view.generation is not None and view.etcd.members is None

    def facts(view: View, unit: Unit) -> DiskFacts:
        return facts_of(view, unit) or DiskFacts(0, 0, 0)

    with _patch(quorum_loss.majority_removed, lost), _patch(queries.facts_of, facts):
        yield


def _keep_old(view: View) -> tuple[steps.Step, ...] | None:
    old = view.generation and view.disk.token not in (None, view.generation.token)
    return (steps.Start(), steps.ScheduleReconcile(5)) if old else None


def _stop_first(view: View) -> tuple[steps.Step, ...] | None:
    repaired = local_member.replace_bad_data(view)
    removal = [x for x in repaired or () if isinstance(x, steps.RemoveMember)]
    return (*[x for x in repaired or () if x not in removal], *removal) or None


def _add_blindly(view: View) -> tuple[steps.Step, ...] | None:
    url = queries.own_unit(view).peer_url
    return (steps.AddLearner(url),) if join.may_join(view) and url else join.join(view)


def _commit_early(view: View) -> tuple[steps.Step, ...] | None:
    return (steps.Commit(view.proposal),) if view.proposal else None


def _finish_early(view: View) -> tuple[steps.Step, ...] | None:
    """Delete the replaced data as soon as the new data is in place."""
    generation = view.generation
    if generation is None or view.disk.token != generation.token:
        return None
    sure = replace(generation, confirmed=True)
    return restore.finish(replace(view, generation=sure))


def _open_early(view: View) -> tuple[steps.Step, ...] | None:
    return (steps.Open(),) if view.disk.blocks_clients else None


def _always(*_: object) -> bool:
    return True


def _no(*_: object) -> bool:
    return False


@contextlib.contextmanager
def _hurried_down() -> Iterator[None]:
    """Skip the checks of the storage version before and during a downgrade."""
    with (
        _patch(rollout._is_storage_downgraded, lambda *_: True),
        _patch(rollout._is_storage_upgraded_again, lambda *_: False),
    ):
        yield


def _any_offered(here: Releases) -> str:
    return "" if here.offered == here.active else here.offered


def _straight_to_goal(view: View, right: Callable[[View], Any] = rollout.new_record) -> Any:
    record = right(view)
    return replace(record, to=record.goal or record.to, goal="")


def _patch(target: Any, value: Any) -> Any:
    """Replace a function or class in the module that defines it."""
    return mock.patch(f"{target.__module__}.{target.__name__}", value)


@contextlib.contextmanager
def _without_lock_checks() -> Iterator[None]:
    with _patch(queries.another_may_be_restarting, _no), _patch(queries.any_unit_leaving, _no):
        yield


@contextlib.contextmanager
def _without_recheck(bug: contextlib.AbstractContextManager[Any]) -> Iterator[None]:
    """Apply a bug, and disable the second check before a restart, which would mostly hide it.

    With the same events, thousands of histories find nothing if only that check is disabled.
    """
    with mock.patch.object(steps.Restart, "final", False), bug:
        yield


def _back_to(old: Generation) -> tuple[str, int]:
    return old.token, old.number


def _replaced_once(view: View) -> str:
    """Roll back to the replaced data whether or not a unit still has it."""
    return view.generation.detail.previous_token if view.generation else ""


@contextlib.contextmanager
def _unserved() -> Iterator[None]:
    """Roll back to an unconfirmed restore. The check for its data would hide this bug."""
    with (
        mock.patch.object(Generation, "last_served", property(_back_to)),
        _patch(restore.rollback_token, _replaced_once),
    ):
        yield


def _leave_anyway(view: View) -> tuple[steps.Step, ...] | None:
    """Stop a leaving unit's etcd instead of waiting."""
    left = leave.leave(view) or ()
    running_now = view.etcd.service is Service.RUNNING
    kept = any(isinstance(step, steps.ScheduleReconcile) for step in left)
    return ((steps.Stop(),) if running_now else ()) if kept else left


def _lost_by_silence(view: View) -> bool:
    """Assume that a unit has no data if it has not reported the current generation."""
    generation = view.generation
    if generation is None or view.etcd.members is not None or view.proposal is not None:
        return False
    settled = generation.confirmed or view.is_confirm_overdue
    return settled and not any(queries.has_committed_data(view, u) for u in view.units)


def _lost_at_once(view: View) -> bool:
    """Declare total loss at once, without waiting for a joining unit to report its data."""
    asked = tuple(change_unit(u, no_quorum=True) for u in view.units)
    since = (
        () if view.generation is None else ((queries.no_quorum_timer_key(view.generation), -1e9),)
    )
    confirming = tuple(pair for pair in view.timers if pair[0].startswith("confirm"))
    return _ALL_LOST(replace(view, units=asked, timers=since + confirming))


def _from_snapshot(*, snapshot: int = 0, **_: object) -> int:
    """Choose the first revision from the snapshot alone."""
    return snapshot + revision_bump.MARGIN


def _unrecorded(*, record: object = None, **known: Any) -> int:
    """Choose the first revision without the generation record."""
    del record
    return _BEGIN(**known)


def _undo_forgetfully(view: View) -> tuple[steps.Step, ...] | None:
    """Roll back without keeping the failed store's first revision."""
    undone = restore.roll_back(view)
    for step in undone or ():
        if isinstance(step, steps.Commit):
            old = replace(step.generation, detail=_unmarked(step.generation.detail))
            return (steps.Commit(old),)
    return undone


def _unmarked(detail: SourceDetail) -> SourceDetail:
    return replace(detail, first_revision=0)


def _confirm_by_sight(view: View) -> tuple[steps.Step, ...] | None:
    """Confirm a generation only if the Juju leader itself reaches a quorum."""
    generation = view.generation
    seen = view.etcd.members is not None
    survivor = generation is not None and generation.source is generation_model.Source.SURVIVOR
    return restore.confirm(view) if seen or survivor else None


class _CachedUnits(simulator.World):
    """A world whose hooks read Juju's units once, but etcd's members in every round."""

    def __init__(self, *args: Any, **values: Any):
        super().__init__(*args, **values)
        self.juju_once = True


class _Unfenced(simulator.World):
    """A world whose keepers do not fence old generations."""

    def __init__(self, *args: Any, **values: Any):
        super().__init__(*args, **values)
        self.fences = False


class _Eager(simulator.World):
    """A world whose hooks act on their own record before Juju has stored it."""

    def do_Commit(self, machine: Any, hook: simulator.Hook, step: steps.Commit) -> None:  # noqa: N802
        super().do_Commit(machine, hook, step)
        hook.generation = step.generation


@contextlib.contextmanager
def _eager() -> Iterator[None]:
    with mock.patch.object(steps.Commit, "ends_hook", False), _patch(simulator.World, _Eager):
        yield


def _never_stay(plan: Plan, stays: bool = False) -> loop.Outcome:
    """End the hook successfully although the cluster still needs the leaving unit."""
    del stays
    return _ENDED(plan)


class _Hasty(simulator.World):
    """A world in which etcd runs the attached release at its next start."""

    def __init__(self, *args: Any, **values: Any):
        super().__init__(*args, **values)
        self.activates = True


class _LateLeader(simulator.World):
    """A world whose hooks act as the leader with records that they read before the election."""

    def leads(self, hook: simulator.Hook) -> bool:
        return self.leader == hook.unit


class _LateWriter(simulator.World):
    """A world whose hooks write their records however long they were paused."""

    def wrote_in_time(self, hook: simulator.Hook) -> bool:
        return True


def _none(*_: object) -> int:
    return 0


def _silent_holders(view: View) -> list[Unit]:
    """Wait only for units that reported data, not for those that may have joined since."""
    return [u for u in bootstrap._units_with_data(view) if queries.facts_of(view, u) is None]


def _taken_for_done(stage: RotationStage) -> Any:
    """Treat this stage of a rotation as finished on every unit."""
    done = rotation._is_done
    return _patch(
        rotation._is_done, lambda tls, record: record.stage is stage or done(tls, record)
    )


def _pending_among_reported(view: View, record: Rotation) -> list[str]:
    """Ignore units that have not reported their trusted CAs."""
    reported = [unit for unit in view.units if unit.tls.trusted_cas]
    return [unit.name for unit in reported if not rotation._is_done(unit.tls, record)]


_ROTATIONS = ("rotate", "rotate", "add", "silence", "heal", "leader", "wait", "wait")

FOCUS = {
    "recovers from data that was replaced by hand": check.BY_HAND,
    "recovers the data that a restore replaced": check.TOTAL_LOSS,
    "drops a CA whose certificates are in use": _ROTATIONS,
    "presents certificates before all trust them": _ROTATIONS,
    "rotates past a unit that has not reported": _ROTATIONS,
    "does not fence old generations": ("abandon", "wait", "come_back", "come_back"),
    "lets a leaving unit break quorum": ("remove", "add", "kill", "heal", "revive"),
    "caches the unit list but not the member list": ("add", "add", "pause", "heal"),
    "ignores the first revision of earlier stores": ("restore", "wipe", "wipe", "wait", "break"),
    "forgets the first revision in a rollback": (
        "restore",
        "restore",
        "pause",
        "break",
        "heal",
        "wait",
        "wait",
    ),
    "reports total loss while a unit joins": ("wipe", "kill", "revive", "remove", "leader"),
    "ignores units that have published nothing": ("kill", "force_remove", "attach", "wait"),
    "takes an outdated report for data loss": (
        "force_remove",
        "kill",
        "add",
        "restore",
        "wait",
        "revive",
    ),
    "ignores other units' reports of quorum": (
        "restore",
        "isolate",
        "pause",
        "cut",
        "heal",
        "wait",
    ),
    "stops a corrupt voter before removing it": ("alarm", "alarm", "kill", "wipe", "heal"),
    "recovers although the majority is only unreachable": ("cut", "kill", "revive", "wait"),
    "recovers from the oldest disk": ("cut", "heal", "force_remove", "kill", "wait", "add"),
    "restarts without the lock": ("stale", "stale", "heal", "leader"),
    "leaves while another restarts": ("stale", "remove", "kill", "add"),
    "lets the old cluster serve alongside the new": ("cut", "isolate", "split", "recover", "heal"),
    "rolls back to an unconfirmed restore": (
        "restore",
        "add",
        "add",
        "isolate",
        "cut",
        "wait",
    ),
    "rolls back to data that no unit has": (
        "wipe",
        "wipe",
        "wipe",
        "restore",
        "cut",
        "wait",
        "wait",
    ),
    "leaves when its hook has waited long enough": ("remove", "kill", "add", "wait"),
    "acts as leader on outdated records": ("restore", "pause", "leader", "heal", "wait"),
    "writes after leadership lapsed": ("restore", "stand", "heal", "leader", "wait"),
    "restarts on an old view": ("stale", "stale", "leader", "heal", "wait"),
    "never removes a stuck learner": ("add", "add", "kill", "force_remove"),
    "starts the new release at a reboot": check.UPGRADES,
    "upgrades the next unit without waiting": check.UPGRADES,
    "never rolls a release back": check.UPGRADES,
    "skips a minor version": check.UPGRADES,
    "leaves the package unasked": check.ROUTES,
    "follows an older charm": ("move", "refresh", "wait"),
    "skips a release of the route": check.ROUTES,
    "joins in a downgrade": ("downgrade", "add", "wipe", "wait"),
    "joins with any attached release": ("release", "add", "wait"),
    "never serves its release": ("release", "add", "wait"),
    "leaves a downgrade enabled": ("downgrade", "restore", "wait"),
    "rolls back to a release that cannot read the data": check.UPGRADES,
    "downgrades before the data is converted": ("downgrade", "wait", "leader", "heal"),
}
"""The events to use for bugs that the default events rarely expose."""

BUGS: dict[str, tuple[Callable[[], Any], Any]] = {
    "bootstraps again on a wiped disk": (contextlib.nullcontext, _forget_last_started),
    "recovers from data that was replaced by hand": (
        lambda: _patch(queries.has_foreign_data, lambda *_: False),
        planner.plan,
    ),
    "bootstraps as the only member": (contextlib.nullcontext, _bootstrap_alone),
    "recovers from the oldest disk": (contextlib.nullcontext, _prefer_oldest_disk),
    "recovers although the majority is only unreachable": (
        _impatient,
        planner.plan,
    ),
    "runs data of an older generation": (
        lambda: _without(local_member.set_aside_old_data, _keep_old),
        planner.plan,
    ),
    "stops a corrupt voter before removing it": (
        lambda: _without(local_member.replace_bad_data, _stop_first),
        planner.plan,
    ),
    "adds a learner without listing the members": (
        lambda: _without(join.join, _add_blindly),
        planner.plan,
    ),
    "deletes old data before confirmation": (
        lambda: _without(restore.finish, _finish_early),
        planner.plan,
    ),
    "commits before every unit is prepared": (
        lambda: _without(restore.commit, _commit_early),
        planner.plan,
    ),
    "lets clients in before it is confirmed": (
        lambda: _without(restore.open_to_clients, _open_early),
        planner.plan,
    ),
    "recovers the data that a restore replaced": (
        lambda: _patch(total_loss.wanted_since, lambda _: Newest(signed=True)),
        planner.plan,
    ),
    "never ends a hold": (lambda: _without(restore.end_hold), planner.plan),
    "never lets clients in": (lambda: _without(restore.open_to_clients), planner.plan),
    "restarts without the lock": (
        lambda: _without_recheck(_patch(queries.holds_lock, _always)),
        planner.plan,
    ),
    "leaves while another restarts": (
        lambda: _without_recheck(_without_lock_checks()),
        planner.plan,
    ),
    "restarts without checking quorum": (
        lambda: _patch(queries.may_restart, _always),
        planner.plan,
    ),
    "lets the old cluster serve alongside the new": (
        lambda: _patch(quorum_loss.old_cluster_may_serve, _no),
        planner.plan,
    ),
    "rolls back to an unconfirmed restore": (_unserved, planner.plan),
    "rolls back to data that no unit has": (
        lambda: _patch(restore.rollback_token, _replaced_once),
        planner.plan,
    ),
    "acts as leader on outdated records": (
        lambda: _patch(simulator.World, _LateLeader),
        planner.plan,
    ),
    "writes after leadership lapsed": (
        lambda: _patch(simulator.World, _LateWriter),
        planner.plan,
    ),
    "acts before its record is stored": (_eager, planner.plan),
    "leaves when its hook has waited long enough": (
        lambda: _patch(loop.Outcome, _never_stay),
        planner.plan,
    ),
    "restarts on an old view": (
        lambda: mock.patch.object(steps.Restart, "final", False),
        planner.plan,
    ),
    "lets a leaving unit break quorum": (
        lambda: _patch(planner._rules, lambda v: (_leave_anyway,) if v.dying else _RULES(v)),
        planner.plan,
    ),
    "caches the unit list but not the member list": (
        lambda: _patch(simulator.World, _CachedUnits),
        planner.plan,
    ),
    "does not fence old generations": (
        lambda: _patch(simulator.World, _Unfenced),
        planner.plan,
    ),
    "counts revisions from the snapshot only": (
        lambda: _patch(revision_bump.first_revision, _from_snapshot),
        planner.plan,
    ),
    "ignores the first revision of earlier stores": (
        lambda: _patch(revision_bump.first_revision, _unrecorded),
        planner.plan,
    ),
    "forgets the first revision in a rollback": (
        lambda: _without(restore.roll_back, _undo_forgetfully),
        planner.plan,
    ),
    "reports total loss while a unit joins": (
        lambda: _patch(quorum_loss.all_data_lost, _lost_at_once),
        planner.plan,
    ),
    "ignores units that have published nothing": (
        lambda: _patch(queries.unreported_units, lambda _: ()),
        planner.plan,
    ),
    "takes an outdated report for data loss": (
        lambda: _patch(quorum_loss.all_data_lost, _lost_by_silence),
        planner.plan,
    ),
    "ignores other units' reports of quorum": (
        lambda: _without(restore.confirm, _confirm_by_sight),
        planner.plan,
    ),
    "acts on a record that it read long ago": (
        lambda: _patch(loop._starts_data, _no),
        planner.plan,
    ),
    "counts departed members as voters": (
        lambda: _patch(quorum_loss._may_have_left, _none),
        planner.plan,
    ),
    "ignores a unit that may have joined": (
        lambda: _patch(bootstrap._units_with_unknown_data, _silent_holders),
        planner.plan,
    ),
    "starts the new release at a reboot": (
        lambda: _patch(simulator.World, _Hasty),
        planner.plan,
    ),
    "upgrades the next unit without waiting": (
        lambda: _patch(rollout._settled, preflight.all_healthy),
        planner.plan,
    ),
    "never rolls a release back": (lambda: _without(rollout.switch_back), planner.plan),
    "skips a minor version": (lambda: _patch(preflight._path_problem, lambda _: ""), planner.plan),
    "leaves the package unasked": (
        lambda: _patch(preflight.staged_release, lambda view: "".join(view.releases.bundled[-1:])),
        planner.plan,
    ),
    "follows an older charm": (
        lambda: mock.patch.object(Releases, "staged", property(_any_offered)),
        planner.plan,
    ),
    "skips a release of the route": (
        lambda: _patch(rollout.new_record, _straight_to_goal),
        planner.plan,
    ),
    "downgrades before the data is converted": (_hurried_down, planner.plan),
    "rolls back to a release that cannot read the data": (
        lambda: _patch(
            rollout._can_roll_back,
            lambda view: bool(queries.own_unit(view).installed.previous_release),
        ),
        planner.plan,
    ),
    "bootstraps with any attached release": (
        lambda: _patch(direct_switch.has_incompatible_release, _no),
        planner.plan,
    ),
    "restores with mixed releases": (
        lambda: _patch(direct_switch._only_backups_remain, _no),
        planner.plan,
    ),
    "never patches a member that fails": (
        lambda: _without(direct_switch.patch_failed_member),
        planner.plan,
    ),
    "joins in a downgrade": (lambda: _patch(rollout.blocks_joining, _no), planner.plan),
    "joins with any attached release": (
        lambda: _patch(release_transfer.is_compatible, _always),
        planner.plan,
    ),
    "never serves its release": (lambda: _without(release_transfer.serve_release), planner.plan),
    "leaves a downgrade enabled": (lambda: _without(rollout.cancel_downgrade), planner.plan),
    "drops a CA whose certificates are in use": (
        lambda: _taken_for_done(RotationStage.PRESENT),
        planner.plan,
    ),
    "presents certificates before all trust them": (
        lambda: _taken_for_done(RotationStage.TRUST),
        planner.plan,
    ),
    "rotates past a unit that has not reported": (
        lambda: _patch(rotation.pending_units, _pending_among_reported),
        planner.plan,
    ),
    "never promotes": (lambda: _without(join.promote), planner.plan),
    "never removes orphaned members": (
        lambda: _without(leave.remove_orphaned_member),
        planner.plan,
    ),
    "never removes a stuck learner": (lambda: _without(join.remove_stuck_learner), planner.plan),
    "never removes its previous member": (
        lambda: _without(join.remove_previous_member),
        planner.plan,
    ),
    "never withdraws a proposal": (lambda: _without(restore.withdraw), planner.plan),
}


FIRST = {
    "caches the unit list but not the member list": 1700,
    "reports total loss while a unit joins": 1200,
    "rolls back to an unconfirmed restore": 4400,
    "rolls back to a release that cannot read the data": 500,
    "acts as leader on outdated records": 9500,
    "leaves while another restarts": 400,
    "does not fence old generations": 400,
    "lets the old cluster serve alongside the new": 300,
    "recovers from the oldest disk": 5700,
    "ignores units that have published nothing": 2200,
    "rotates past a unit that has not reported": 500,
    "ignores other units' reports of quorum": 900,
    "writes after leadership lapsed": 5300,
}
"""The first seed to try for bugs that few histories expose."""

WRITTEN = {
    "never patches a member that fails",
    "bootstraps with any attached release",
    "restores with mixed releases",
    "acts on a record that it read long ago",
    "counts departed members as voters",
    "ignores a unit that may have joined",
    "restarts on an old view",
}
"""Bugs that fewer than one random history in 10,000 exposes. Each has a written history."""


def caught(name: str, limit: int, first: int | None = None) -> tuple[int, str]:
    """Return the first seed that exposes the bug and its violation, or (-1, "")."""
    context, decide = BUGS[name]
    begin = FIRST.get(name, 0) if first is None else first
    with context():
        for seed in range(begin, begin + limit):
            why = check.play(seed, decide, FOCUS.get(name, ()))
            if why:
                return seed, why
    return -1, ""


def _may_restart_as_usual(view: View, member: Member) -> bool:
    return _MAY_RESTART(replace(view, generation=None), member)


def _remove_leader(view: View, _: object) -> steps.Steps:
    return (steps.RemoveMember(view.etcd.leader or 0),)


@contextlib.contextmanager
def _any_minor_version() -> Iterator[None]:
    with (
        _patch(takeover_rules.matching_release, lambda releases, _: releases.active),
        _patch(release_transfer.is_compatible, _always),
        _patch(direct_switch.may_join, _always),
    ):
        yield


def _keep_endpoints(record, old, update=takeover_rules.with_old_members):
    return record if record.endpoints else update(record, old)


TAKEOVER_BUGS: dict[str, tuple[Callable[[], Any], str, str]] = {
    "bootstraps instead of waiting": (
        lambda: mock.patch.object(Policy, "wanted_stage", mode.Stage.NO_CLUSTER),
        "start",
        "starts a cluster",
    ),
    "joins with the next minor version": (_any_minor_version, "start", "joins with"),
    "restarts one of two members": (
        lambda: _patch(queries.may_restart, _may_restart_as_usual),
        "start progress stale progress",
        "cost the quorum",
    ),
    "trusts any cluster that has the right ID": (
        lambda: _patch(identity.describe_mismatch, lambda *_: ""),
        "start progress twin old_down",
        "SetAside because of the twin",
    ),
    "keeps the endpoints of removed members": (
        lambda: _patch(takeover_rules.with_old_members, _keep_endpoints),
        "start progress old_leaves",
        "did not converge",
    ),
    "removes the old raft leader": (
        lambda: _patch(takeover_rules._hand_over, _remove_leader),
        "start finish",
        "while it is the raft leader",
    ),
    "drops the old peer CA before all units have switched": (
        lambda: _patch(takeover_rules.awaited_units, lambda _: []),
        "start finish silence progress progress progress progress",
        "do not trust",
    ),
}
"""Bugs in a takeover, each with the events and a part of the violation that must expose it."""


def caught_in_takeover(name: str, limit: int) -> int:
    """Return the first seed whose takeover exposes the bug, or -1."""
    context, events, violation = TAKEOVER_BUGS[name]
    with context():
        return next((n for n in range(limit) if violation in takeover.play(n, events)), -1)
