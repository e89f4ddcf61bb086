"""Decides whether quorum or data is lost, and whether an old cluster could still be serving."""

from __future__ import annotations

from cluster.analysis import queries
from cluster.model import generation as generation_model
from cluster.model.generation import InitialMember
from cluster.model.mode import Stage
from cluster.model.unit_record import Unit
from cluster.model.view import View


def old_cluster_may_serve(
    view: View, token: str, initial_members: tuple[InitialMember, ...]
) -> bool:
    """Return whether the old cluster could keep a quorum while a new cluster starts.

    `token` identifies the old cluster, and `initial_members` start the new cluster. Each
    of them stops its old member before it starts etcd on the new data. If enough of them were
    voters of the old cluster, the two clusters cannot both have quorum. Otherwise, other units
    must stop their old members first.
    """
    others = [
        u
        for u in view.units
        if u.name != view.me and (u.disk.token == token or _may_have_started(view, u, token))
    ]
    on_old_data = {u.name for u in others} | {
        generation_model.unit_name(u.disk.member) for u in others if u.disk.member
    }
    unknown = len(queries.unreported_units(view))
    names = {each.unit for each in initial_members}
    lists = queries.voter_lists(view, token) if token else ()
    on_old_data |= {u.name for u in view.units if may_have_joined(view, u, token)}
    if token and not lists and (unknown or any(u.name not in names for u in others)):
        return True  # The voters are unknown, so one unit with old data may have quorum.
    for voters in lists:
        moved = max(0, queries.quorum(len(names)) - len(names - set(voters)))
        gone = {name for name in voters if view.unit(name) is None}
        learners = len({u.name for u in others} - set(voters) - names)
        # Since the list was published, learners may have been promoted and voters removed.
        for left in range(_may_have_left(gone, on_old_data) + 1):
            serving = len(on_old_data & set(voters)) + min(unknown, len(gone) - left)
            for promoted in range(learners + 1):
                count = len(voters) - left + promoted
                need = queries.quorum(count)
                if serving + promoted >= need and count - moved >= need:
                    return True
    return False


def _may_have_left(gone: set[str], on_old_data: set[str]) -> int:
    """Return how many voters in a published list may no longer be members of the cluster.

    Args:
        gone: the listed voters whose Juju unit no longer exists.
        on_old_data: the units whose member may still be running, even if another unit runs it on
            reattached storage. These voters are not counted.
    """
    return len(gone - on_old_data)


def may_have_joined(view: View, unit: Unit, token: str) -> bool:
    """Return whether a unit that last reported having no data may now be in the cluster `token`.

    A unit can join before its databag shows that it has data. The result is False if the unit has
    reported that it knows of a newer cluster that replaced `token`. It is also False if the unit
    reports that it cannot reach a quorum, because a unit withdraws that report before it joins.
    """
    record = view.generation
    knows_newer = record is not None and unit.cluster.known_token == record.token != token
    return (
        unit.name != view.me
        and unit.disk.token is None
        and not knows_newer
        and not unit.cluster.no_quorum
    )


def _may_have_started(view: View, unit: Unit, token: str) -> bool:
    """Return whether the unit may be running the cluster `token` without having reported it.

    This applies to an initial member of the current cluster that has not yet reported starting.
    """
    generation = view.generation
    return (
        generation is not None
        and generation.token == token
        and generation.initial_member(unit.name) is not None
        and unit.progress.last_started < generation.number
    )


def majority_removed(view: View) -> bool:
    """Return whether a majority of the voters' units was removed from Juju.

    A network partition does not change Juju's list of units, so this is never true for a minority
    that is merely cut off. The majority must be gone from every voter list that units have
    published. A removed unit does not count as gone if another unit now has its storage.
    """
    if view.generation is None or view.etcd.members is not None:
        return False
    present = {u.name for u in view.units} | {queries.data_owner(view, u) for u in view.units}
    return all(
        len(present & set(a)) < queries.quorum(len(a))
        for a in queries.voter_lists(view, view.generation.token)
    )


