"""Chooses the status that a unit shows at the end of a hook."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import msgspec

import errors
from backup import keeper_files
from cluster.model import advisory
from cluster.model.advisory import Advisory
from cluster.model.mode import Stage
from hook.backups.manager import BackupProblem
from hook.context.settings import SettingsError
from hook.lifecycle.machine_owner import ForeignEtcdError
from machine import codec, files, state_file, untrusted
from machine.state_file import StateFile
from relations.peer.schema import PeerError
from values import juju_run

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from cluster.plan import Plan
    from hook.certificates.manager import CertificateStatus
    from hook.context.unit import Node

ERROR_REASONS: dict[type[Exception], str] = {
    ForeignEtcdError: "machine",
    SettingsError: "configuration",
    PeerError: "relation",
    errors.EtcdError: "machine-tool",
}
"""The errors that block the unit, and their reason keys. Subclasses come before their bases."""
_DRILL = "this is a drill, which takes no backups and has stopped nothing"


class UnitStatus(msgspec.Struct, frozen=True):
    """A unit status. This is a stored record.

    Attributes:
        reason: the public reason key, for metrics and `health`. It may be empty.
        status: `active`, `waiting`, `maintenance` or `blocked`.
        advisories: those that only a full reconcile can find.
    """

    reason: str = ""
    status: str = ""
    message: str = ""
    advisories: tuple[Advisory, ...] = ()

    @property
    def printable(self) -> str:
        """The message without control characters. It may quote untrusted text."""
        return untrusted.printable(self.message)

    def render(self, unit: str, further: Iterable[Advisory] = ()) -> str:
        """Return the text for `juju status`. `further` advisories are ranked with its own."""
        found = (*self.advisories, *further)
        active = self.status == "active"
        message = self.message
        # If another unit owns the machine, the keeper's file has that unit's mode.
        is_ours = self.reason != ERROR_REASONS[ForeignEtcdError]
        with contextlib.suppress(errors.UnreadableError):  # The status must still be set.
            if is_ours and keeper_files.INPUTS.read().mode.drill:
                message = f"{message}; {_DRILL}"
        return untrusted.printable(advisory.add_to_status(message, found, unit, active=active))

    def save(self) -> None:
        """Save the status for the keeper and the actions, unless the disk is full."""
        if self.reason in ("", ERROR_REASONS[ForeignEtcdError]):
            return  # If another unit owns the machine, it owns these files too.
        with contextlib.suppress(OSError):
            keeper_files.REASON.write(self.reason)
            FILE.write(self)


_TEXT = codec.Form(sanitize=True)
_CODEC = codec.Codec(UnitStatus, {"message": _TEXT, "detail": _TEXT})
FILE = StateFile(
    files.MEMORY / "status.json",
    state_file.record(_CODEC),
    default=UnitStatus(),
    mode=0o600,
    folder_mode=0o755,
)


def from_error(error: Exception) -> UnitStatus:
    """Return the status of a hook that ended with one of `ERROR_REASONS`."""
    reason = next(name for kind, name in ERROR_REASONS.items() if isinstance(error, kind))
    return UnitStatus(reason, "blocked", str(error))


def list_problems(node: Node, others: Sequence[BackupProblem]) -> list[BackupProblem]:
    """Return the problems with the options, and then the `others`."""
    found: list[BackupProblem] = []
    remaining = list(others)
    for each in node.settings.problems:
        # The code that tried to use the remote knows best what happens to the backups meanwhile.
        same = [other for other in remaining if other.message.startswith(f"{each.cause}. ")]
        remaining = [other for other in remaining if each.cause not in other.message]
        delays = "take-over" in each.names and node.mode.stage is Stage.BEFORE_TAKEOVER
        message = same[0].message if same else each.message
        found.append(BackupProblem(message, reason="configuration", delays_start=delays))
    return sorted((*found, *remaining), key=lambda each: not each.delays_start)


def choose_status(
    plan: Plan, trusted: CertificateStatus, problems: Sequence[BackupProblem], unit: str
) -> UnitStatus:
    """Return the status of a completed hook, without its advisories.

    Certificate problems come first, because they stop etcd from serving. Backup and option
    problems are shown only if the unit would otherwise be active.
    """
    if not trusted.ready or trusted.blocked:
        return UnitStatus(
            "certificates", "blocked" if trusted.blocked else "waiting", trusted.message
        )
    if problems and (plan.status == "active" or problems[0].delays_start):
        first, *others = problems
        more = f"; for {len(others)} more, run {juju_run.quoted(unit, 'health')}" if others else ""
        status = "waiting" if all(each.waiting for each in problems) else "blocked"
        return UnitStatus(first.reason, status, first.message + more)
    return UnitStatus(plan.state.value, plan.status, plan.message)
