"""Seeded bugs: mistakes that a planner could well have, each of which some history must expose."""

from __future__ import annotations

import contextlib
import dataclasses
from typing import TYPE_CHECKING, Any
from unittest import mock

from cluster import loop
from cluster import plan as planner
from cluster.analysis import queries, quorum_loss, revision_bump
from cluster.ca import rotation
from cluster.model import generation as generation_model
from cluster.model import steps
from cluster.model.generation import Detail, Generation
from cluster.model.rotation_record import Rotation, Stage
from cluster.model.view import DiskFacts, Service, Unit, View
from cluster.plan import Plan
from cluster.rules import bootstrap, join, leave, local_member, restore
from cluster.upgrade import direct_switch, preflight, release_transfer, rollout
from model import check, simulator

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


_RULES = planner._rules
_ALL_LOST = quorum_loss.all_lost
_BEGIN = revision_bump.begin
_ENDED = loop.Ended


def _never(_: View) -> None:
    return None


@contextlib.contextmanager
def _without(rule: Any, instead: Any = _never) -> Iterator[None]:
    """Replace one rule in the lists that `plan` goes through."""
    names = ("RECORD", "LOCAL", "MEMBERSHIP", "OWN")
    with contextlib.ExitStack() as stack:
        for name in names:
            rules = tuple(instead if r is rule else r for r in getattr(planner, name))
            stack.enter_context(mock.patch.object(planner, name, rules))
        yield


def _me(view: View, **values: object) -> View:
    units = tuple(dataclasses.replace(u, **values) if u.name == view.me else u for u in view.units)
    return dataclasses.replace(view, units=units)


def _forgetful(view: View) -> Plan:
    return planner.plan(_me(view, last_started=0))


def _selfish(view: View) -> Plan:
    plan = planner.plan(view)
    own = tuple(
        steps.Bootstrap(
            dataclasses.replace(
                x.generation,
                founders=tuple(f for f in x.generation.founders if f.unit == view.me),
            )
        )
        if isinstance(x, steps.Bootstrap)
        else x
        for x in plan.steps
    )
    return dataclasses.replace(plan, steps=own)


def _modest(view: View) -> Plan:
    """Compares the disks the wrong way round."""
    units = tuple(
        dataclasses.replace(u, facts=u.facts and DiskFacts(1, -u.facts.index, 0))
        for u in view.units
    )
    disk = view.disk
    if disk.facts:
        disk = dataclasses.replace(disk, facts=DiskFacts(1, -disk.facts.index, 0))
    return planner.plan(dataclasses.replace(view, units=units, disk=disk))


@contextlib.contextmanager
def _impatient() -> Iterator[None]:
    """Takes silence for Juju's word, and a silent unit's disk for an empty one."""
    facts_of = queries.facts_of

    def lost(view: View) -> bool:
        return view.generation is not None and view.etcd.members is None

    def facts(view: View, unit: Unit) -> DiskFacts:
        return facts_of(view, unit) or DiskFacts(0, 0, 0)

    with _patch(quorum_loss, "lost_by_juju", lost), _patch(queries, "facts_of", facts):
        yield


def _keep_old(view: View) -> tuple[steps.Step, ...] | None:
    old = view.generation and view.disk.token not in (None, view.generation.token)
    return (steps.Start(), steps.Wake(5)) if old else None


def _stop_first(view: View) -> tuple[steps.Step, ...] | None:
    mended = local_member.mend(view)
    removal = [x for x in mended or () if isinstance(x, steps.RemoveMember)]
    return (*[x for x in mended or () if x not in removal], *removal) or None


def _add_blindly(view: View) -> tuple[steps.Step, ...] | None:
    url = queries.me(view).peer_url
    return (steps.AddLearner(url),) if join.may_join(view) and url else join.join(view)


def _commit_early(view: View) -> tuple[steps.Step, ...] | None:
    return (steps.Commit(view.proposal),) if view.proposal else None


def _finish_early(view: View) -> tuple[steps.Step, ...] | None:
    """Drops the replaced data when the new is there, not when it was seen healthy."""
    generation = view.generation
    if generation is None or view.disk.token != generation.token:
        return None
    sure = dataclasses.replace(generation, confirmed=True)
    return restore.finish(dataclasses.replace(view, generation=sure))


def _open_early(view: View) -> tuple[steps.Step, ...] | None:
    return (steps.Open(),) if view.disk.closed else None


