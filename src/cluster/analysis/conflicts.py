"""Finds what keeps an action from running in a mode, from its entry in `cluster.model.actions`.

Commands, automatic maintenance and the checks of an upgrade all ask `list_obstacles`.
"""

from __future__ import annotations

from cluster.analysis import wording
from cluster.maintenance.model import Hold
from cluster.model.actions import ACTIONS, Circumstance, Flag, Verdict
from cluster.model.mode import RESTORES, Mode, Operation, Stage

SUBJECTS = {
    Operation.BOOTSTRAP: "the first start of the cluster",
    Operation.TAKEOVER: "a takeover",
    Operation.TAKEOVER_CLEANUP: "the change of peer CA after a takeover",
    Operation.PROMOTION: "a promotion",
    Operation.RESTORE: "a restore or recovery",
    Operation.STALLED_RESTORE: "a stalled restore or recovery",
    Operation.UPGRADE: "an upgrade or downgrade",
    Operation.CA_ROTATION: "a CA rotation",
    Operation.CA_OVERLAP: "a CA rotation that only waits for clients",
    Operation.CA_MIGRATION: "a change of external CA",
    Operation.REMOVAL: "the removal of a unit",
    Operation.JOIN: "the join of a unit",
    Operation.RESTART: "a rolling restart",
    Operation.DEFRAG: "a defragmentation",
}
"""The name of each operation in messages and in the manual."""
TRY_AGAIN = "Try again when `juju status` shows that it has finished"
_HOLDS = {
    Hold.RESTORE: (Operation.PROMOTION, *RESTORES),
    Hold.RESTART: (Operation.RESTART,),
    Hold.UPGRADE: (Operation.UPGRADE,),
    Hold.ROTATION: (Operation.CA_ROTATION,),
    Hold.MEMBERSHIP: (Operation.JOIN, Operation.REMOVAL),
}
"""The keeper's name for each obstacle, from the most restrictive. It checks the role itself."""


def list_obstacles(
    action: str, mode: Mode, *, preview: bool = False, full: bool = False
) -> list[Circumstance]:
    """Return the circumstances that refuse the action, with the most fundamental first.

    `full` is whether the NOSPACE alarm is active.
    """
    refuses = {Verdict.REFUSED: True, Verdict.PREVIEW: not preview, Verdict.IF_FULL: not full}
    judge = ACTIONS[action].judge
    if mode.outdated and not refuses.get(judge(Flag.OUTDATED)):
        return []  # The other circumstances come from those records, and may be wrong.
    circumstances: list[Circumstance] = [Flag.OUTDATED] if mode.outdated else []
    circumstances += [mode.stage, Flag.PAUSED] if mode.paused else [mode.stage]
    return [each for each in (*circumstances, *mode.operations) if refuses.get(judge(each))]


def describe_wait(operation: Operation, mode: Mode) -> str:
    """Return that an operation is in progress, and when to try again.

    Some operations end only when Juju has delivered another unit's report. The status can say
    `Healthy` long before that, because it asks etcd. So the message names that unit.
    """
    names = [each.unit for each in mode.awaited if each.operation is operation]
    if operation is Operation.BOOTSTRAP:
        names = ["the Juju leader"]
    running = f"{SUBJECTS[operation]} is in progress"
    if not names:
        return f"{running}. {TRY_AGAIN}"
    awaited = wording.join_names(names)
    return f"{running}, and waits for {awaited}. {TRY_AGAIN}, and that all agents are idle"


def select(action: str, mode: Mode, verdict: Verdict) -> list[Operation]:
    """Return the operations in progress that give the action this verdict."""
    return [each for each in mode.operations if ACTIONS[action].judge(each) is verdict]


def current_hold(mode: Mode) -> Hold:
    """Return what maintenance must wait for: the first start, or an obstacle to `defrag`."""
    # Without a cluster, any data is from attached disks, and awaits a recovery.
    if mode.stage is Stage.NO_CLUSTER or mode.has(Operation.BOOTSTRAP):
        return Hold.RESTORE
    obstacles = set(list_obstacles("defrag", mode))
    return next((hold for hold, each in _HOLDS.items() if obstacles.intersection(each)), Hold.NONE)
