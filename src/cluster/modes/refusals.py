"""What the operator reads when a role, an operation or the pause refuses an action.

Each reason answers what the operator wanted from that action. A command in it must be one that the
mode accepts, and that changes nothing for good. `tests/unit/cluster/test_refusal_advice.py`
checks that in every mode.
"""

from __future__ import annotations

from cluster.analysis import conflicts
from cluster.model.mode import Mode, Operation, Role, Stage
from values import juju_run

_RESUME = "`juju config {app} paused=false`"
PAUSED = f"the charm is paused. To end the pause, run {_RESUME}"
OUTDATED = (
    "Juju's records are older than etcd's data. "
    f"{juju_run.quoted('{app}', 'recover')} previews how to bring them up to date"
)
DRILL = (
    "{app} is a drill, and cannot become the real cluster. Keep production's export. To recover, "
    "deploy another application with that export and without the option drill, and promote it"
)
_FOLLOW = "Follow it in `juju status`"

_STAGES = {
    Stage.NO_CLUSTER: "{app} has no cluster yet. See `juju status`",
    Stage.BEFORE_TAKEOVER: "{app} waits for a takeover, and has no member yet. Use the old "
    "cluster's own tools",
    Stage.TAKEOVER: "{app} shares its cluster with old members during a takeover. Try again when "
    "the takeover has ended",
    Stage.STANDBY: "{app} is a standby, and only its primary runs a cluster",
    Stage.PROMOTION: "{app} is being promoted. Try again when `juju status` shows that it serves "
    "clients",
    Stage.REPLACED: "{app} was replaced by its promoted standby, and runs no cluster",
}
"""The reasons for an action that needs a cluster of the application's own."""

_NO_TAKEOVER = "{app} is not taking over a cluster. Check the application's name"
_WRONG_APPLICATION = {
    "take-over": "{app} already has a cluster or follows one. For a takeover, deploy a new "
    "application with the option take-over",
    "finish-take-over": _NO_TAKEOVER,
    "cancel-take-over": _NO_TAKEOVER,
    "promote": "{app} is not a standby. Run this on the application that has the option "
    "standby-of",
    "reinstate": "{app} has not been replaced by a standby. Run this on the primary that a "
    "promotion has stopped",
}
"""The reasons for an action that belongs to another role."""

_CANCELLED = "the takeover has already been cancelled"
_DONE = {
    ("take-over", "take-over"): "{app} has already taken over its cluster",
    ("cancel-take-over", "take-over"): "{app} has already taken over its cluster, and no old "
    "member is left to return to",
    ("cancel-take-over", "cancel-take-over"): _CANCELLED,
    ("finish-take-over", "cancel-take-over"): _CANCELLED,
    ("promote", "promote"): "{app} has already been promoted, and runs its own cluster",
    ("reinstate", "reinstate"): "{app} has already been reinstated. See `juju status`",
}
"""The reasons by the refused action and an entry of `Mode.done`."""