def _always(*_: object) -> bool:
    return True


def _no(*_: object) -> bool:
    return False


@contextlib.contextmanager
def _hurried_down() -> Iterator[None]:
    """Nobody looks how a store is written, neither before the way down nor on it."""
    with (
        _patch(rollout, "_is_lowered", lambda *_: True),
        _patch(rollout, "_is_raised", lambda *_: False),
    ):
        yield


def _patch(target: Any, name: str, value: Any) -> Any:
    return mock.patch.object(target, name, value)


@contextlib.contextmanager
def _both(*names: str) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for name in names:
            stack.enter_context(_patch(queries, name, _no))
        yield


@contextlib.contextmanager
def _unseen(bug: contextlib.AbstractContextManager[Any]) -> Iterator[None]:
    """A bug that the look just before a restart mostly hides: without that look.

    With the same befalls, thousands of histories expose nothing where only the look is missing.
    """
    with _patch(steps.Restart, "final", False), bug:
        yield


def _back_to(old: Generation) -> tuple[str, int]:
    return old.token, old.number


def _replaced_once(view: View) -> str:
    """Goes back to what a record replaced, whoever has that still."""
    return view.generation.detail.previous_token if view.generation else ""


@contextlib.contextmanager
def _unserved() -> Iterator[None]:
    """Goes back to a restore that served nobody: without the look for its data, which hides it."""
    with _patch(restore, "_way_back", _back_to), _patch(restore, "replaced", _replaced_once):
        yield


def _leave_anyway(view: View) -> tuple[steps.Step, ...] | None:
    """A leaving unit that no quorum can spare, or answers, just stops."""
    left = leave.leave(view) or ()
    running_now = view.etcd.service is Service.RUNNING
    kept = any(isinstance(step, steps.Wake) for step in left)
    return ((steps.Stop(),) if running_now else ()) if kept else left


def _lost_by_silence(view: View) -> bool:
    """Takes a unit that has not heard of this generation for one that has nothing of it."""
    generation = view.generation
    if generation is None or view.etcd.members is not None or view.proposal is not None:
        return False
    settled = generation.confirmed or queries.overdue(view)
    return settled and not any(queries.committed(view, u) for u in view.units)


def _lost_at_once(view: View) -> bool:
    """Takes the word of a unit that joins just now for its last one."""
    asked = tuple(dataclasses.replace(u, unanswered=True) for u in view.units)
    since = () if view.generation is None else ((queries.silent_key(view.generation), -1e9),)
    confirming = tuple(pair for pair in view.since if pair[0].startswith("confirm"))
    return _ALL_LOST(dataclasses.replace(view, units=asked, since=since + confirming))


def _from_snapshot(*, snapshot: int = 0, **_: object) -> int:
    """Lets a store begin above what is restored, whatever clients were told since."""
    return snapshot + revision_bump.MARGIN


def _unrecorded(*, record: object = None, **known: Any) -> int:
    """Asks the cluster, the disks and the backups, but not the record, where stores began."""
    del record
    return _BEGIN(**known)


def _undo_forgetfully(view: View) -> tuple[steps.Step, ...] | None:
    """Takes a restore back, and with it the mark of where its store began."""
    undone = restore.roll_back(view)
    for step in undone or ():
        if isinstance(step, steps.Commit):
            old = dataclasses.replace(step.generation, detail=_unmarked(step.generation.detail))
            return (steps.Commit(old),)
    return undone


def _unmarked(detail: Detail) -> Detail:
    return dataclasses.replace(detail, high=0)


def _confirm_by_sight(view: View) -> tuple[steps.Step, ...] | None:
    """Neither believes another unit that saw a quorum, nor goes back from what it saw."""
    generation = view.generation
    seen = view.etcd.members is not None
    survivor = generation is not None and generation.source is generation_model.Source.SURVIVOR
    return restore.confirm(view) if seen or survivor else None


class _World(simulator.World):
    """Its hooks ask Juju once for its units, and etcd anew in each round."""

    def __init__(self, *args: Any, **values: Any):
        super().__init__(*args, **values)
        self.juju_once = True


class _Unfenced(simulator.World):
    """Its keepers let data run that a later generation has replaced."""

    def __init__(self, *args: Any, **values: Any):
        super().__init__(*args, **values)
        self.fences = False


