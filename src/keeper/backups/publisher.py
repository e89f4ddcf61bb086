"""Holds the keeper's status, writes its file, and triggers a hook when a problem comes or goes."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from msgspec import structs

from backup import archiver_status, keeper_status

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

    from backup.keeper_status import LocalStatus, Status
    from keeper.host import Clock

log = logging.getLogger("etcd-keeper")

# If only timestamps and the revision have changed, the file is rewritten at most once in this many
# seconds.
_STATUS_INTERVAL = 15.0


class StatusPublisher:
    """The only writer of the keeper's status file.

    Attributes:
        status: the current status, which may be newer than the file.
        unit: this unit's name, or "" until the keeper is configured. No hook is triggered before.
    """

    def __init__(
        self,
        path: pathlib.Path,
        trigger_hook: Callable[[], object],
        local_status: Callable[[], LocalStatus | None],
        clock: Clock,
    ) -> None:
        """Continue from the status in the file. For `local_status`, see `BackupScheduler`."""
        self._file = keeper_status.FILE.at(path)
        self._archiver_file = archiver_status.FILE.beside(path)
        self._trigger_hook = trigger_hook
        self._local_status = local_status
        self._clock = clock
        self._written_at = 0.0
        self._written: Status | None = None  # the result of `_strip_times`
        before = self._file.read()
        # None makes the first `publish` report a change. That is needed if the previous keeper had
        # a problem: it may be over by now, but the unit's status shows it until a hook runs.
        self._problems: tuple[bool, bool, bool, str] | None = None
        failing, _, has_losses, backup_reason = problems = self._list_problems(before)
        if not (failing or has_losses or backup_reason):
            self._problems = problems
        self.unit = ""
        self.status = structs.replace(
            before,
            folder=structs.replace(before.folder, listed_at=0.0),
            archive=structs.replace(before.archive, checked_at=0.0),
        )

    def update(self, part: str, **changes: object) -> None:
        """Change some fields in one part of the status. The next `publish` writes them."""
        changed = structs.replace(getattr(self.status, part), **changes)
        self.status = structs.replace(self.status, **{part: changed})

    def publish(self, status: Status | None = None) -> None:
        """Write the current status or a new one. Trigger a hook if a problem has come or gone."""
        status = status or self.status
        self.status = status = structs.replace(
            status,
            at=self._clock.time(),
            unit=self.unit or status.unit,
            snapshots=self._local_status() or status.snapshots,
        )
        problems = self._list_problems(status)
        changed = problems != self._problems
        self._problems = problems
        stable = _strip_times(status)
        is_old = abs(status.at - self._written_at) > _STATUS_INTERVAL
        if changed or is_old or stable != self._written:
            self._written_at = status.at
            self._written = stable
            try:
                self._file.write(status)
            except OSError as error:  # this disk may be full while backups use another
                log.warning("Cannot write %s: %s", self._file, error.strerror)
        if changed and self.unit:
            self._trigger_hook()

    def _list_problems(self, status: Status) -> tuple[bool, bool, bool, str]:
        """Return the facts that the unit's status and its advisories depend on."""
        archive = self._archiver_file.read().problem_message(status.at)
        failing = bool(status.problem_message(status.at, archive))
        has_losses = bool(status.losses.vanished_count)
        return failing, status.snapshots.local_stuck, has_losses, status.backup_reason


def _strip_times(status: Status) -> Status:
    """Return the status without the fields that change on every poll."""
    return structs.replace(
        status,
        at=0.0,
        scheduler=structs.replace(status.scheduler, revision=0, next_at=0.0, paused_at=0.0),
        folder=structs.replace(status.folder, listed_at=0.0),
    )
