"""Questions about the cluster's state (a `View`) that several planner rules share."""

from __future__ import annotations

import functools
from collections.abc import Iterable

from msgspec import structs

from cluster.analysis import absence
from cluster.analysis.absence import Absence
from cluster.model import generation as generation_model
from cluster.model import steps
from cluster.model.generation import Generation, InitialMember, TakeoverPhase
from cluster.model.mode import Stage
from cluster.model.unit_record import DiskFacts, Unit
from cluster.model.view import Disk, KnownVoters, Member, Service, View

DISK_READ_RATE = generation_model.DISK_READ_RATE

TRANSFER_RATE = 1e6
"""Bytes per second at which a database reaches a new member over a slow network."""

quorum = absence.quorum
counts_for_quorum = absence.counts_for_quorum


@functools.lru_cache(maxsize=1024)
def unit_number(unit: str) -> int:
    """Return the number in a unit name: 3 for `etcd/3`."""
    return int(unit.rpartition("/")[2])


def own_unit(view: View) -> Unit:
    """Return this unit's record."""
    return view.unit(view.me) or Unit(view.me)


def alive_units(view: View) -> tuple[Unit, ...]:
    """Return the units that Juju is not removing, sorted by unit number."""
    return tuple(sorted([u for u in view.units if u.alive], key=lambda u: unit_number(u.name)))


def unreported_units(view: View) -> tuple[Unit, ...]:
    """Return the other live units that have published nothing yet.

    Such a unit may hold cluster data, because it may have been given a removed unit's storage.
    """
    return tuple(
        u
        for u in alive_units(view)
        if u.name != view.me
        and u.peer_url is None
        and u.disk.token is None
        and not u.cluster.known_token
    )


def token_of(view: View, unit: Unit) -> str | None:
    """Return the cluster token of the unit's data, or None if the unit has no data.

    The token identifies the generation that the data belongs to. For this unit it is read from the
    disk, and for other units from their databags.
    """
    return view.disk.token if unit.name == view.me else unit.disk.token


def has_committed_data(view: View, unit: Unit) -> bool:
    """Return whether the unit has data of the current cluster (the committed generation)."""
    return view.generation is not None and token_of(view, unit) == view.generation.token


def has_foreign_data(view: View, unit: Unit) -> bool:
    """Return whether an operator has replaced the unit's data; see `Disk.foreign`."""
    return view.disk.foreign if unit.name == view.me else unit.disk.foreign


def has_own_data(view: View) -> bool:
    """Return whether this unit has data of the current cluster (the committed generation)."""
    return view.generation is not None and view.disk.token == view.generation.token


def is_member_of(member: Member, unit: Unit) -> bool:
    """Return whether the member belongs to the unit, by member ID, name or peer URL.

    A unit that was given another unit's storage runs the member on that storage, and this member
    keeps the other unit's name.
    """
    if unit.member_id == member.id:
        return True
    if member.name:
        return member.name == generation_model.member_name(unit.name)
    return unit.peer_url is not None and unit.peer_url in member.peer_urls


def member_of(view: View, unit: Unit) -> Member | None:
    """Return the unit's member, or None if it has none or no quorum responds."""
    for member in view.etcd.members or ():
        if is_member_of(member, unit):
            return member
    return None


def own_member(view: View) -> Member | None:
    """Return this unit's member, or None if it has none or no quorum responds.

    It is matched by the running etcd's ID, the member name stored with the data, or the unit name.
    """
    members = view.etcd.members
    if members is None:
        return None
    data = view.disk.member if view.disk.token is not None else ""
    if data and view.unit(generation_model.unit_name(data)) is not None:
        data = ""
    for member in members:
        if member.id == view.etcd.local_id or (data and member.name == data):
            return member
    own = own_unit(view)
    named = own if own.member_id is None else structs.replace(own, member_id=None)
    return member_of(view, named)


def unit_of(view: View, member: Member) -> Unit | None:
    """Return the member's unit, or None if Juju has no such unit."""
    for unit in view.units:
        if is_member_of(member, unit):
            return unit
    return storage_heir(view, member)


def storage_heir(view: View, member: Member) -> Unit | None:
    """Return the unit that received the member's data with another unit's storage, if any."""
    name = generation_model.unit_name(member.name)
    return next((u for u in view.units if data_owner(view, u) == name != u.name), None)


def is_gone(view: View, member: Member) -> bool:
    """Return whether the member's unit is gone, and no new unit has taken over its storage.

    Return False while a new unit has published nothing, because it may have that storage.
    """
    return unit_of(view, member) is None and not unreported_units(view)