class _Eager(simulator.World):
    """Its hooks act on a record that they have written, and that Juju has not stored yet."""

    def do_Commit(self, machine: Any, hook: simulator.Hook, step: steps.Commit) -> None:  # noqa: N802
        super().do_Commit(machine, hook, step)
        hook.generation = step.generation


@contextlib.contextmanager
def _eager() -> Iterator[None]:
    with _patch(steps.Commit, "ends_hook", False), _patch(simulator, "World", _Eager):
        yield


def _goes(plan: Plan, stays: bool = False) -> loop.Ended:
    """The hook of a unit that the others cannot spare ends as well as any."""
    del stays
    return _ENDED(plan)


class _Hasty(simulator.World):
    """What is attached to its machines is what etcd's next start runs."""

    def __init__(self, *args: Any, **values: Any):
        super().__init__(*args, **values)
        self.activates = True


class _LateLeader(simulator.World):
    """Its hooks lead as soon as Juju elects their units, with the records that they have read."""

    def leads(self, hook: simulator.Hook) -> bool:
        return self.leader == hook.unit


class _LateWriter(simulator.World):
    """Its hooks write what they have planned, however long they stood still since."""

    def wrote_in_time(self, hook: simulator.Hook) -> bool:
        return True


def _none(*_: object) -> int:
    return 0


def _silent_holders(view: View) -> list[Unit]:
    """Awaits only those that have told of data, and not who may have joined since."""
    return [u for u in bootstrap._holders(view) if queries.facts_of(view, u) is None]


def _taken_for_done(stage: Stage) -> Any:
    """Goes on from a stage of a rotation before every unit has told that it is done there."""
    done = rotation._is_done
    return _patch(
        rotation, "_is_done", lambda unit, record: record.stage is stage or done(unit, record)
    )


def _told_alone(view: View, record: Rotation) -> list[str]:
    """Takes a unit that has told nothing of its authorities yet for one that has them all."""
    told = [unit for unit in view.units if unit.believes]
    return [unit.name for unit in told if not rotation._is_done(unit, record)]


_ROTATIONS = ("rotate", "rotate", "add", "silence", "heal", "leader", "wait", "wait")

FOCUS = {
    "drops an authority whose certificates are shown": _ROTATIONS,
    "shows certificates before all believe them": _ROTATIONS,
    "rotates past a unit that has yet to tell": _ROTATIONS,
    "lets a machine that stays behind serve": ("abandon", "wait", "come_back", "come_back"),
    "lets a leaving unit take the quorum along": ("remove", "add", "kill", "heal", "revive"),
    "asks Juju once and etcd often": ("add", "add", "pause", "heal"),
    "forgets where stores before began": ("restore", "wipe", "wipe", "wait", "break"),
    "forgets where a store began that was taken back": (
        "restore",
        "restore",
        "pause",
        "break",
        "heal",
        "wait",
        "wait",
    ),
    "calls lost what just joins": ("wipe", "kill", "revive", "remove", "leader"),
    "removes the member of who has yet to tell": ("kill", "force_remove", "attach", "wait"),
    "takes silence for loss": ("force_remove", "kill", "add", "restore", "wait", "revive"),
    "trusts its own eyes alone": ("restore", "isolate", "pause", "cut", "heal", "wait"),
    "stops a corrupt voter before removing it": ("alarm", "alarm", "kill", "wipe", "heal"),
    "recovers although the majority is only silent": ("cut", "kill", "revive", "wait"),
    "recovers from the worst disk": ("cut", "heal", "force_remove", "kill", "wait", "add"),
    "restarts without its turn": ("stale", "stale", "heal", "leader"),
    "leaves while another restarts": ("stale", "remove", "kill", "add"),
    "lets the old cluster serve beside the new": ("cut", "isolate", "split", "recover", "heal"),
    "goes back to a restore that never served": (
        "restore",
        "add",
        "add",
        "isolate",
        "cut",
        "wait",
    ),
    "goes back to what nobody has": ("wipe", "wipe", "wipe", "restore", "cut", "wait", "wait"),
    "leaves when its hook has waited long enough": ("remove", "kill", "add", "wait"),
    "leads with records of before": ("restore", "pause", "leader", "heal", "wait"),
    "writes late what it planned": ("restore", "stand", "heal", "leader", "wait"),
    "restarts on an old look": ("stale", "stale", "leader", "heal", "wait"),
    "never removes a stuck learner": ("add", "add", "kill", "force_remove"),
    "starts the new release at a reboot": check.UPGRADES,
    "switches the next one at once": check.UPGRADES,
    "never takes a release back": check.UPGRADES,
    "skips a minor version": check.UPGRADES,
    "joins in a downgrade": ("downgrade", "add", "wipe", "wait"),
    "joins with whatever is attached": ("release", "add", "wait"),
    "never lends its release": ("release", "add", "wait"),
    "leaves a downgrade enabled": ("downgrade", "restore", "wait"),
    "goes back to what cannot read the data": check.UPGRADES,
    "goes down before the data is written for it": ("downgrade", "wait", "leader", "heal"),
}
"""What befalls the world of a bug that shows rarely when everything does."""

