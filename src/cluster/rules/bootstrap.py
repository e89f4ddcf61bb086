"""Rules that create a cluster: empty, from a surviving disk, or from the newest backup."""

from __future__ import annotations

import math
from collections.abc import Sequence

from msgspec import structs

from cluster.analysis import queries, quorum_loss, revision_bump
from cluster.model import generation as generation_model
from cluster.model import steps
from cluster.model.generation import (
    Generation,
    InitialMember,
    RemoteBackup,
    SourceDetail,
    Survivor,
)
from cluster.model.mode import Stage
from cluster.model.steps import Steps
from cluster.model.unit_record import Unit
from cluster.model.view import View

RETRY_TIMER = "retry"
"""Key of the timer that delays the next automatic attempt after a failure."""
REFETCH_DELAY = 300.0
"""Seconds before the units download a backup again after one of them failed to restore it."""


def bootstrap(view: View) -> Steps | None:
    """Create the first cluster when all planned units are ready or the wait has timed out."""
    if view.proposal is not None or data_without_record(view):
        return None
    initial_members = queries.ready_initial_members(view)
    if not initial_members or _awaits_planned_units(view):
        return None
    if view.policy.recover_total_loss and view.newest_backup is not None:
        return _propose_backup(view, view.newest_backup)
    if view.bootstrap_blocker:
        return None
    return (steps.Commit(_empty_generation(view, initial_members)),)


def _awaits_planned_units(view: View) -> bool:
    """Return whether a planned unit is not ready yet, and the wait for it has not timed out."""
    ready = len(queries.ready_initial_members(view))
    missing = ready < max(view.planned, len(queries.alive_units(view)))
    return missing and view.elapsed("founding") <= view.policy.bootstrap_wait


def bootstrap_again(view: View) -> Steps | None:
    """Bootstrap again with the current units, if the first bootstrap can never reach quorum.

    The first cluster was never healthy, so no data is lost. The rule waits for units that have
    published nothing yet, because such a unit may have a disk of that cluster.
    """
    if not can_never_start(view) or queries.unreported_units(view):
        return None
    initial_members = queries.ready_initial_members(view)
    return (steps.Commit(_empty_generation(view, initial_members)),) if initial_members else None


def can_never_start(view: View) -> bool:
    """Return whether a new cluster has no data and too few initial members left for quorum."""
    generation = view.generation
    if (
        generation is None
        or view.proposal is not None
        or generation.source is not generation_model.Source.NEW
        or generation.confirmed
        or view.etcd.members is not None
        or any(queries.has_committed_data(view, u) for u in view.units)
    ):
        return False
    able = [
        u
        for u in queries.alive_units(view)
        if u.progress.last_started < generation.number and queries.is_initial_member(generation, u)
    ]
    return len(able) < queries.quorum(len(generation.initial_members))


def recover_from_survivor(view: View) -> Steps | None:
    """Propose a new cluster that starts from the data of one surviving unit.

    The operator can name the unit (`View.recover`). Otherwise the unit with the newest data is
    used, once a majority of units was removed and all remaining units have stopped and reported
    their data. If the backups are newer than that unit's data, they are restored instead.
    """
    if view.proposal is not None or view.etcd.members is not None:
        return None
    if view.recover is not None:
        chosen = view.unit(view.recover)
        if chosen is None or not chosen.alive or queries.token_of(view, chosen) is None:
            return None
        return _propose_survivor(view, chosen)
    if view.generation is None:
        return _from_attached_storage(view)
    if not quorum_loss.is_choosing_survivor(view) or pending_conditions(view):
        return None
    return _from_best(view)


def recover_from_backup(view: View) -> Steps | None:
    """Propose the newest stored data if all data is lost and `recover-total-loss` is on."""
    if not view.policy.recover_total_loss or view.newest_backup is None:
        return None
    return _propose_backup(view, view.newest_backup) if quorum_loss.all_data_lost(view) else None


