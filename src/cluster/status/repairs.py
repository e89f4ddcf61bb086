"""Decides which of the planner's steps are automatic repairs, and describes them."""

from __future__ import annotations

from collections.abc import Iterable

from cluster.analysis import queries, wording
from cluster.model import generation, steps
from cluster.model.generation import (
    Generation,
    LocalFile,
    RemoteBackup,
    Source,
    Survivor,
    UnitSnapshot,
)
from cluster.model.repair import REQUESTED, Repair, replacement_summary
from cluster.model.upgrade_record import UpgradePhase, version_of
from cluster.model.view import View

NOTE_PERIOD = 86400.0
"""Seconds for which the status mentions a notable repair."""
_REQUESTED_REMOVALS = (
    generation.TakeoverPhase.REMOVING,
    generation.TakeoverPhase.CANCELLING,
)
"""The phases of a takeover in which members leave because the operator asked for that."""


def from_step(view: View, step: steps.Step) -> Repair | None:
    """Return the repair that a completed step made, or None if the step was routine.

    `view` is the view from which the step was planned.
    """
    if queries.takeover_phase(view) in _REQUESTED_REMOVALS:
        return None
    found: tuple[str, str, str] | None = None
    match step:
        case steps.SetAside() if queries.has_own_data(view):
            found = "data", replacement_summary(view.me), step.reason
        case steps.RemoveMember():
            found = _describe_removal(view, step.member_id)
        case steps.Commit() if view.generation is not None:
            found = _describe_commit(view.generation, step.generation)
        case steps.Restart(hung=True):
            found = "restart", f"restarted etcd on {view.me}", "it was hung"
        case steps.SwitchBack():
            found = _describe_release_rollback(view, step.release, step.reason)
        case steps.Restart(release=release) if release:
            if view.upgrade is not None and view.upgrade.phase is UpgradePhase.RETURNING:
                found = _describe_release_rollback(view, release, view.upgrade.reason)
        case steps.Switch() if view.disk.token is not None:
            summary = f"switched {view.me} to etcd {version_of(step.release)}"
            found = "release", summary, "etcd failed to start"
        case steps.UpdateMember():
            found = "member", f"registered {step.peer_url} for {view.me}", "its address changed"
        case steps.Disarm():
            found = "alarm", f"disarmed a {step.alarm.kind} alarm", "its member was removed"
        case _:
            pass
    return Repair(int(view.now), *found) if found else None


def _describe_release_rollback(view: View, release: str, cause: str) -> tuple[str, str, str]:
    return "release", f"rolled {view.me} back to etcd {version_of(release)}", cause


def _describe_removal(view: View, member_id: int) -> tuple[str, str, str] | None:
    member = next(m for m in view.etcd.members or () if m.id == member_id)
    if member == queries.own_member(view) and view.dying:
        return None
    if member == queries.own_member(view) and not member.learner:
        # If the unit still has data, the `SetAside` step that follows is the repair.
        lost = view.disk.token is None
        return ("data", replacement_summary(view.me), "it was missing") if lost else None
    gone = queries.unit_of(view, member) is None
    cause = "its unit no longer exists" if gone else "it made no progress as a learner"
    return "member", f"removed {wording.member_label(member)} from the cluster", cause


def _describe_commit(old: Generation, new: Generation) -> tuple[str, str, str] | None:
    """Describe a rollback or a second bootstrap when it begins, and a restore when it ends."""
    detail = new.detail
    if not new.confirmed:
        if new.source is Source.PREVIOUS:
            return "rollback", "rolled back a restore or recovery", new.rollback_reason
        if new.source is Source.NEW and old.source is Source.NEW:
            return "member", "bootstrapped the cluster again", "too few initial members were left"
    elif isinstance(detail, Survivor) and not detail.by_operator:
        summary = f"recovered the cluster from the data of {detail.unit}"
        return "recovery", summary, "the old members could not form a quorum"
    elif isinstance(detail, RemoteBackup) and detail.automatic:
        cause = "the surviving disks were older" if new.follows_quorum_loss else "no unit had data"
        return "recovery", f"recovered the cluster from backup {detail.id}", cause
    elif isinstance(detail, Survivor):
        return REQUESTED, f"recovered the cluster from the data of {detail.unit}", ""
    elif isinstance(detail, (RemoteBackup, LocalFile)):
        origin = detail.id if isinstance(detail, (RemoteBackup, UnitSnapshot)) else detail.path
        return REQUESTED, f"restored revision {detail.revision}, based on {origin}", ""
    return None


def status_note(view: View) -> str:
    """Return a note on the newest recent repair that is notable, or ""."""
    for repair in view.repairs:
        if repair.is_notable and abs(view.now - repair.at) < NOTE_PERIOD:
            when = wording.format_time(repair.at)
            health = wording.action_command(view, "health")
            return f"{repair.summary} at {when}. See {health}"
    return ""


def to_text(repairs: Iterable[Repair]) -> str:
    """Return one line for each repair, or "none"."""
    lines = (
        f"{wording.format_time(r.at)} {r.summary}" + (f": {r.cause}" if r.cause else "")
        for r in repairs
    )
    return "\n".join(lines) or "none"