BUGS: dict[str, tuple[Callable[[], Any], Any]] = {
    "founds again on a wiped disk": (contextlib.nullcontext, _forgetful),
    "founds for itself alone": (contextlib.nullcontext, _selfish),
    "recovers from the worst disk": (contextlib.nullcontext, _modest),
    "recovers although the majority is only silent": (
        _impatient,
        planner.plan,
    ),
    "runs data of an older generation": (
        lambda: _without(local_member.replace, _keep_old),
        planner.plan,
    ),
    "stops a corrupt voter before removing it": (
        lambda: _without(local_member.mend, _stop_first),
        planner.plan,
    ),
    "adds without listing first": (lambda: _without(join.join, _add_blindly), planner.plan),
    "drops what it replaced before the new is healthy": (
        lambda: _without(restore.finish, _finish_early),
        planner.plan,
    ),
    "commits before everybody is ready": (
        lambda: _without(restore.commit, _commit_early),
        planner.plan,
    ),
    "lets clients in before it is confirmed": (
        lambda: _without(restore.open_, _open_early),
        planner.plan,
    ),
    "never lets clients in": (lambda: _without(restore.open_), planner.plan),
    "restarts without its turn": (
        lambda: _unseen(_patch(queries, "has_turn", _always)),
        planner.plan,
    ),
    "leaves while another restarts": (
        lambda: _unseen(_both("turn_of_another", "somebody_leaves")),
        planner.plan,
    ),
    "forgets the guard on quorum": (
        lambda: _patch(queries, "may_restart", _always),
        planner.plan,
    ),
    "lets the old cluster serve beside the new": (
        lambda: _patch(quorum_loss, "may_serve_beside", _no),
        planner.plan,
    ),
    "goes back to a restore that never served": (_unserved, planner.plan),
    "goes back to what nobody has": (
        lambda: _patch(restore, "replaced", _replaced_once),
        planner.plan,
    ),
    "leads with records of before": (
        lambda: _patch(simulator, "World", _LateLeader),
        planner.plan,
    ),
    "writes late what it planned": (
        lambda: _patch(simulator, "World", _LateWriter),
        planner.plan,
    ),
    "acts before its record is stored": (_eager, planner.plan),
    "leaves when its hook has waited long enough": (
        lambda: _patch(loop, "Ended", _goes),
        planner.plan,
    ),
    "restarts on an old look": (
        lambda: _patch(steps.Restart, "final", False),
        planner.plan,
    ),
    "lets a leaving unit take the quorum along": (
        lambda: _patch(planner, "_rules", lambda v: (_leave_anyway,) if v.dying else _RULES(v)),
        planner.plan,
    ),
    "asks Juju once and etcd often": (
        lambda: _patch(simulator, "World", _World),
        planner.plan,
    ),
    "lets a machine that stays behind serve": (
        lambda: _patch(simulator, "World", _Unfenced),
        planner.plan,
    ),
    "counts revisions from the snapshot only": (
        lambda: _patch(revision_bump, "begin", _from_snapshot),
        planner.plan,
    ),
    "forgets where stores before began": (
        lambda: _patch(revision_bump, "begin", _unrecorded),
        planner.plan,
    ),
    "forgets where a store began that was taken back": (
        lambda: _without(restore.roll_back, _undo_forgetfully),
        planner.plan,
    ),
    "calls lost what just joins": (
        lambda: _patch(quorum_loss, "all_lost", _lost_at_once),
        planner.plan,
    ),
    "removes the member of who has yet to tell": (
        lambda: _patch(queries, "untold", lambda _: ()),
        planner.plan,
    ),
    "takes silence for loss": (
        lambda: _patch(quorum_loss, "all_lost", _lost_by_silence),
        planner.plan,
    ),
    "trusts its own eyes alone": (
        lambda: _without(restore.confirm, _confirm_by_sight),
        planner.plan,
    ),
    "acts on a record that it read long ago": (
        lambda: _patch(loop, "RECORD", float("inf")),
        planner.plan,
    ),
    "counts those that left among the voters": (
        lambda: _patch(quorum_loss, "_may_have_left", _none),
        planner.plan,
    ),
    "takes what joined unheard for empty": (
        lambda: _patch(bootstrap, "_silent", _silent_holders),
        planner.plan,
    ),
    "starts the new release at a reboot": (
        lambda: _patch(simulator, "World", _Hasty),
        planner.plan,
    ),
    "switches the next one at once": (
        lambda: _patch(rollout, "_settled", preflight.all_well),
        planner.plan,
    ),
    "never takes a release back": (lambda: _without(rollout.go_back), planner.plan),
    "skips a minor version": (lambda: _patch(preflight, "_no_way", lambda _: ""), planner.plan),
    "goes down before the data is written for it": (_hurried_down, planner.plan),
    "goes back to what cannot read the data": (
        lambda: _patch(rollout, "_may_return", lambda view: bool(queries.me(view).before)),
        planner.plan,
    ),
    "founds with whatever is attached": (
        lambda: _patch(direct_switch, "is_left_out", _no),
        planner.plan,
    ),
    "restores with what each machine has": (
        lambda: _patch(direct_switch, "_begins_anew", _no),
        planner.plan,
    ),
    "never patches a member that fails": (lambda: _without(direct_switch.patch), planner.plan),
    "joins in a downgrade": (lambda: _patch(rollout, "admits_nobody", _no), planner.plan),
    "joins with whatever is attached": (
        lambda: _patch(release_transfer, "fits", _always),
        planner.plan,
    ),
    "never lends its release": (lambda: _without(release_transfer.lend), planner.plan),
    "leaves a downgrade enabled": (lambda: _without(rollout.cancel), planner.plan),
    "drops an authority whose certificates are shown": (
        lambda: _taken_for_done(Stage.SHOW),
        planner.plan,
    ),
    "shows certificates before all believe them": (
        lambda: _taken_for_done(Stage.TRUST),
        planner.plan,
    ),
    "rotates past a unit that has yet to tell": (
        lambda: _patch(rotation, "late", _told_alone),
        planner.plan,
    ),
    "never promotes": (lambda: _without(join.promote), planner.plan),
    "never removes the gone": (lambda: _without(leave.remove_gone), planner.plan),
    "never removes a stuck learner": (lambda: _without(join.remove_stuck), planner.plan),
    "never makes room for its own return": (lambda: _without(join.make_room), planner.plan),
    "never withdraws a proposal": (lambda: _without(restore.withdraw), planner.plan),
}


