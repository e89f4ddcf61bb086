"""Every action, with what it changes and what it needs, and the verdicts that follow from that.

A *circumstance* is one fact about the mode: its stage, an operation in progress, the pause, or
outdated records. A *need* is defined by the circumstances in which it is not met.

Give an action a need only if it could otherwise lose data, cost quorum or report a false success.
A command of `etcd-admin` uses the declaration of its action.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Sequence
from typing import NamedTuple

from cluster.model.mode import RESTORES, Operation, Stage


class Flag(enum.Enum):
    """A circumstance that is neither a stage nor an operation."""

    PAUSED = "paused"
    OUTDATED = "outdated records"


type Circumstance = Stage | Operation | Flag


class Verdict(enum.Enum):
    """What an action does in one circumstance."""

    RUNS = "runs"
    ABORTS = "aborts"  # the action runs, and abandons the operation
    PREVIEW = "preview"  # only its preview runs
    IF_FULL = "if-full"  # it runs only under the NOSPACE alarm
    REFUSED = "refused"


class Need:
    """Something that an action needs, given by the circumstances in which it is not met."""

    def __init__(self, *unmet_in: Circumstance) -> None:
        self.unmet_in = unmet_in


def role(*stages: Stage) -> Need:
    """Return the need to be in one of these stages."""
    return Need(*(each for each in Stage if each not in stages))


OWN_CLUSTER = role(Stage.OWN_CLUSTER)
SERVING_CLUSTER = role(Stage.OWN_CLUSTER, Stage.TAKEOVER)
RUNNING_CLUSTER = role(Stage.OWN_CLUSTER, Stage.TAKEOVER, Stage.PROMOTION)
CURRENT_RECORDS = Need(Flag.OUTDATED)
NO_PAUSE = Need(Flag.PAUSED)
NO_BOOTSTRAP = Need(Operation.BOOTSTRAP)
NO_OLD_MEMBERS = Need(Stage.BEFORE_TAKEOVER, Stage.TAKEOVER, Operation.TAKEOVER)
NO_RESTORE = Need(Operation.PROMOTION, *RESTORES)
NO_UPGRADE = Need(Operation.UPGRADE)
NO_DEFRAG = Need(Operation.DEFRAG)
NO_RIVAL_CLUSTER = Need(Stage.PROMOTION, Stage.REPLACED)
"""No other application may be serving the same clients."""
STEADY_MEMBERS = Need(
    Operation.UPGRADE, Operation.CA_ROTATION, Operation.REMOVAL, Operation.JOIN, Operation.RESTART
)
"""Nothing else restarts, adds or removes members, so the action may take a member away."""


class Change(enum.Enum):
    """What an action can change."""

    KEYS = "keys"  # also their history
    MEMBERS = "members"  # the member list, or a member's process, files, leadership or alarms
    BACKUPS = "backups"
    TRUST = "trust"  # CAs, certificates, and who may connect


class Override(NamedTuple):
    """An exception to the verdicts that follow from a declaration. The manual shows `reason`."""

    verdict: Verdict
    during: Collection[Circumstance]
    reason: str


class Action:
    """The declaration of an action.

    Every change implies `CURRENT_RECORDS`, because outdated records may hide any other
    circumstance. A change of keys implies `NO_RESTORE`, because a restore would discard it.

    Args:
        changes: what it changes. Files that it writes for the operator do not count.
        needs: what it needs in addition.
        preview_needs: all that its preview needs, if that is less.
        aborts: the operations that it abandons instead of waiting for them.
        exceptions: the verdicts that do not follow from the above.
        in_drill: whether a drill accepts it.
    """

    def __init__(
        self,
        *,
        changes: Sequence[Change],
        needs: Sequence[Need] = (),
        preview_needs: Sequence[Need] | None = None,
        aborts: Sequence[Operation] = (),
        exceptions: Sequence[Override] = (),
        in_drill: bool = True,
    ) -> None:
        self.in_drill = in_drill
        self.changes = changes
        self.exceptions = exceptions
        self._needs = list(needs)
        if changes:
            self._needs.append(CURRENT_RECORDS)
        if Change.KEYS in changes:
            self._needs.append(NO_RESTORE)
        self._preview_needs = self._needs if preview_needs is None else preview_needs
        self._aborts = aborts

    def judge(self, circumstance: Circumstance) -> Verdict:
        """Return what the action does in this circumstance."""
        for exception in self.exceptions:
            if circumstance in exception.during:
                return exception.verdict
        if circumstance in self._aborts:
            return Verdict.ABORTS
        if any(circumstance in need.unmet_in for need in self._preview_needs):
            return Verdict.REFUSED
        if any(circumstance in need.unmet_in for need in self._needs):
            return Verdict.PREVIEW
        return Verdict.RUNS

    @property
    def always_runs(self) -> bool:
        """Whether the mode does not matter to the action."""
        return all(self.judge(each) is Verdict.RUNS for each in (*Stage, *Operation, *Flag))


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

ACTIONS = {
    "health": _READ_ONLY,
    "generate-client-certificates": _ISSUES_CERTIFICATE,
    "create-backup": Action(changes=[Change.BACKUPS], needs=[SERVING_CLUSTER]),
    "list-backups": _READ_ONLY,
    "restore": Action(
        changes=[Change.KEYS, Change.MEMBERS],
        needs=[role(Stage.NO_CLUSTER, Stage.OWN_CLUSTER)],
        aborts=_TIED_TO_THE_GENERATION,
        exceptions=[Override(Verdict.PREVIEW, [Stage.REPLACED], "A dry run starts no cluster.")],
    ),
    "upgrade": _CHANGES_RELEASE,
    "member-list": _READ_ONLY,
    "endpoint-status": _READ_ONLY,
    "usage": _READ_ONLY,
    "check-machine": _READ_ONLY,
    "report": _READ_ONLY,
    "endpoints": _READ_ONLY,
    "list-client-certificates": _READ_ONLY,
    "revoke-client-certificate": Action(
        changes=[Change.TRUST],
        exceptions=[_despite_outdated_records("A leaked certificate cannot wait.")],
    ),
    "check-authentication": _READ_ONLY,
    "certificates": _READ_ONLY,
    "rotate-ca": Action(
        changes=[Change.TRUST],
        needs=[OWN_CLUSTER, NO_BOOTSTRAP, NO_RESTORE, NO_UPGRADE, NO_PAUSE],
    ),
    "finish-rotation": Action(changes=[Change.TRUST]),
    "snapshot": _READ_ONLY,
    "verify-backup": _READ_ONLY,
    "pin-backup": Action(
        changes=[Change.BACKUPS],
        exceptions=[_despite_outdated_records("It only protects a backup.")],
    ),
    "unpin-backup": Action(changes=[Change.BACKUPS]),
    "delete-backup": Action(changes=[Change.BACKUPS], needs=[NO_RESTORE]),
    "history": _READ_ONLY,
    "preview": _READ_ONLY,
    "diff-backup": _READ_ONLY,
    "undelete": Action(changes=[Change.KEYS], preview_needs=[]),
    "recover": Action(
        changes=[Change.KEYS, Change.MEMBERS],
        needs=[role(Stage.NO_CLUSTER, Stage.OWN_CLUSTER)],
        aborts=_TIED_TO_THE_GENERATION,
        exceptions=[_despite_outdated_records("It brings the records up to date.")],
    ),
    "restart": Action(changes=[Change.MEMBERS], needs=[RUNNING_CLUSTER]),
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
    "pre-upgrade-check": Action(changes=[], needs=_UPGRADE_CHECK_NEEDS),
    "pause-upgrade": Action(
        changes=[Change.MEMBERS],
        exceptions=[_despite_outdated_records("It only holds restarts back.")],
    ),
    "resume-upgrade": Action(changes=[Change.MEMBERS]),
    "downgrade": _CHANGES_RELEASE,
    "export-credentials": Action(
        changes=[Change.TRUST],
        needs=[role(Stage.OWN_CLUSTER, Stage.REPLACED), NO_BOOTSTRAP],
        in_drill=False,  # The file would replace production's, and lead to no backups.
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
    "take-over": Action(
        changes=[Change.MEMBERS],
        needs=[role(Stage.NO_CLUSTER, Stage.BEFORE_TAKEOVER), NO_RESTORE],
    ),
    "finish-take-over": Action(changes=[Change.MEMBERS, Change.TRUST], needs=[SERVING_CLUSTER]),
    "cancel-take-over": Action(
        changes=[Change.MEMBERS], needs=[role(Stage.TAKEOVER)], aborts=[Operation.TAKEOVER]
    ),
    "package-client-credentials": _ISSUES_CERTIFICATE,
    "debug": _READ_ONLY,
    "open": Action(changes=[Change.TRUST], needs=[NO_RIVAL_CLUSTER]),  # only in `etcd-admin`
}