def no_unit_sees_quorum(view: View) -> bool:
    """Return whether every unit reports that it cannot reach a quorum.

    If any unit has reported nothing, the result is False: its machine may be healthy and serving
    where this unit cannot reach it. A report of missing or broken data is not enough either,
    because that unit may have joined the cluster after it made the report.
    """
    return queries.quorum_timed_out(view) and all(
        u.cluster.no_quorum for u in view.units if u.name != view.me
    )


def disks_form_quorum(view: View) -> bool:
    """Return whether the units with usable data would have quorum if they could reach each other.

    In that case, fixing the network restores quorum and loses nothing, whereas a recovery from a
    single disk may lose writes.
    """
    if view.generation is None:
        return False
    there = {
        queries.data_owner(view, u)
        for u in view.units
        if queries.has_committed_data(view, u)
        and not (view.disk.broken if u.name == view.me else u.disk.broken)
    }
    lists = queries.voter_lists(view, view.generation.token)
    return all(len(there & set(a)) >= queries.quorum(len(a)) for a in lists)


def units_with_new_addresses(view: View) -> tuple[Unit, ...]:
    """Return the units with data, if quorum is lost only because all their addresses changed.

    When all addresses have changed, no member can find another. If even one member still has its
    old address, the other members connect to it, and it replies over those connections. The result
    is empty in that case.
    """
    if view.generation is None or view.etcd.members is not None:
        return ()
    left = {
        queries.data_owner(view, u): u
        for u in queries.alive_units(view)
        if queries.has_committed_data(view, u)
    }
    away = all(_has_new_address(unit, member) for member, unit in left.items())
    lists = queries.voter_lists(view, view.generation.token)
    enough = all(len(set(a) & left.keys()) >= queries.quorum(len(a)) for a in lists)
    return tuple(left.values()) if away and enough else ()


def _has_new_address(unit: Unit, member: str) -> bool:
    """Return whether the unit's peer URL differs from the one that etcd last listed for it."""
    return (
        unit.peer_url != unit.etcd.registered_peer_url
        if unit.etcd.registered_peer_url
        else unit.name != member
    )


def may_auto_recover(view: View) -> bool:
    """Return whether the charm may recover from a surviving disk without an operator."""
    unattended = view.mode.stage is Stage.OWN_CLUSTER and not view.mode.paused
    return unattended and (view.policy.recover_quorum_loss or never_served(view))


def never_served(view: View) -> bool:
    """Return whether the cluster is new and was never confirmed, so no client knows of it."""
    generation = view.generation
    return (
        generation is not None
        and generation.source is generation_model.Source.NEW
        and not generation.confirmed
    )


def is_choosing_survivor(view: View) -> bool:
    """Return whether an automatic recovery is looking for the unit with the newest data.

    etcd must stay stopped while the units' disks are compared. The comparison starts only after
    `Policy.quorum_wait`, because the published voter lists can be out of date, so a member that
    returns within that time may still restore quorum. So may the member on a reattached volume,
    which must be started first.
    """
    return (
        queries.quorum_timed_out(view)
        and may_auto_recover(view)
        and not view.proposal
        and majority_removed(view)
        and not any(_has_untried_volume(view, u) for u in queries.alive_units(view))
    )


def _has_untried_volume(view: View, unit: Unit) -> bool:
    """Return whether the unit has another unit's usable data, and has not started etcd on it."""
    return queries.data_owner(view, unit) != unit.name and not (
        unit.progress.last_started or unit.disk.broken
    )


def all_data_lost(view: View) -> bool:
    """Return whether a cluster existed and no unit has its data any more.

    Every unit must itself have reported that it lacks the current cluster's data. A unit that has
    published nothing may have storage with a copy. A unit whose report is older than the current
    cluster may have received the data after that report. Every unit must also report that it
    reaches no quorum. A unit that reaches one may be joining, and it reports its new data only
    when its hook ends.
    """
    generation = view.generation
    if generation is None or view.proposal is not None or not no_unit_sees_quorum(view):
        return False
    settled = generation.confirmed or view.is_confirm_overdue
    return settled and not any(queries.may_have_data(view, u) for u in view.units)