_NOT_STARTED = "the takeover has not started, so the old cluster is untouched"
_NEW_APPLICATION = "restore a backup into a new application without the option take-over"
_PRIMARY_LOST = (
    f"{_STAGES[Stage.STANDBY]}. If the primary is lost, {juju_run.quoted('{app}', 'promote')} "
    "previews a promotion"
)
_PROMOTING = f"{{app}} is being promoted, which restores its primary's newest data. {_FOLLOW}"
_MISTAKE = (
    f"{_STAGES[Stage.REPLACED]}. If the promotion was a mistake, "
    f"{juju_run.quoted('{app}', 'reinstate')} previews the way back"
)
_SPECIAL = {
    ("cancel-take-over", Stage.BEFORE_TAKEOVER): _NOT_STARTED,
    ("finish-take-over", Stage.BEFORE_TAKEOVER): _NOT_STARTED,
    ("restore", Stage.BEFORE_TAKEOVER): "{app} waits for a takeover. Instead, " + _NEW_APPLICATION,
    ("take-over", Stage.TAKEOVER): f"the takeover is already in progress. {_FOLLOW}",
    ("recover", Stage.TAKEOVER): "the charm cannot stop the old members during a takeover. To "
    "regain quorum, start the old members and the units' machines. If most are lost for good, "
    f"stop the others, and {_NEW_APPLICATION}",
    ("restore", Stage.TAKEOVER): "the charm cannot replace the old members' data during a "
    f"takeover. To bring back deleted keys, use undelete. Otherwise {_NEW_APPLICATION}",
    ("defrag", Stage.TAKEOVER): "the charm does not manage the old members during a takeover. If "
    "this cannot wait, use `etcdctl defrag` on one member at a time",
    ("recover", Stage.STANDBY): _PRIMARY_LOST,
    ("restore", Stage.STANDBY): _PRIMARY_LOST,
    **dict.fromkeys(
        (("upgrade", Stage.STANDBY), ("downgrade", Stage.STANDBY)),
        "{app} is a standby, which switches to a new etcd release by itself",
    ),
    ("recover", Stage.PROMOTION): _PROMOTING,
    ("restore", Stage.PROMOTION): _PROMOTING,
    ("open", Stage.PROMOTION): "{app} is being promoted, and its primary may still serve. The "
    f"promotion lets clients in when that is safe. {_FOLLOW}",
    ("promote", Stage.REPLACED): "{app} is the old primary. Its standby has already been promoted",
    ("open", Stage.REPLACED): _MISTAKE,
    ("recover", Stage.REPLACED): _MISTAKE,
    ("restore", Stage.REPLACED): _MISTAKE,
}

_REPEATS = {
    ("restore", Operation.RESTORE),
    ("recover", Operation.RESTORE),
    ("upgrade", Operation.UPGRADE),
    ("downgrade", Operation.UPGRADE),
}
_RISKS = {
    "delete-backup": ", and may still need the backup",
    "undelete": ", and may discard the restored keys",
}
_HALTED_BY_PAUSE = (Operation.UPGRADE, Operation.CA_ROTATION)


def describe_stage(action: str, mode: Mode) -> str:
    """Return why the mode's stage refuses the action. `{app}` stands for the application."""
    if action == "promote" and mode.role is Role.DRILL:
        return DRILL
    for earlier in mode.done:
        if reason := _DONE.get((action, earlier)):
            return reason
    special = _SPECIAL.get((action, mode.stage)) or _WRONG_APPLICATION.get(action)
    return special or _STAGES[mode.stage]


def describe_conflict(action: str, operation: Operation, mode: Mode) -> str:
    """Return why the operation refuses the action. `{app}` stands for the application."""
    subject = conflicts.SUBJECTS[operation]
    if action == "promote":
        return f"{{app}} is already being promoted. {_FOLLOW}"
    if action in _WRONG_APPLICATION:
        return _WRONG_APPLICATION[action]
    if (action, operation) in _REPEATS:
        return f"{subject} is already in progress. {_FOLLOW}"
    if operation is Operation.STALLED_RESTORE:
        return f"a restore or recovery has stalled{_RISKS.get(action, '')}. See `juju status`"
    if mode.paused and operation in _HALTED_BY_PAUSE:
        return f"{subject} is in progress. It cannot finish until you run {_RESUME}"
    if risk := _RISKS.get(action):
        return f"{subject} is in progress{risk}. {conflicts.TRY_AGAIN}"
    return conflicts.describe_wait(operation, mode)


def describe_ending(action: str, operation: Operation) -> str:
    """Return a warning that the action abandons the operation, or "" if that is its purpose."""
    if operation is Operation.TAKEOVER:
        return ""
    warning = f"{action} aborts {conflicts.SUBJECTS[operation]}"
    if operation is Operation.UPGRADE:
        warning += (
            " that is in progress. Each unit keeps the etcd release that it runs by then. "
            "Afterwards, `juju status` shows how to continue"
        )
    return warning
