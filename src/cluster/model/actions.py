"""Every action, with what it changes and what it needs. `declaration` defines the words.

Give an action a need only if it could otherwise lose data, cost quorum or report a false success.
A command of `etcd-admin` uses the declaration of its action.
"""

from __future__ import annotations

from cluster.model.declaration import (
    CURRENT_RECORDS,
    NO_BOOTSTRAP,
    NO_DEFRAG,
    NO_OLD_MEMBERS,
    NO_PAUSE,
    NO_RESTORE,
    NO_RIVAL_CLUSTER,
    NO_UPGRADE,
    OWN_CLUSTER,
    RUNNING_CLUSTER,
    SERVING_CLUSTER,
    STEADY_MEMBERS,
    Action,
    Change,
    Flag,
    Override,
    Verdict,
    role,
)
from cluster.model.mode import Operation, Stage


def _despite_outdated_records(reason: str) -> Override:
    return Override(Verdict.RUNS, [Flag.OUTDATED], reason)


_READ_ONLY = Action(changes=[])
_ISSUES_CERTIFICATE = Action(
    changes=[Change.TRUST],
    exceptions=[_despite_outdated_records("You may need a certificate to check the data.")],
)
_UPGRADE_CHECK_NEEDS = [NO_OLD_MEMBERS, CURRENT_RECORDS]
_CHANGES_RELEASE = Action(
    changes=[Change.MEMBERS],
    needs=[OWN_CLUSTER, NO_BOOTSTRAP, NO_RESTORE, STEADY_MEMBERS, NO_DEFRAG, NO_PAUSE],
    preview_needs=_UPGRADE_CHECK_NEEDS,
)
_TIED_TO_THE_GENERATION = [
    Operation.BOOTSTRAP,
    Operation.TAKEOVER_CLEANUP,
    Operation.STALLED_RESTORE,
    Operation.UPGRADE,
]