def is_named_after_unit(view: View, member: Member) -> bool:
    """Return whether the member is named after a unit of this application, not added by hand."""
    return _is_named_after(member, view.application)


def _is_named_after(member: Member, application: str) -> bool:
    head, _, tail = generation_model.unit_name(member.name).rpartition("/")
    return head == application and tail.isdigit()


def takeover_phase(view: View) -> TakeoverPhase | None:
    """Return the phase of the takeover, or None if none has started or it is finished."""
    record = view.generation
    return record.takeover.phase if record and record.takeover else None


def is_old_member(member: Member, application: str, units: Iterable[Unit]) -> bool:
    """Return whether a member of a cluster that is being taken over is not the application's.

    A learner that has never started counts as the application's, although its unit may be gone.
    The old cluster had no learner when the takeover began.
    """
    ours = _is_named_after(member, application) or (member.learner and not member.name)
    return not ours and not any(is_member_of(member, unit) for unit in units)


def old_members(view: View) -> tuple[Member, ...]:
    """Return the members that a takeover replaces."""
    members = view.etcd.members or () if view.mode.stage is Stage.TAKEOVER else ()
    return tuple(m for m in members if is_old_member(m, view.application, view.units))


def has_started(member: Member) -> bool:
    """Return whether the member has ever run. etcd registers client URLs at the first start."""
    return bool(member.client_urls)


def voters(view: View) -> tuple[Member, ...]:
    """Return the voting members."""
    return tuple(m for m in view.etcd.members or () if not m.learner)


def is_caught_up(view: View, member: Member) -> bool:
    """Return whether the member counts towards quorum and its raft log is current."""
    return absence.is_caught_up(view.etcd.members or (member,), member)


def is_healthy(view: View, name: str) -> bool:
    """Return whether the named unit has a healthy member, whatever its databag says."""
    unit = view.unit(name)
    member = member_of(view, unit) if unit is not None else None
    return member is not None and member.healthy


def learner(view: View) -> Member | None:
    """Return the learner or unstarted member, if any. etcd allows one learner at a time."""
    for member in view.etcd.members or ():
        if member.learner or not member.name:
            return member
    return None


def largest_database(view: View) -> int:
    """Return the largest database size among the responding members, in bytes."""
    return max((m.size for m in view.etcd.members or ()), default=0)


def may_restart(view: View, member: Member) -> bool:
    """Return whether the member may restart. A cluster that is being taken over never pauses."""
    kind = Absence.STOP if view.mode.stage is Stage.TAKEOVER else Absence.RESTART
    return absence.may_be_away(view.etcd.members or (), member, kind)


def may_remove(view: View, member: Member) -> bool:
    """Return whether the member may be removed from the cluster."""
    return absence.may_be_away(view.etcd.members or (), member, Absence.REMOVAL)


def is_data_needed(view: View) -> bool:
    """Return whether this unit's data may be needed to regain quorum.

    The data may be needed if it belongs to the current cluster. It may also be needed if a restore
    or recovery has replaced it but is not confirmed yet, because a rollback would use it again.
    """
    generation = view.generation
    if generation is None or view.disk.token is None or view.disk.broken:
        return False
    wanted = {generation.token}
    if not generation.confirmed:
        wanted.add(generation.detail.previous_token)
    return view.disk.token in wanted


def keeps_quorum(view: View, planned: tuple[steps.Step, ...]) -> bool:
    """Return whether the running cluster still has quorum after the planned steps.

    Every plan must pass this check. Stopping the local etcd is always allowed in two cases: a
    restore or recovery has replaced this unit's data, or Juju is removing all units.
    """
    if view.etcd.members is None:
        return True
    own = own_member(view)
    all_leaving = view.dying and not alive_units(view) and not old_members(view)
    outdated = not has_own_data(view)
    removed = {s.member_id for s in planned if isinstance(s, steps.RemoveMember)}
    for member in view.etcd.members:
        if member.id in removed and not may_remove(view, member):
            return False
    if all_leaving or outdated or own is None or own.id in removed or not counts_for_quorum(own):
        return True
    if any(isinstance(s, steps.Stop) for s in planned):
        return absence.may_be_away(view.etcd.members, own, Absence.STOP)
    restarts = any(isinstance(s, steps.Restart | steps.Reboot) for s in planned)
    return not restarts or may_restart(view, own)


