"""The rules of a takeover. `cluster.model.generation` lists its phases.

The old cluster is someone's production. So while old members exist, the planner uses a short list
of rules (`cluster.plan`), none of which repairs, restores or upgrades anything. An old member is
removed only after the operator has asked to finish.

Each unit publishes `ClusterReport.takeover`, which names the phase that it has seen, and any
reason why it cannot join. A phase that depends on all units ends only when all have reported it.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import structs

from cluster.analysis import queries, wording
from cluster.model import steps, versions
from cluster.model.generation import Generation, Source, Takeover, TakeoverPhase
from cluster.model.steps import Steps
from cluster.model.unit_record import ClusterReport
from cluster.model.view import Member, Releases, Service, View
from cluster.rules import join, local_member, rolling_restart
from cluster.upgrade import release_transfer

REMOVAL_GAP = 5.0
"""Seconds between the removals of two old members, in which clients can change endpoints."""
_WAIT = steps.ScheduleReconcile(1.0)


def report_key(record: Generation | None) -> str:
    """Return the text with which a unit reports that it has seen this state of the takeover."""
    if record is None or record.takeover is None:
        return "0"
    return f"{record.number}.{record.takeover.phase.value}"


def has_reported(record: Generation | None, cluster: ClusterReport) -> bool:
    """Return whether the unit has run a hook in the current phase."""
    return cluster.takeover is not None and cluster.takeover.of == report_key(record)


def join_problem(view: View) -> str:
    """Return the precondition that keeps this unit from joining, or ""."""
    report = queries.own_unit(view).cluster.takeover
    return report.reason if report else ""


def timer_keys(view: View) -> list[str]:
    """Return the key of a timer if this unit may wait for long. Polls slow down as it runs."""
    phase = queries.takeover_phase(view)
    waits = join_problem(view) or phase in (TakeoverPhase.SWITCHING, TakeoverPhase.CANCELLING)
    return [f"takeover:{report_key(view.generation)}"] if waits else []


def with_phase(record: Generation, phase: TakeoverPhase | None) -> Generation:
    """Return the generation with its takeover in another phase, or without it for None."""
    takeover = record.takeover
    changed = structs.replace(takeover, phase=phase) if takeover and phase else None
    return structs.replace(record, takeover=changed)


def awaited_units(view: View) -> list[str]:
    """Return the units that must still act before `SWITCHING` or `CANCELLING` can end."""
    cancelling = queries.takeover_phase(view) is TakeoverPhase.CANCELLING
    return [
        unit.name
        for unit in view.units
        if not has_reported(view.generation, unit.cluster)
        or (cancelling and unit.disk.token is not None)
    ]


def advance(view: View) -> Steps | None:
    """Leader: move on to the next phase when the current one is complete.

    The old members may also leave by themselves, as those of the classic charm do. The takeover
    then finishes without a request, because there is no cluster to go back to.
    """
    record = view.generation
    phase = queries.takeover_phase(view)
    members = view.etcd.members
    if record is None or phase is None:
        return None
    if phase is TakeoverPhase.SWITCHING:
        idle = view.proposal is None and not awaited_units(view)
        return (steps.Commit(with_phase(record, None)),) if idle else None
    if members is None:
        return None
    old = queries.old_members(view)
    if not old:
        return (steps.Commit(with_phase(record, TakeoverPhase.SWITCHING)),)
    if phase is TakeoverPhase.CANCELLING and len(old) == len(members) and not awaited_units(view):
        return (steps.Commit(with_phase(record, TakeoverPhase.CANCELLED)),)
    return None


def with_old_members(takeover: Takeover, old: Sequence[Member]) -> Takeover:
    """Return the takeover with the endpoints of these members, and an index that they reached."""
    endpoints = tuple(member.client_urls[0] for member in old if member.client_urls)
    index = min((member.raft_index for member in old if member.healthy), default=0)
    return structs.replace(takeover, endpoints=endpoints, index=max(takeover.index, index))


def update_endpoints(view: View) -> Steps | None:
    """Leader: record a change of the old members, so that no unit contacts a removed one."""
    record = view.generation
    old = queries.old_members(view)
    if record is None or record.takeover is None or not old or view.dying:
        return None
    before = record.takeover
    after = with_old_members(record.takeover, old)
    first_index = after.index > before.index == 0
    if set(after.endpoints) == set(before.endpoints) and not first_index:
        return None
    return (steps.Commit(structs.replace(record, takeover=after)),)


# Joining


def matching_release(releases: Releases, version: str) -> str:
    """Return the release on this machine that has the minor version `version`, or ""."""
    found = (releases.active, releases.offered, *reversed(releases.bundled))
    return next((r for r in found if r and versions.minor_of(r) == versions.minor_of(version)), "")


def join_old_cluster(view: View) -> Steps | None:
    """Join as a learner, if this unit meets the preconditions and has the right release."""
    record = view.generation
    if record is None or record.takeover is None:
        return None
    if record.takeover.phase is TakeoverPhase.REMOVING and units_form_quorum(view):
        return None  # It joins when the old members are gone, unless their removal needs it.
    if view.disk.token is not None or not view.ready or view.etcd.members is None:
        return None
    if not has_reported(record, queries.own_unit(view).cluster) or join_problem(view):
        return None
    if fetch := join.obtain_release(view):
        return fetch
    release = matching_release(view.releases, record.takeover.version)
    if release == view.releases.active:
        return join.join(view)
    return (
        (steps.Switch(release),)
        if release and not release_transfer.members_release(view)
        else None
    )


def set_aside_removed(view: View) -> Steps | None:
    """Move this unit's data aside once its member has been removed."""
    if view.etcd.members is None or view.disk.token is None or queries.own_member(view):
        return None
    return (steps.Stop(), steps.SetAside("its member was removed from the cluster"))