def depends_on_backups(view: View) -> bool:
    """Return whether the plan needs `View.newest_backup` and `View.bootstrap_blocker`.

    Finding those values takes several requests to the remote, so they are left unset otherwise.
    """
    if not view.leader or not view.ready or view.proposal is not None:
        return False
    if view.mode.stage not in (Stage.NO_CLUSTER, Stage.OWN_CLUSTER):
        return False
    if view.disk.token is not None or any(unit.disk.token for unit in view.units):
        return False
    return view.generation is None or quorum_loss.all_data_lost(view)


def revision_to_beat(view: View) -> int | None:
    """Return the revision of the disk that an automatic recovery from quorum loss would use.

    The plan then needs `View.newest_backup` and `View.bootstrap_blocker`, but only for stored data
    beyond that revision. The result is None if no such recovery is due.
    """
    if not view.leader or view.recover is not None or quorum_loss.never_served(view):
        return None
    if not quorum_loss.is_choosing_survivor(view) or pending_conditions(view):
        return None
    best = best_survivor(view)
    facts = queries.facts_of(view, best) if best else None
    return facts.revision if facts else None


def newer_backup(view: View) -> SourceDetail | None:
    """Return the stored data that a recovery from quorum loss must use instead of a disk."""
    stored = view.newest_backup
    revision = revision_to_beat(view) if stored else None
    return stored if stored and revision is not None and stored.revision > revision else None


def loss_wait_left(view: View) -> float:
    """Return the seconds until an automatic recovery may start, or infinity if none is due."""
    generation = view.generation
    policy = view.policy
    automatic = policy.recover_quorum_loss or policy.recover_total_loss
    if generation is None or view.etcd.members is not None or not automatic:
        return math.inf
    left = policy.quorum_wait - view.elapsed(queries.no_quorum_timer_key(generation))
    return left if left >= 0 else math.inf


def data_without_record(view: View) -> bool:
    """Return whether a unit has data although this application has never created a cluster."""
    return view.generation is None and any(
        queries.token_of(view, u) is not None for u in view.units
    )


def pending_conditions(view: View) -> tuple[str, ...]:
    """Return what must happen before a recovery can choose the unit with the newest data.

    Each item is a phrase to follow "waiting for". The recovery waits for new units because they
    may bring a disk with data, and for leaving units because they may still serve the current
    cluster.
    """
    coming = [f"{u.name} to be installed" for u in queries.alive_units(view) if u.peer_url is None]
    leaving = [f"{u.name} to leave" for u in view.units if not u.alive and view.generation]
    unknown = [f"{u.name} to report its data" for u in _units_with_unknown_data(view)]
    return (*coming, *leaving, *unknown)


def best_survivor(view: View) -> Unit | None:
    """Return the unit with the newest data, or None until every unit with data has reported."""
    facts = {u: queries.facts_of(view, u) for u in _units_with_data(view)}
    known = {u: held for u, held in facts.items() if held is not None}
    return max(known, key=lambda u: known[u]) if known and len(known) == len(facts) else None


def _units_with_data(view: View) -> list[Unit]:
    """Return the live units that have the current cluster's data, or any data before bootstrap.

    Foreign data does not count. Its raft position says nothing about this cluster's.
    """
    return [
        u
        for u in queries.alive_units(view)
        if queries.token_of(view, u)
        and not queries.has_foreign_data(view, u)
        and (view.generation is None or queries.has_committed_data(view, u))
    ]


def _units_with_unknown_data(view: View) -> list[Unit]:
    """Return the live units for which the charm does not know how new their data is.

    Such a unit has data but has not reported its raft position with etcd stopped. Or it last
    reported having no data, but may have joined the cluster after that report.
    """
    token = view.generation.token if view.generation is not None else ""
    return [
        u
        for u in queries.alive_units(view)
        if (token and u.peer_url and quorum_loss.may_have_joined(view, u, token))
        or (u in _units_with_data(view) and queries.facts_of(view, u) is None)
    ]


