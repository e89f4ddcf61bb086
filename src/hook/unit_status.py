"""Chooses the status that a unit shows at the end of a hook."""

from __future__ import annotations

import contextlib
import dataclasses
from typing import TYPE_CHECKING

import errors
from backup import keeper_files
from hook.context.settings import SettingsError
from hook.lifecycle.machine_owner import ForeignEtcdError
from machine import files, untrusted
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from cluster.plan import Plan
    from hook.backups.manager import Problem
    from hook.certificates.manager import CertificateStatus

ERROR_REASONS: dict[type[Exception], str] = {
    ForeignEtcdError: "machine",
    SettingsError: "configuration",
    PeerError: "relation",
    errors.EtcdError: "machine-tool",
}
"""The errors that block the unit, and their reason keys. Subclasses come before their bases."""


@dataclasses.dataclass(frozen=True)
class UnitStatus:
    """A unit status.

    `status` is `active`, `waiting`, `maintenance` or `blocked`. `reason` is the key in
    `cluster.status.reasons`, for metrics and `health`, and may be empty.
    """

    reason: str
    status: str
    message: str

    @property
    def printable(self) -> str:
        """The message without control characters. It may quote untrusted text."""
        return untrusted.printable(self.message)

    def with_note(self, note: str) -> UnitStatus:
        """Return the status with a note at the end, unless the message already includes it."""
        if note in self.message:
            return self
        return dataclasses.replace(self, message=f"{self.message}; {note}")

    def save_reason(self) -> None:
        """Save the reason key for the keeper and the actions, unless the disk is full."""
        if self.reason in ("", ERROR_REASONS[ForeignEtcdError]):
            return  # If another unit owns the machine, it owns this file too.
        with contextlib.suppress(OSError):
            files.ensure_dir(keeper_files.REASON.parent)
            files.write(keeper_files.REASON, self.reason, 0o644)


def from_error(error: Exception) -> UnitStatus:
    """Return the status of a hook that ended with one of `ERROR_REASONS`."""
    reason = next(name for kind, name in ERROR_REASONS.items() if isinstance(error, kind))
    return UnitStatus(reason, "blocked", str(error))


def choose_status(
    plan: Plan,
    trusted: CertificateStatus,
    problem: Problem | None,
    notice: str,
) -> UnitStatus:
    """Return the status of a completed hook.

    Certificate problems come first, because they stop etcd from serving. Backup and option
    problems are shown only if the unit would otherwise be active. `notice` is why the last
    restore failed, another notice, or "".
    """
    if not trusted.ready or trusted.blocked:
        return UnitStatus(
            "certificates", "blocked" if trusted.blocked else "waiting", trusted.message
        )
    if problem and plan.status == "active":
        return UnitStatus(
            problem.reason, "waiting" if problem.waiting else "blocked", problem.message
        )
    text = "; ".join(filter(None, [plan.message, notice, trusted.message]))
    return UnitStatus(plan.state.value, plan.status, text)