def retry_start(view: View) -> Steps | None:
    """Start a failed etcd again, unless its data differs: that start would raise an alarm."""
    return None if view.disk.differs else local_member.retry_start(view)


def remove_stuck_learner(view: View) -> Steps | None:
    """Leader: remove a unit's learner that makes no progress. Leave any other learner alone."""
    member = queries.learner(view)
    return None if member in queries.old_members(view) else join.remove_stuck_learner(view)


def grant_lock(view: View) -> Steps | None:
    """Leader: let a unit restart, but not while members are being removed."""
    joining = queries.takeover_phase(view) is TakeoverPhase.JOINING
    return rolling_restart.grant_lock(view) if joining else None


# Finishing


def _unit_voters(view: View) -> list[Member]:
    old = queries.old_members(view)
    return [member for member in queries.voters(view) if member not in old]


def units_form_quorum(view: View) -> bool:
    """Return whether the units' members would have quorum without any old member."""
    ours = _unit_voters(view)
    return sum(queries.is_caught_up(view, m) for m in ours) >= queries.quorum(len(ours))


def remove_old_member(view: View) -> Steps | None:
    """Leader: remove one old member. Those that are down go first, and the raft leader last."""
    old = queries.old_members(view)
    if queries.takeover_phase(view) is not TakeoverPhase.REMOVING or not old:
        return None
    if not units_form_quorum(view) or queries.any_unit_leaving(view):
        return None
    if queries.lock_holder(view) and (
        view.elapsed(queries.lock_timer_key(view)) <= view.policy.quorum_wait
    ):
        return None
    member = min(old, key=lambda m: (m.id == view.etcd.leader, queries.counts_for_quorum(m)))
    if member.id == view.etcd.leader:
        return _hand_over(view, _unit_voters(view))
    return (steps.RemoveMember(member.id), steps.ScheduleReconcile(REMOVAL_GAP, REMOVAL_GAP))


def _hand_over(view: View, candidates: list[Member]) -> Steps:
    able = [member for member in candidates if queries.is_caught_up(view, member)]
    return (steps.MoveLeader(max(able, key=lambda m: (m.raft_index, -m.id)).id),) if able else ()


# Leaving


def old_members_form_quorum(view: View) -> bool:
    """Return whether the old members would have quorum without any unit's member."""
    old = [member for member in queries.old_members(view) if not member.learner]
    return sum(queries.is_caught_up(view, m) for m in old) >= queries.quorum(len(old))


def all_withdraw(view: View) -> bool:
    """Return whether all units are leaving the old cluster."""
    return queries.takeover_phase(view) is TakeoverPhase.CANCELLING or not queries.alive_units(
        view
    )


def may_have_member(view: View) -> bool:
    """Return whether the cluster may list a member of this unit, even if its data is lost."""
    own = queries.own_unit(view)
    record = view.generation
    joined = record is not None and own.progress.last_started >= record.number
    return joined or own.progress.joins > 0 or queries.has_own_data(view)