def voters_to_publish(
    published: KnownVoters, seen: KnownVoters, unit: str, *, needed: bool
) -> KnownVoters:
    """Return the voter list that a unit should publish.

    Every change to the published list triggers a hook on all other units, so the list changes as
    rarely as possible: only when a voter has left, when this unit has become a voter, or when
    the other units need it. It is safe for a list to lack a voter that joined later, because that
    voter publishes its own list.

    The list is `needed` by other units when quorum is lost or a restore is proposed. An outdated
    list is safe but delays a restore: it can suggest that a single old member still has quorum
    (see `quorum_loss.old_cluster_may_serve`).
    """
    if not seen.voters or (seen.voters, seen.token) == (published.voters, published.token):
        return published
    only_grew = published.token == seen.token and set(published.voters) <= set(seen.voters)
    promoted = unit in seen.voters and unit not in published.voters
    return published if published.voters and only_grew and not (needed or promoted) else seen


def is_preparing_restore(view: View) -> bool:
    """Return whether a restore is being prepared.

    No voter may be added while a restore is being prepared. The charm uses the voter lists that
    units have published to decide whether the old cluster could keep serving after the new one
    starts, and a new voter would be missing from those lists.
    """
    proposal = view.proposal
    return proposal is not None and proposal.source is generation_model.Source.BACKUP


def data_owner(view: View, unit: Unit) -> str:
    """Return the name of the unit whose member data this unit has.

    That is the unit's own name, unless it was given another unit's storage.
    """
    data = view.disk.member if unit.name == view.me else unit.disk.member
    return (
        generation_model.unit_name(data) if data and has_committed_data(view, unit) else unit.name
    )


def voter_lists(view: View, token: str) -> tuple[tuple[str, ...], ...]:
    """Return each distinct published voter list of the cluster `token`.

    If `token` is that of the current cluster (the committed generation) and no unit has published
    a list for it, return the cluster's initial members as the only list.
    """
    generation = view.generation
    published = {
        u.cluster.voters for u in view.units if u.cluster.voters and u.cluster.voters_of == token
    }
    if published or generation is None or generation.token != token:
        return tuple(sorted(published))
    return (tuple(f.unit for f in generation.initial_members),)


def no_quorum_timer_key(generation: Generation) -> str:
    """Return the key of the timer that measures how long the cluster has had no quorum."""
    return f"silent:{generation.number}"


def quorum_timed_out(view: View) -> bool:
    """Return whether quorum has been missing for longer than an election or a restart takes."""
    if view.generation is None or view.etcd.members is not None:
        return False
    return view.elapsed(no_quorum_timer_key(view.generation)) > view.policy.quorum_wait


def others_saw_quorum(view: View) -> bool:
    """Return whether another running unit has seen the current cluster reach quorum."""
    generation = view.generation
    return generation is not None and any(
        u.etcd.started and u.cluster.voters_of == generation.token
        for u in view.units
        if u.name != view.me
    )


def facts_of(view: View, unit: Unit) -> DiskFacts | None:
    """Return the raft position and revision of the unit's data.

    Return None unless these values were read while the unit's etcd was stopped, because a running
    etcd can still change them.
    """
    if unit.name == view.me:
        running = view.etcd.service is Service.RUNNING
        return None if running or view.disk.broken else view.disk.facts
    return None if unit.etcd.started else unit.disk.facts


def next_number(view: View) -> int:
    """Return the number for the next bootstrap, restore, recovery or rollback (a generation)."""
    return (view.generation.number if view.generation else 0) + 1


def ready_initial_members(view: View) -> tuple[InitialMember, ...]:
    """Return an initial member for each live unit that has published its peer URL."""
    return tuple(
        InitialMember(u.name, u.peer_url) for u in alive_units(view) if u.peer_url is not None
    )


def is_initial_member(generation: Generation, unit: Unit) -> bool:
    """Return whether the unit, at its current peer URL, is an initial member of `generation`."""
    initial_member = generation.initial_member(unit.name)
    return initial_member is not None and initial_member.peer_url == unit.peer_url


def may_have_data(view: View, unit: Unit) -> bool:
    """Return whether the unit has, or may have, the data of the current cluster.

    Another unit may have the data if it has not reported since the leader committed this cluster.
    A unit that could still start the cluster (see `may_start`) also counts.
    """
    generation = view.generation
    if generation is None:
        return False
    if unit.name == view.me:
        return view.disk.token == generation.token or may_start(view, unit)
    outdated = unit.cluster.known_token != generation.token
    return outdated or unit.disk.token == generation.token or may_start(view, unit)


