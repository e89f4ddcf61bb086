"""Ends this unit's archiving as soon as another unit is elected.

The scheduler cannot do that itself: it may be paused, waiting after an error, or in a backup that
takes hours. A vacant election key ends nothing. Until there is a successor, only this archiver can
keep the archive free of gaps, for example by spooling changes while the remote is down.
"""

from __future__ import annotations

import contextlib
import logging
import threading
from typing import TYPE_CHECKING

import background
import errors
from backup import worker
from keeper.backups import election

if TYPE_CHECKING:
    from collections.abc import Callable

    from backup.keeper_files import Config

log = logging.getLogger("etcd-keeper")

_INTERVAL = 1.0  # seconds between checks of the election
DELAY = 3.0
"""Seconds that a newly elected unit gives its predecessor to notice, and to finish."""


class SuccessorWatch:
    """Calls `stop` from a background task when another unit is elected, or the task fails.

    Attributes:
        fired: `stop` has been called.
    """

    def __init__(self, config: Config, stop: Callable[[], object]) -> None:
        self._config = config
        self._stop = stop
        self._closed = threading.Event()
        self.fired = False
        if any(url != config.local for url in config.endpoints):
            background.Task("archive-handover").start(self._watch, lambda _: self._fire())

    def close(self) -> None:
        """End the watch, without waiting for a request that is in progress."""
        self._closed.set()

    def _watch(self) -> None:
        with worker.cluster_from_config(self._config).client() as client:
            while not self.fired and not self._closed.wait(_INTERVAL):
                # While no member responds, the archiver receives no changes either.
                with contextlib.suppress(errors.EtcdError):
                    if election.is_other_elected(client, self._config):
                        log.info("Stopping the archiver, because another unit is elected")
                        self._fire()

    def _fire(self) -> None:
        self.fired = True
        self._stop()
