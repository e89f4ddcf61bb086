"""The rules that apply only during a pause, and the status that says what a pause holds back.

`cluster.plan` withholds every rule by which the charm acts on its own initiative, and a takeover.
The other rules either finish an operator's command, such as `add-unit` or `restore`, or stop an
etcd that must not run. A restore or recovery that has been proposed also runs to its end, because
clients are blocked while it is half done.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from cluster.analysis import queries, quorum_loss, reboots, wording
from cluster.ca import rotation
from cluster.model import steps
from cluster.model.steps import Steps
from cluster.model.view import Service, View
from cluster.rules import alarms, bootstrap, join, leave, local_member, rolling_restart, stalls
from cluster.takeover import rules as takeover
from cluster.upgrade import direct_switch, rollout

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    Rule = Callable[[View], Steps | None]

_START, _RESTART = "start etcd", "restart etcd"
_RECOVER, _UPGRADE = "recover the cluster", "continue the upgrade"
_REPLACE, _REMOVE_LEARNER = "replace this unit's member", "remove a stuck learner"
_ROLL, _REBOOT = "restart the members one at a time", "reboot this machine"

WOULD: Mapping[Rule, str] = {
    bootstrap.bootstrap_again: "bootstrap the cluster again",
    bootstrap.recover_from_backup: "restore the newest stored data",
    local_member.stop_for_recovery: _RECOVER,
    local_member.start: _START,
    local_member.retry_start: _START,
    local_member.replace_bad_data: _REPLACE,
    join.remove_previous_member: _REPLACE,
    join.remove_stuck_learner: _REMOVE_LEARNER,
    leave.remove_orphaned_member: "remove the member of a removed unit",
    rolling_restart.grant_lock: _ROLL,
    rolling_restart.restart: _RESTART,
    rolling_restart.reboot: _REBOOT,
    rolling_restart.replace_marked_member: _REPLACE,
    stalls.restart_hung: _RESTART,
    stalls.yield_leadership: "move raft leadership",
    alarms.compare_members: "compare the members' data",
    alarms.disarm_leftovers: "disarm the alarm of a removed member",
    rotation.renew: "renew an expiring CA",
    rotation.advance: "continue the CA rotation",
    rollout.begin: "upgrade etcd",
    rollout.advance: _UPGRADE,
    rollout.dry_run: _UPGRADE,
    rollout.enable_downgrade: "continue the downgrade",
    rollout.cancel_downgrade: "turn off etcd's downgrade mode",
    rollout.switch_back: "return to the previous etcd release",
    direct_switch.patch_failed_member: "switch to a later patch release",
    takeover.grant_lock: _ROLL,
    takeover.remove_stuck_learner: _REMOVE_LEARNER,
    takeover.set_aside_removed: _REPLACE,
    takeover.retry_start: _START,
    **dict.fromkeys(
        (takeover.join_old_cluster, join.promote, takeover.remove_old_member),
        "continue the takeover",
    ),
}
"""For each rule that a pause holds back, the words that follow "would" in the status.

`bootstrap.recover_from_survivor` also serves the `recover` action, so it is not held back. Its
automatic case ends in `quorum_loss.may_auto_recover`.
"""
STARTS = tuple(rule for rule, words in WOULD.items() if words == _START)
"""These rules are not held back for a member's first start."""


def register_new_address(view: View) -> Steps | None:
    """Register the new address at which this unit's etcd already runs. Nothing is restarted.

    Otherwise the member would depend on its own connections to members that have not moved yet. A
    new port can wait, because etcd also listens on the registered port.
    """
    url = queries.own_unit(view).peer_url
    member = queries.own_member(view)
    if url is None or member is None or member.learner or not queries.has_own_data(view):
        return None
    moved = all(old.rpartition(":")[0] != url.rpartition(":")[0] for old in member.peer_urls)
    running = view.etcd.service is Service.RUNNING and not view.etcd.stale
    return (steps.UpdateMember(member.id, url),) if moved and running else None


def release_lock(view: View) -> Steps | None:
    """Release the restart lock, which would keep this member off the load balancer."""
    return (steps.ReleaseLock(),) if queries.holds_lock(view) else None


def list_withheld(view: View, rules_of: Callable[[View], tuple[Rule, ...]]) -> tuple[str, ...]:
    """Return what this unit would do now without the pause."""
    free = structs.replace(view, policy=structs.replace(view.policy, paused=False))
    held = [rule for rule in rules_of(free) if rule not in rules_of(view)]
    found = [WOULD[rule] for rule in held if _acts(free, rule(free) or ())]
    # These are known before any rule returns a step, because they first wait for other units.
    if rolling_restart.needs_restart(free, queries.own_unit(free)) and _ROLL not in found:
        found.append(_RESTART)
    if queries.own_unit(free) in reboots.list_pending(free):
        found.append(_REBOOT)
    if quorum_loss.is_choosing_survivor(free):
        found.append(_RECOVER)
    return tuple(dict.fromkeys(found))


def _acts(view: View, planned: Steps) -> bool:
    idle = (steps.ScheduleReconcile, steps.ReleaseLock)
    changes = any(not isinstance(step, idle) for step in planned)
    return changes and queries.keeps_quorum(view, planned)


def describe(application: str, withheld: Iterable[str], message: str) -> str:
    """Return a unit's status message, with the pause first and the way to end it last."""
    would = f", would {wording.join_names(tasks)}" if (tasks := list(withheld)) else ""
    return f"Paused{would}; {message}; to resume, run {wording.resume_command(application)}"