def may_start(view: View, unit: Unit) -> bool:
    """Return whether the unit could start the current cluster before other units learn of it.

    The current cluster is the committed generation. There are three cases. An initial member of an
    empty cluster needs no data to start. An initial member of a restore downloads the backup again
    if it has lost the data. After a rollback, any unit that kept the old data starts etcd on that
    data again.
    """
    generation = view.generation
    if generation is None or unit.progress.last_started >= generation.number:
        return False
    own = unit.name == view.me
    # Another unit may have several prepared data directories, but it publishes the token of only
    # one. So if it publishes any token, assume that it also has this generation's data.
    ready = is_ready_for(view.disk, generation) if own else unit.disk.prepared is not None
    if generation.source is generation_model.Source.PREVIOUS:
        return ready
    fetches = generation.source is generation_model.Source.BACKUP and not generation.confirmed
    fetches = fetches and not unit.progress.failure_of(generation.token)
    new = generation.source is generation_model.Source.NEW
    return is_initial_member(generation, unit) and (ready or new or fetches)


def is_ready_for(disk: Disk, record: Generation) -> bool:
    """Return whether the disk has the data from which the cluster in `record` starts.

    For a rollback, that is the old data in `kept/`. In every other case, the data must be in
    `prepared/`.
    """
    back = record.source is generation_model.Source.PREVIOUS
    return record.token in (disk.retained if back else disk.prepared)


def has_moved(member: Member, unit: Unit) -> bool:
    """Return whether the unit's peer URL differs from the one registered in etcd."""
    return unit.peer_url is not None and unit.peer_url not in member.peer_urls


def needs_config_restart(view: View, unit: Unit) -> bool:
    """Return whether the unit's voter must restart for a new address or configuration."""
    member = member_of(view, unit)
    if member is None or member.learner:
        return False
    return (unit.etcd.stale or has_moved(member, unit)) and has_committed_data(view, unit)


def is_raft_leader(view: View, unit: Unit) -> bool:
    """Return whether the unit's member is the raft leader."""
    member = member_of(view, unit)
    return member is not None and member.id == view.etcd.leader


def raft_leader_last(view: View, units: Iterable[Unit]) -> list[Unit]:
    """Return the units in an order of restarts that changes the raft leader only once."""
    return sorted(units, key=lambda unit: is_raft_leader(view, unit))


def holds_lock(view: View) -> bool:
    """Return whether this unit holds the restart lock and has not used it yet."""
    return view.restart_lock.is_held_by(own_unit(view))


def another_may_be_restarting(view: View) -> bool:
    """Return whether another unit may be restarting now, so that no voter may be removed.

    A leaving unit checks the restart lock, and the lock holder checks for leaving units. Whichever
    unit checks second sees the other, so a removal and a restart never overlap. If the lock holder
    sees a leaving unit, it releases the lock. The leader also revokes an unused lock after a
    timeout. A lock holder whose member is already down is ignored, because the quorum checks
    already count that member as down.
    """
    holder = lock_holder(view)
    member = member_of(view, holder) if holder and holder.name != view.me else None
    return member is not None and member.healthy and may_restart(view, member)


def lock_holder(view: View) -> Unit | None:
    """Return the live unit that holds the restart lock and has not released it yet, if any."""
    return next((u for u in view.units if u.alive and view.restart_lock.is_held_by(u)), None)


def lock_timer_key(view: View) -> str:
    """Return the key of the timer that runs while the restart lock is held."""
    return f"turn:{view.restart_lock.number}"


def waits_for_lock_holder(view: View) -> bool:
    """Return whether a membership change should wait because another unit may be restarting.

    The changes in question are promoting a learner and removing a voter whose data is broken.
    Neither can cost quorum during a restart, so it is safe to stop waiting after
    `Policy.quorum_wait`.

    Without that limit, the wait could last forever. During an upgrade, the unit that holds the
    restart lock itself waits until all members are healthy. And a unit that runs no hooks never
    releases the lock.
    """
    return (
        another_may_be_restarting(view)
        and view.elapsed(lock_timer_key(view)) <= view.policy.quorum_wait
    )


def any_unit_leaving(view: View) -> bool:
    """Return whether a unit is being removed, and so may remove its voter at any time."""
    return any(not u.alive for u in view.units)


def reported_failure(view: View) -> bool:
    """Return whether this unit has reported a failure to start a new, unconfirmed cluster."""
    generation = view.generation
    if generation is None or generation.confirmed:
        return False
    return own_unit(view).progress.failure_of(generation.token) is not None


def is_first_start(view: View) -> bool:
    """Return whether starting this unit's etcd belongs to a bootstrap, a restore or a join."""
    unconfirmed = view.generation is not None and not view.generation.confirmed
    member = own_member(view)
    joining = member is not None and (member.learner or not has_started(member))
    return unconfirmed or view.disk.blocks_clients or joining
