"""The archiver's process, as the keeper sees it."""

from __future__ import annotations

import contextlib
import json
from typing import TYPE_CHECKING

from keeper.backups.election import SuccessorWatch
from machine import processes

if TYPE_CHECKING:
    import pathlib

    from backup.keeper_files import Config
    from keeper.archiver.start import Base

_STOP_TIMEOUT = 10.0  # seconds that the archiver has to exit


class ArchiverProcess:
    """A running archiver, which is stopped as soon as another unit is elected."""

    def __init__(self, config: Config, base: Base, status: pathlib.Path) -> None:
        """Start the process. For `status`, see `ArchiverSupervisor`."""
        self._process = processes.start(
            processes.python("keeper.archiver"),
            stdin=processes.PIPE,
            stderr=None,
            environment=processes.MALLOC_SETTINGS,
            session=True,
        )
        settings = {
            "config": config.to_json(),
            "status": str(status),
            "spool": str(status.with_suffix("")),
            "base": base,
        }
        assert self._process.stdin  # noqa: S101
        # A process that has already exited is reported like any other exit.
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.write(json.dumps(settings).encode() + b"\n")
            self._process.stdin.flush()
        self._watch = SuccessorWatch(config, self._end)

    @property
    def has_exited(self) -> bool:
        """Whether the process is gone."""
        return self._process.poll() is not None

    @property
    def is_replaced(self) -> bool:
        """Whether it was told to exit because another unit is elected."""
        return self._watch.fired

    def stop(self) -> None:
        """Let the archiver upload its last segment, and then kill it and its children."""
        self._watch.close()
        self._end()

    def _end(self) -> None:
        process = self._process
        assert process.stdin  # noqa: S101
        if process.stdin.closed:  # Another thread has done so, and the ID may be in use again.
            process.wait()
            return
        with contextlib.suppress(OSError):
            process.stdin.close()
        processes.kill_session(process, _STOP_TIMEOUT)