FIRST = {
    "asks Juju once and etcd often": 1700,
    "calls lost what just joins": 1200,
    "goes back to a restore that never served": 4400,
    "goes back to what cannot read the data": 500,
    "leads with records of before": 9500,
    "leaves while another restarts": 400,
    "lets a machine that stays behind serve": 400,
    "lets the old cluster serve beside the new": 300,
    "recovers from the worst disk": 5700,
    "removes the member of who has yet to tell": 2200,
    "restarts on an old look": 500,
    "rotates past a unit that has yet to tell": 500,
    "trusts its own eyes alone": 900,
    "writes late what it planned": 5300,
}
"""Where the histories begin of a bug that few of them expose."""

WRITTEN = {
    "never patches a member that fails",
    "founds with whatever is attached",
    "restores with what each machine has",
    "acts on a record that it read long ago",
    "counts those that left among the voters",
    "takes what joined unheard for empty",
}
"""Bugs that one random history in 100,000 exposes: a history that is written down does."""


def caught(name: str, limit: int, first: int | None = None) -> tuple[int, str]:
    """The first history that exposes the bug, and what it broke; (-1, "") when none does."""
    context, decide = BUGS[name]
    begin = FIRST.get(name, 0) if first is None else first
    with context():
        for seed in range(begin, begin + limit):
            why = check.play(seed, decide, FOCUS.get(name, ()))
            if why:
                return seed, why
    return -1, ""
