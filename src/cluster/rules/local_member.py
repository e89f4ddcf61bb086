"""Rules for this unit's own etcd: which data it may start, and when it must stop."""

from __future__ import annotations

from cluster.analysis import data_gate, join_limits, queries, quorum_loss
from cluster.analysis.data_gate import DataVerdict
from cluster.model import generation as generation_model
from cluster.model import steps
from cluster.model.generation import Generation
from cluster.model.steps import Steps
from cluster.model.view import Member, Service, View
from cluster.rules import alarms
from cluster.upgrade import direct_switch


def set_aside_old_data(view: View) -> Steps | None:
    """Stop etcd and move its data aside, if a restore or recovery has replaced that data."""
    generation = view.generation
    if generation is None or data_gate.judge(view) is not DataVerdict.SET_ASIDE:
        return None
    if _must_prepare_again(view, generation):
        return (steps.Prepare(generation),)
    return (
        *((steps.StageStart(),) if view.ready and generation.token in view.disk.prepared else ()),
        steps.Stop(last=True),
        steps.SetAside(f"replaced by generation {generation.number}"),
    )


def start_generation(view: View) -> Steps | None:
    """Start etcd on this unit for a newly bootstrapped, restored or rolled-back cluster.

    The rule applies only if the leader's record of that cluster (the committed generation) allows
    this unit to start. A unit that has started this generation before and now has an empty disk
    has lost its raft votes. It must never bootstrap again (etcd documentation, op-guide/failures),
    and rejoins as a learner.
    """
    generation = view.generation
    if generation is None or not view.ready or view.disk.token is not None:
        return None
    if queries.own_unit(view).progress.last_started >= generation.number:
        return None
    if generation.source is generation_model.Source.PREVIOUS:
        if generation.token not in view.disk.retained:
            return None  # The failed generation may still run elsewhere, closed to clients.
        return (steps.PutBack(generation.token), steps.Start())
    if not may_bootstrap(view, generation) or _old_may_serve(view, generation):
        return None
    if generation.source is generation_model.Source.NEW:
        return (
            None
            if direct_switch.has_incompatible_release(view)
            else (steps.Bootstrap(generation),)
        )
    if generation.token in view.disk.prepared:
        return (steps.Adopt(generation.token), steps.Start(compare=False))
    release_fits = direct_switch.may_prepare_again(view, generation.token)
    if release_fits and _must_prepare_again(view, generation):
        return (steps.Prepare(generation),)
    if generation.confirmed or queries.reported_failure(view):
        return None
    return (steps.Fail(generation.token, "the restored data is missing from the unit's disk"),)


def may_bootstrap(view: View, generation: Generation) -> bool:
    """Return whether this unit may start etcd as an initial member of a new or restored cluster.

    `generation`, the leader's record of that cluster, must list the unit as an initial member. If
    the cluster already responds, its member list must match that record and show that this unit's
    member has never started.
    """
    own = queries.own_unit(view)
    if (
        not queries.is_initial_member(generation, own)
        or own.progress.last_started >= generation.number
    ):
        return False
    made = (
        generation.source is generation_model.Source.NEW or generation.token in view.disk.prepared
    )
    if generation.confirmed and not made:
        return False
    if view.etcd.members is None:
        return True
    member = queries.own_member(view)
    urls = {url for m in view.etcd.members for url in m.peer_urls}
    return (
        member is not None
        and not member.learner
        and not queries.has_started(member)
        and urls == {f.peer_url for f in generation.initial_members}
    )


def _old_may_serve(view: View, generation: Generation) -> bool:
    token = generation.detail.previous_token
    return quorum_loss.old_cluster_may_serve(view, token, generation.initial_members)


def start(view: View) -> Steps | None:
    """Start etcd if this unit's data belongs to the current cluster (the committed generation)."""
    if view.etcd.service is not Service.STOPPED or not _startable(view):
        return None
    return (steps.Start(),)