SECTIONS = {
    "Most used": {
        "health": _READ_ONLY,
        "generate-client-certificates": _ISSUES_CERTIFICATE,
        "create-backup": Action(changes=[Change.BACKUPS], needs=[SERVING_CLUSTER]),
        "list-backups": _READ_ONLY,
        "restore": Action(
            changes=[Change.KEYS, Change.MEMBERS],
            needs=[role(Stage.NO_CLUSTER, Stage.OWN_CLUSTER)],
            aborts=_TIED_TO_THE_GENERATION,
            exceptions=[
                Override(Verdict.PREVIEW, [Stage.REPLACED], "A dry run starts no cluster.")
            ],
        ),
        "upgrade": _CHANGES_RELEASE,
    },
    "Inspect the cluster": {
        "member-list": _READ_ONLY,
        "endpoint-status": _READ_ONLY,
        "usage": _READ_ONLY,
        "check-machine": _READ_ONLY,
        "report": _READ_ONLY,
    },
    "Connect clients": {
        "endpoints": _READ_ONLY,
        "list-client-certificates": _READ_ONLY,
        "revoke-client-certificate": Action(
            changes=[Change.TRUST],
            exceptions=[_despite_outdated_records("A leaked certificate cannot wait.")],
        ),
        "check-authentication": _READ_ONLY,
    },
    "Manage CAs": {
        "certificates": _READ_ONLY,
        "rotate-ca": Action(
            changes=[Change.TRUST],
            needs=[OWN_CLUSTER, NO_BOOTSTRAP, NO_RESTORE, NO_UPGRADE, NO_PAUSE],
        ),
        "finish-rotation": Action(changes=[Change.TRUST]),
    },
    "Manage backups": {
        "snapshot": _READ_ONLY,
        "verify-backup": _READ_ONLY,
        "pin-backup": Action(
            changes=[Change.BACKUPS],
            exceptions=[_despite_outdated_records("It only protects a backup.")],
        ),
        "unpin-backup": Action(changes=[Change.BACKUPS]),
        "delete-backup": Action(changes=[Change.BACKUPS], needs=[NO_RESTORE]),
    },
    "Find and undo a mistake": {
        "history": _READ_ONLY,
        "preview": _READ_ONLY,
        "diff-backup": _READ_ONLY,
        "undelete": Action(changes=[Change.KEYS], preview_needs=[]),
    },
    "Repair and maintain": {
        "recover": Action(
            changes=[Change.KEYS, Change.MEMBERS],
            needs=[role(Stage.NO_CLUSTER, Stage.OWN_CLUSTER)],
            aborts=_TIED_TO_THE_GENERATION,
            exceptions=[_despite_outdated_records("It brings the records up to date.")],
        ),
        "restart": Action(changes=[Change.MEMBERS], needs=[RUNNING_CLUSTER, NO_PAUSE]),
        "member-remove": Action(changes=[Change.MEMBERS], needs=[RUNNING_CLUSTER]),
        "move-leader": Action(changes=[Change.MEMBERS], needs=[RUNNING_CLUSTER]),
        "compact": Action(
            changes=[Change.KEYS],
            needs=[RUNNING_CLUSTER],
            exceptions=[
                Override(Verdict.RUNS, NO_RESTORE.unmet_in, "It writes no key that could be lost.")
            ],
        ),
        "defrag": Action(
            changes=[Change.MEMBERS],
            needs=[RUNNING_CLUSTER, NO_OLD_MEMBERS, NO_RESTORE, STEADY_MEMBERS],
            exceptions=[
                Override(
                    Verdict.IF_FULL,
                    [Operation.PROMOTION, Operation.STALLED_RESTORE, *STEADY_MEMBERS.unmet_in],
                    "The full database may be what halts the operation.",
                )
            ],
        ),
        "alarm-list": _READ_ONLY,
        "alarm-disarm": Action(changes=[Change.MEMBERS], needs=[RUNNING_CLUSTER]),
    },
    "Control an upgrade": {
        "pre-upgrade-check": Action(changes=[], needs=_UPGRADE_CHECK_NEEDS),
        "pause-upgrade": Action(
            changes=[Change.MEMBERS],
            exceptions=[_despite_outdated_records("It only holds restarts back.")],
        ),
        "resume-upgrade": Action(changes=[Change.MEMBERS]),
        "downgrade": _CHANGES_RELEASE,
    },
    "Run a standby": {
        "export-credentials": Action(
            changes=[Change.TRUST], needs=[role(Stage.OWN_CLUSTER, Stage.REPLACED), NO_BOOTSTRAP]
        ),
        "promote": Action(
            changes=[Change.KEYS, Change.MEMBERS],
            needs=[role(Stage.STANDBY, Stage.PROMOTION)],
            aborts=[Operation.STALLED_RESTORE],
            exceptions=[
                Override(Verdict.RUNS, [Operation.PROMOTION], "It can repeat a stalled promotion.")
            ],
        ),
        "reinstate": Action(changes=[Change.MEMBERS], needs=[role(Stage.REPLACED)]),
    },
    "Take over a cluster": {
        "take-over": Action(
            changes=[Change.MEMBERS],
            needs=[role(Stage.NO_CLUSTER, Stage.BEFORE_TAKEOVER), NO_RESTORE],
        ),
        "finish-take-over": Action(
            changes=[Change.MEMBERS, Change.TRUST], needs=[SERVING_CLUSTER]
        ),
        "cancel-take-over": Action(
            changes=[Change.MEMBERS], needs=[role(Stage.TAKEOVER)], aborts=[Operation.TAKEOVER]
        ),
    },
    "Classic charm": {
        "package-client-credentials": _ISSUES_CERTIFICATE,
        "debug": _READ_ONLY,
    },
}
"""The actions under their headings in the manual."""

_ADMIN_ONLY = {"open": Action(changes=[Change.TRUST], needs=[NO_RIVAL_CLUSTER])}

ACTIONS = {
    name: action
    for section in (*SECTIONS.values(), _ADMIN_ONLY)
    for name, action in section.items()
}
