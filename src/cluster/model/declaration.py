"""The words in which an action is declared, and the verdicts that follow from them.

A *circumstance* is one fact about the mode: its stage, an operation in progress, the pause, or
outdated records. A *need* is defined by the circumstances in which it is not met.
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


Circumstance = Stage | Operation | Flag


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
    """

    def __init__(
        self,
        *,
        changes: Sequence[Change],
        needs: Sequence[Need] = (),
        preview_needs: Sequence[Need] | None = None,
        aborts: Sequence[Operation] = (),
        exceptions: Sequence[Override] = (),
    ) -> None:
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
