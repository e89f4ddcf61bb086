"""Rules for adding members: one learner at a time, promoted once it is in sync."""

from __future__ import annotations

from cluster.analysis import join_limits, learner_links, queries
from cluster.model import steps, upgrade_record
from cluster.model.generation import Generation, member_name
from cluster.model.mode import Operation
from cluster.model.steps import Steps
from cluster.model.unit_record import Unit
from cluster.model.view import Member, View
from cluster.rules import local_member
from cluster.upgrade import direct_switch, release_transfer, rollout

IN_SYNC = 0.9
"""etcd promotes a learner at this fraction of the leader's index (`readyPercentThreshold`)."""


def may_join(view: View) -> bool:
    """Return whether this unit needs to join, and can do so now with its etcd release."""
    return (
        _needs_to_join(view)
        and not rollout.blocks_joining(view)
        and release_transfer.is_compatible(view, view.releases.active)
        and direct_switch.may_join(view, view.releases.active)
    )


def _needs_to_join(view: View) -> bool:
    """Return whether this unit has no data and must join the running cluster as a learner."""
    return (
        view.generation is not None
        and _needs_member(view)
        and not local_member.may_bootstrap(view, view.generation)
    )


def _needs_member(view: View) -> bool:
    """Return whether this unit has no data, and is ready to start a member of the running cluster.

    The unit does not join while its databag says that it reaches no quorum. Other units could
    conclude from that report, and from its lack of data, that all data is lost. The report is
    withdrawn only when the current hook ends.
    """
    return (
        view.generation is not None
        and view.ready
        and view.etcd.members is not None
        and view.disk.token is None
        and not view.published_no_quorum
        and queries.own_unit(view).peer_url is not None
        and not queries.is_preparing_restore(view)
    )


def describe_release_wait(view: View) -> str:
    """Return a status message if a release problem keeps this unit from joining, otherwise ""."""
    if rollout.blocks_joining(view):
        return "Waiting for the downgrade to finish before joining"
    own = view.releases.active
    if release_transfer.is_compatible(view, own):
        return (
            "" if direct_switch.may_join(view, own) else direct_switch.describe_incompatible(view)
        )
    theirs = upgrade_record.version_of(release_transfer.members_release(view))
    return (
        f"Fetching etcd {theirs} from the members"
        if theirs
        else direct_switch.describe_incompatible(view)
    )


def obtain_release(view: View) -> Steps | None:
    """Fetch the etcd release that the members run, so that this unit can join them.

    Do nothing if this unit has prepared or retained data that it may still start, because that
    data needs the release that the unit has now.

    An initial member that starts after the others also fetches their release, if it cannot
    bootstrap with its own.
    """
    needed = _needs_to_join(view) or (
        _needs_member(view) and direct_switch.has_incompatible_release(view)
    )
    if not needed or rollout.blocks_joining(view) or direct_switch.has_startable_data(view):
        return None
    return release_transfer.fetch_release(view)


def remove_previous_member(view: View) -> Steps | None:
    """Remove the member that this unit ran before it lost its data.

    This rule also applies during a downgrade, although the unit cannot rejoin until the downgrade
    ends. The downgrade waits for all members to be healthy, so it would never end while the old
    member is still listed.
    """
    if not _needs_to_join(view):
        return None
    waits = rollout.blocks_joining(view)
    member = queries.own_member(view) if waits or may_join(view) else None
    if member is None or (member.learner and not queries.has_started(member) and not waits):
        return None
    if not join_limits.may_replace(view) or not queries.may_remove(view, member):
        return None
    if queries.storage_heir(view, member) is not None:
        return None  # The member's storage has moved to another unit, which now runs it.
    return (steps.RemoveMember(member.id),)


def join(view: View) -> Steps | None:
    """Add this unit as a learner, start its etcd, and let it catch up.

    etcd must be started with the cluster's exact member list, and it does not start if that list
    has changed since it was read. The next plan then finds the learner already added, and starts
    etcd again with the current list.
    """
    if not may_join(view) or view.generation is None:
        return None
    own = queries.own_unit(view)
    member = queries.own_member(view)
    if member is not None:
        if queries.has_started(member) or not member.learner:
            return None
        return _start(view, view.generation, own)
    if (
        queries.learner(view) is not None
        or view.mode.has(Operation.DEFRAG)  # See `absence.may_be_away`.
        or not join_limits.may_attempt(view)
        or own.peer_url is None
    ):
        return None
    ahead = join_queue(view).index(own.name)
    if view.elapsed(queue_timer_key(view)) < ahead * view.policy.queue_wait:
        return None
    return (steps.AddLearner(own.peer_url), *_start(view, view.generation, own))