def _from_attached_storage(view: View) -> Steps | None:
    """Recover from the storage of an earlier deployment, if all of it belongs to one cluster."""
    tokens = {queries.token_of(view, u) for u in view.units} - {None}
    if len(tokens) != 1 or _awaits_planned_units(view) or list_missing_volumes(view.units):
        return None
    return _from_best(view)


def list_missing_volumes(units: Sequence[Unit]) -> list[str]:
    """Return the voters of an earlier deployment whose volume is not attached to any unit.

    Such a volume may have newer data, above all if its member was the last to leave. The voters
    are those that the newest attached data lists. Older data may list members that have left.
    """
    known = [
        (unit.disk.facts, unit.disk.stored)
        for unit in units
        if unit.disk.facts and unit.disk.stored
    ]
    if not known:
        return []
    _, newest = max(known, key=lambda each: each[0])
    attached = {unit.disk.stored.own for unit in units if unit.disk.stored}
    return sorted(name or member for member, name in newest.names if member not in attached)


def _from_best(view: View) -> Steps | None:
    """Propose a recovery from the unit with the newest data.

    The charm never falls back to a unit with older data, or to a disk that lacks writes which the
    backups have. Only an operator may choose those.
    """
    chosen = best_survivor(view)
    if chosen is None or (
        chosen.progress.failure and view.elapsed(RETRY_TIMER) <= view.policy.quorum_wait
    ):
        return None
    if stored := newer_backup(view):
        return _propose_backup(view, stored, generation_model.NEWER_THAN_DISKS)
    return None if view.bootstrap_blocker else _propose_survivor(view, chosen)


def _propose_survivor(view: View, unit: Unit) -> Steps | None:
    if unit.peer_url is None:
        return None
    facts = queries.facts_of(view, unit)
    # `facts` is None if the unit's etcd is running again, so also take the last reported values.
    reported = view.disk.facts if unit.name == view.me else unit.disk.facts
    detail = Survivor(
        unit=unit.name,
        size=reported.size if reported is not None else 0,
        first_revision=revision_bump.first_revision_from_view(view),
        revision=facts.revision if facts is not None else 0,
        by_operator="yes" if view.recover is not None else "",
    )
    return (
        steps.Propose(
            Generation(
                number=queries.next_number(view),
                token=view.fresh_token,
                source=generation_model.Source.SURVIVOR,
                initial_members=(InitialMember(unit.name, unit.peer_url),),
                detail=detail,
            )
        ),
    )


def _empty_generation(view: View, initial_members: tuple[InitialMember, ...]) -> Generation:
    return Generation(
        queries.next_number(view), view.fresh_token, generation_model.Source.NEW, initial_members
    )


def _propose_backup(view: View, detail: SourceDetail, automatic: str = "yes") -> Steps | None:
    """Propose an automatic restore of a backup. See `RemoteBackup` for `automatic`.

    If a unit has reported a failure, wait for `REFETCH_DELAY` before proposing the restore again.
    A cause such as a full disk can last for days, and each attempt downloads the backup.
    """
    if any(u.progress.failure for u in view.units) and view.elapsed(RETRY_TIMER) <= REFETCH_DELAY:
        return None
    initial_members = queries.ready_initial_members(view)
    if not initial_members:
        return None
    proposal = Generation(
        queries.next_number(view),
        view.fresh_token,
        generation_model.Source.BACKUP,
        initial_members,
        detail,
    )
    # This is the highest revision in any backup on the remote.
    known = revision_bump.highest_known(proposal)
    detail = structs.replace(
        detail, first_revision=revision_bump.first_revision_from_view(view, backups=known)
    )
    if isinstance(detail, RemoteBackup):
        detail = structs.replace(detail, automatic=automatic)
    return (steps.Propose(structs.replace(proposal, detail=detail)),)