def withdraw(view: View) -> Steps | None:
    """Take this unit's member out of the old cluster, when its unit leaves or all units do.

    Until then etcd keeps running, because the old members count it towards their quorum.

    When all units withdraw, they do not take turns. Any order is safe once two things hold: the
    old members have quorum among themselves, and every remaining member of ours is healthy. If the
    old members have left, the units wait for the leader to end the takeover.
    """
    stop: Steps = (steps.Stop(last=True),) if view.etcd.service is Service.RUNNING else ()
    wait = (_WAIT,) if view.dying else None
    if view.etcd.members is None:
        if not may_have_member(view):
            return stop
        return local_member.start(view) or retry_start(view) or wait
    old = queries.old_members(view)
    own = queries.own_member(view)
    for member in view.etcd.members:
        unit = queries.unit_of(view, member)
        leaves = all_withdraw(view) or member == own or unit is None or not unit.alive
        expendable = not queries.counts_for_quorum(member) or queries.is_gone(view, member)
        if leaves and expendable and member not in old:
            return (steps.RemoveMember(member.id),) if queries.may_remove(view, member) else wait
    if own is None:
        return stop if view.dying else set_aside_removed(view) or stop
    if all_withdraw(view) and not old_members_form_quorum(view):
        return wait
    if queries.waits_for_lock_holder(view) or not queries.may_remove(view, own):
        return wait
    transfer = _hand_over(view, list(old)) if view.etcd.leader == own.id else ()
    return (*(transfer or local_member.transfer_leadership(view, own)), steps.RemoveMember(own.id))


# The operator's requests. Each `*_obstacle` function returns why one cannot be granted now, or "".

_NO_TAKEOVER = "No takeover is in progress. Check the application's name"
_NO_QUORUM = "The cluster has no quorum. See `juju status`"


def start_obstacle(view: View) -> str:
    """Return why this application cannot take over any cluster now, or ""."""
    if any(queries.token_of(view, unit) for unit in view.units):
        return (
            "This application already has a cluster, or data of one. Deploy a new application "
            "with the option take-over"
        )
    if not view.policy.take_over:
        return (
            "The option take-over is empty. Run "
            f"`juju config {view.application} take-over=URL` with a client URL of the old cluster"
        )
    return ""


def unit_problems(view: View) -> dict[str, str]:
    """Map each unit that is not ready to join to the reason."""
    found: dict[str, str] = {}
    for unit in view.units:
        if not unit.alive:
            found[unit.name] = "It is being removed. Wait until it is gone"
        elif unit.cluster.takeover is None or not has_reported(view.generation, unit.cluster):
            found[unit.name] = "It has not checked the old cluster yet. See `juju status`"
        elif unit.cluster.takeover.reason:
            found[unit.name] = unit.cluster.takeover.reason
    return found


def started(view: View, takeover: Takeover) -> Generation:
    """Return the generation of a new takeover.

    It has no initial members, so every unit joins as a learner. It is confirmed from the start,
    because the cluster already serves clients and cannot be rolled back.
    """
    number = queries.next_number(view)
    return Generation(
        number, view.fresh_token, Source.TAKEOVER, (), confirmed=True, takeover=takeover
    )


def finish_obstacle(view: View) -> str:
    """Return why the old members cannot be removed now, or ""."""
    phase = queries.takeover_phase(view)
    if phase in (TakeoverPhase.REMOVING, TakeoverPhase.SWITCHING):
        return "The takeover is already being finished. See `juju status`"
    if phase is TakeoverPhase.CANCELLING:
        return "The takeover is being cancelled"
    if phase is not TakeoverPhase.JOINING:
        return _NO_TAKEOVER
    if view.etcd.members is None:
        return _NO_QUORUM
    late = [
        unit.name
        for unit in view.units
        if not unit.alive
        or (member := queries.member_of(view, unit)) is None
        or not queries.is_caught_up(view, member)
    ]
    if late:
        return (
            f"Every unit must run a healthy voter, but {wording.join_names(late)} "
            f"{'does' if len(late) == 1 else 'do'} not. See `juju status`"
        )
    return ""


def tolerance_warning(application: str, old_voters: int, units: int) -> str:
    """Return a warning if the units tolerate fewer failures than the old members did, or ""."""
    before, after = (max(count - queries.quorum(count), 0) for count in (old_voters, units))
    if after >= before:
        return ""
    return (
        f"Fault tolerance drops: the {old_voters} old members can lose {before}, but this "
        f"application alone can lose {after or 'no member'}. To keep it, run "
        f"`juju add-unit {application} -n {2 * before + 1 - units}`"
    )


def cancel_obstacle(view: View) -> str:
    """Return why the takeover cannot be cancelled, or "". A cancellation needs no quorum."""
    phase = queries.takeover_phase(view)
    if phase in (TakeoverPhase.REMOVING, TakeoverPhase.SWITCHING):
        return "The takeover cannot be cancelled once old members are being removed"
    if phase is TakeoverPhase.CANCELLING:
        return "The takeover is already being cancelled. See `juju status`"
    return "" if phase is TakeoverPhase.JOINING else _NO_TAKEOVER