def _start(view: View, generation: Generation, own: Unit) -> Steps:
    join = steps.Join(generation, initial_cluster(view, own))
    if own.peer_url is None or queries.another_may_be_restarting(view):
        return (join,)
    return (join, steps.CatchUp(own.peer_url, queries.largest_database(view)))


def initial_cluster(view: View, own: Unit) -> str:
    """Return `--initial-cluster` for a join: etcd's member list including this unit."""
    name = member_name(own.name)
    pairs = {(m.name or name, url) for m in view.etcd.members or () for url in m.peer_urls}
    pairs |= {(name, own.peer_url)} if own.peer_url else set()
    return ",".join(f"{name}={url}" for name, url in sorted(pairs))


def join_queue(view: View) -> tuple[str, ...]:
    """Return the units waiting to join, by unit number. This unit is always included."""
    waiting = {
        u.name
        for u in queries.alive_units(view)
        if u.peer_url
        and not queries.has_committed_data(view, u)
        and queries.member_of(view, u) is None
    }
    return tuple(sorted(waiting | {view.me}, key=queries.unit_number))


def queue_timer_key(view: View) -> str:
    """Return the key of the timer that runs while one unit is at the front of the join queue.

    The timer restarts whenever another unit reaches the front of the queue.
    """
    return f"queue:{join_queue(view)[0]}"


def promote(view: View) -> Steps | None:
    """Promote the learner to a voter once it is in sync, and connected to and from every voter.

    The learner's own unit does this. If that unit has not done it within `Policy.queue_wait`, the
    Juju leader does.
    """
    member = queries.learner(view)
    if member is None or not in_sync(view, member) or queries.waits_for_lock_holder(view):
        return None
    if queries.is_preparing_restore(view) or not learner_links.allow_promotion(view):
        return None
    unit = queries.unit_of(view, member)
    if unit is None:
        return None
    helping = view.leader and view.elapsed(sync_timer_key(member)) > view.policy.queue_wait
    if unit.name != view.me and not helping:
        return None
    return (steps.Promote(member.id),)


def in_sync(view: View, member: Member) -> bool:
    """Return whether etcd is likely to accept the promotion. etcd makes the final check."""
    leader = next((m for m in view.etcd.members or () if m.id == view.etcd.leader), None)
    if leader is None or not member.healthy or not queries.has_started(member):
        return False
    return member.learner and member.raft_index >= IN_SYNC * leader.raft_index


def sync_timer_key(member: Member) -> str:
    """Return the key of the timer that runs while a learner could be promoted."""
    return f"sync:{member.id}"


def stuck_timer_key(member: Member) -> str:
    """Return the key of the timer that runs while a learner's raft index does not change."""
    return f"learner:{member.id}:{member.raft_index}"


def learner_timer_keys(view: View) -> list[str]:
    """Return the keys of the timers that should be running for the learner, if there is one."""
    member = queries.learner(view)
    if member is None:
        return []
    stuck = [] if _only_awaits_voters(view, member) else [stuck_timer_key(member)]
    synced = [sync_timer_key(member)] if in_sync(view, member) else []
    return [*stuck, *learner_links.timer_keys(view), *synced]


def _only_awaits_voters(view: View, member: Member) -> bool:
    """Return whether a unit's learner is ready, and waits only for voters that are down.

    Removing it would gain nothing, because the next learner would have to wait too.
    """
    has_unit = queries.unit_of(view, member) is not None
    return has_unit and in_sync(view, member) and learner_links.lacks_only_dead_voters(view)


def remove_stuck_learner(view: View) -> Steps | None:
    """Leader: remove a learner that makes no progress, because it blocks all other joins.

    A learner does not respond while it receives the database, so the time to transfer the database
    is added to the deadline.
    """
    member = queries.learner(view)
    if member is None or _only_awaits_voters(view, member):
        return None
    receives = queries.unit_of(view, member) is not None
    sent = queries.largest_database(view) / queries.TRANSFER_RATE if receives else 0.0
    if view.elapsed(stuck_timer_key(member)) <= view.policy.learner_deadline + sent:
        return None
    return (steps.RemoveMember(member.id),)