def retry_start(view: View) -> Steps | None:
    """Start a failed etcd again. This rule runs late, so that other repairs come first."""
    if view.etcd.service is not Service.FAILED or not _startable(view):
        return None
    if view.disk.differs:
        return alarms.start_and_arm(view)
    return (steps.Start(), steps.ScheduleReconcile(10.0))


def _startable(view: View) -> bool:
    return (
        data_gate.judge(view) is DataVerdict.SERVE
        and view.ready
        and not view.disk.broken
        and not quorum_loss.is_choosing_survivor(view)
        and not _is_held_for_recovery(view)
    )


def stop_for_recovery(view: View) -> Steps | None:
    """Stop etcd after a permanent loss of quorum, so that the units' disks can be compared."""
    if not quorum_loss.is_choosing_survivor(view) or not queries.has_own_data(view):
        return None
    if view.etcd.service is Service.RUNNING:
        return (steps.Stop(last=True), steps.ScheduleReconcile(1.0))
    return None


def stop_without_data(view: View) -> Steps | None:
    """Stop an etcd whose data has disappeared, or whose first restore Juju has forgotten."""
    forgotten = view.disk.blocks_clients and data_gate.judge(view) is DataVerdict.UNRECORDED
    if (view.disk.token is None or forgotten) and view.etcd.service is Service.RUNNING:
        return (steps.Stop(),)
    return None


def stop_foreign_data(view: View) -> Steps | None:
    """Stop an etcd that runs on another cluster's data, or that systemd keeps trying to start."""
    return (steps.Stop(),) if view.disk.foreign and view.etcd.service is Service.RUNNING else None


def replace_bad_data(view: View) -> Steps | None:
    """Move this unit's unusable data aside, if the other members have quorum without this one.

    The unit then rejoins as a learner.
    """
    if view.etcd.members is None or not queries.has_own_data(view):
        return None
    if queries.reported_failure(view):
        return None
    member = queries.own_member(view)
    if member is None:
        return (steps.Stop(), steps.SetAside("its member was removed from the cluster"))
    reason = view.disk.broken or alarms.corruption_reason(view, member)
    if not reason or not queries.may_remove(view, member):
        return None
    if not join_limits.may_replace(view) or queries.waits_for_lock_holder(view):
        return None
    return (
        *transfer_leadership(view, member),
        steps.RemoveMember(member.id),
        steps.Stop(),
        steps.SetAside(reason),
    )


def transfer_leadership(view: View, member: Member) -> Steps:
    """Return a step that moves raft leadership away from the member, if it is the leader.

    Every change of leader can fail writes, so a member that stays in the cluster comes first.
    Return no step if no other voter is healthy.
    """
    others = list_successors(view, member)
    if view.etcd.leader != member.id or not others:
        return ()
    best = max(others, key=lambda m: (not is_leaving(view, m), m.raft_index, -m.id))
    return (steps.MoveLeader(best.id),)


def list_successors(view: View, member: Member) -> list[Member]:
    """Return the other voters that could be the raft leader."""
    return [m for m in queries.voters(view) if m.id != member.id and queries.counts_for_quorum(m)]


def is_leaving(view: View, member: Member) -> bool:
    """Return whether Juju is removing the member's unit, or has removed it."""
    unit = queries.unit_of(view, member)
    return not unit.alive if unit else queries.is_named_after_unit(view, member)


def _must_prepare_again(view: View, generation: Generation) -> bool:
    """Return whether this unit lost a committed restore's data, and must download it again."""
    return (
        generation.source is generation_model.Source.BACKUP
        and not generation.confirmed
        and view.ready
        and generation.token not in view.disk.prepared
        and may_bootstrap(view, generation)
        and not queries.reported_failure(view)
    )


def _is_held_for_recovery(view: View) -> bool:
    """Return whether a proposed recovery requires this unit's etcd to stay stopped.

    That applies to the recovery's initial members. While there is no quorum, it also applies to
    every other unit.
    """
    proposal = view.proposal
    return (
        proposal is not None
        and proposal.follows_quorum_loss
        and (proposal.initial_member(view.me) is not None or view.etcd.members is None)
    )
