"""What runs in each mode: the optional parts of a hook, the keeper's tasks, and the actions.

`cluster.plan` declares the planner's rules, and `cluster.model.actions` the actions.
"""

from __future__ import annotations

import enum

from cluster.analysis import conflicts
from cluster.model.actions import ACTIONS, Flag, Verdict
from cluster.model.mode import Mode, Operation, Role, Stage
from cluster.modes import refusals

NEW = Stage.NO_CLUSTER
OWN = Stage.OWN_CLUSTER
TAKEOVER = Stage.TAKEOVER
STANDBY = Stage.STANDBY
PROMOTION = Stage.PROMOTION
REPLACED = Stage.REPLACED


class InPause(enum.Enum):
    """What a pause means for a rule, a part of a hook or a task."""

    RUNS = "runs"
    WAITS = "waits"
    ONLY = "only"  # it runs only during a pause


RUNS = InPause.RUNS
WAITS = InPause.WAITS
ONLY = InPause.ONLY


class Modes:
    """The stages in which something runs, and what it does during a pause."""

    def __init__(self, *stages: Stage, paused: InPause) -> None:
        self.stages = stages
        self.paused = paused
        self.always = paused is RUNS and all(each in stages for each in Stage)

    def allow(self, mode: Mode) -> bool:
        """Return whether it runs in this mode."""
        return mode.stage in self.stages and self.paused is not (WAITS if mode.paused else ONLY)


def _all_but(*stages: Stage) -> list[Stage]:
    return [each for each in Stage if each not in stages]


PHASES = {
    "manage_users": Modes(*_all_but(TAKEOVER), paused=RUNS),
    "follow_primary": Modes(STANDBY, PROMOTION, paused=RUNS),
    "publish_monitoring": Modes(*_all_but(NEW, Stage.BEFORE_TAKEOVER), paused=RUNS),
    "describe_standby": Modes(STANDBY, paused=RUNS),
    "describe_pause": Modes(*Stage, paused=ONLY),
    "record_idle": Modes(OWN, TAKEOVER, paused=WAITS),
}
"""The parts of a hook that some modes skip."""

_WITH_MEMBER = _all_but(STANDBY, REPLACED)
TASKS = {
    "backups": Modes(OWN, TAKEOVER, paused=RUNS),
    "local-snapshots": Modes(OWN, TAKEOVER, paused=RUNS),
    "maintenance": Modes(OWN, paused=RUNS),
    "disk-space": Modes(OWN, paused=RUNS),
    "monitor": Modes(*Stage, paused=RUNS),
    "stall-watchdog": Modes(*_WITH_MEMBER, paused=RUNS),
    "data-watchdog": Modes(*_WITH_MEMBER, paused=RUNS),
    "auth-watch": Modes(*_WITH_MEMBER, paused=RUNS),
    "size-recorder": Modes(*_WITH_MEMBER, paused=RUNS),
    "disk-watch": Modes(*_WITH_MEMBER, paused=RUNS),
    "crash-watch": Modes(*_WITH_MEMBER, paused=RUNS),
    "reboot-watch": Modes(*Stage, paused=RUNS),
    "fencing": Modes(*Stage, paused=RUNS),
    "metrics-port": Modes(*Stage, paused=RUNS),
    "remote-metrics-port": Modes(*Stage, paused=RUNS),
    "hook-trigger": Modes(*Stage, paused=RUNS),
    "task-report": Modes(*Stage, paused=RUNS),
    "standby-archive": Modes(STANDBY, PROMOTION, paused=RUNS),
    "standby-backups": Modes(STANDBY, PROMOTION, paused=RUNS),
    "standby-fencing": Modes(OWN, REPLACED, paused=RUNS),
    "standby-fencing-copy": Modes(OWN, REPLACED, paused=RUNS),
    "standby-update": Modes(OWN, REPLACED, paused=RUNS),
}
"""The keeper's tasks. None stops for a pause. `scripts/descriptions.py` says what each does."""


def describe_refusal(
    action: str, mode: Mode, application: str, *, preview: bool = False, full: bool = False
) -> str:
    """Return why the mode forbids an action and what to do instead, or "" if it is allowed.

    `full` is whether the NOSPACE alarm is active.
    """
    why = _find_reason(action, mode, preview=preview, full=full).format(app=application)
    return why and f"Nothing was changed, because {why}"


def describe_warning(action: str, mode: Mode, application: str) -> str:
    """Return what the operator must know about an action or a preview that may run, or ""."""
    if why := _find_reason(action, mode, preview=False, full=True):
        return f"Only the preview can run now, because {why.format(app=application)}"
    ended = [] if mode.outdated else conflicts.select(action, mode, Verdict.ABORTS)
    return "; ".join(filter(None, (refusals.describe_ending(action, each) for each in ended)))


def _find_reason(action: str, mode: Mode, *, preview: bool, full: bool) -> str:
    if mode.role is Role.DRILL and not ACTIONS[action].in_drill:
        return refusals.DRILL
    match next(iter(conflicts.list_obstacles(action, mode, preview=preview, full=full)), None):
        case Flag.OUTDATED:
            return refusals.OUTDATED
        case Stage():
            return refusals.describe_stage(action, mode)
        case Flag.PAUSED:
            return refusals.PAUSED
        case Operation() as operation:
            return refusals.describe_conflict(action, operation, mode)
        case None:
            return ""
