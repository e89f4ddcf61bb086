"""Writes the keeper's status file, and notices when the unit's status must change."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from msgspec import structs

from backup import keeper_status

if TYPE_CHECKING:
    import pathlib

    from backup.keeper_status import Status

log = logging.getLogger("etcd-keeper")

# If only timestamps and the revision have changed, the file is rewritten at most once in this many
# seconds.
_INTERVAL = 15.0


class StatusWriter:
    """Remembers what the status file holds."""

    def __init__(self, path: pathlib.Path) -> None:
        self._file = keeper_status.FILE.at(path)
        self._written_at = 0.0
        self._written: Status | None = None  # without the fields that change on every poll
        self._problems = False, self._file.read().local_stuck, False

    def write(self, status: Status, archive_problem: str) -> bool:
        """Write the status if needed. Return whether a problem has appeared or cleared."""
        stable = structs.replace(
            status, at=0.0, revision=0, next_at=0.0, paused_at=0.0, listed_at=0.0
        )
        failing = bool(status.problem_message(status.at, archive_problem))
        problems = failing, status.local_stuck, bool(status.vanished)
        changed = problems != self._problems
        self._problems = problems
        if changed or stable != self._written or abs(status.at - self._written_at) > _INTERVAL:
            self._written_at = status.at
            self._written = stable
            try:
                self._file.write(status)
            except OSError as error:  # this disk may be full while backups use another
                log.warning("Cannot write %s: %s", self._file, error.strerror)
        return changed
