"""Triggers a hook on the Juju leader when authentication is enabled or disabled.

The hook records the flag in the peer relation, which survives the loss of every machine. Automatic
recovery reads it there, because no backup may have been taken since the change.
"""

from __future__ import annotations

import logging
import math
import time
from typing import TYPE_CHECKING

import errors
from backup import keeper_files, worker

if TYPE_CHECKING:
    import pathlib
    import threading
    from collections.abc import Callable

log = logging.getLogger("etcd-keeper")

_POLL = 5.0  # seconds between two polls while authentication is recorded as disabled
# The minimum seconds between two hooks that this module triggers. This is also the polling
# interval while authentication is enabled.
_SLOW = 60.0


class AuthWatch:
    """Triggers a hook when etcd's authentication setting differs from what the charm recorded.

    It does so only while this unit is the Juju leader.
    """

    def __init__(
        self, wake: Callable[[], object], config: pathlib.Path = keeper_files.CONFIG
    ) -> None:
        """Create the watch.

        Args:
            wake: triggers a hook.
            config: the keeper's configuration file.
        """
        self._wake = wake
        self._config = config
        self._recorded = False
        self._paused_until = -math.inf

    def run(self, stop: threading.Event) -> None:
        """Poll until `stop` is set."""
        while not stop.wait(_POLL):
            try:
                self.poll()
            except (OSError, ValueError, errors.EtcdError) as error:  # noqa: PERF203
                log.debug("cannot tell whether authentication is enabled: %s", error)

    def poll(self) -> None:
        """Ask etcd whether authentication is enabled, unless polling is paused.

        Trigger a hook if the answer differs from what the charm has recorded.

        Raises:
            errors.EtcdError: etcd does not respond, or the hook cannot be triggered.
            ValueError: the keeper has no configuration.
            OSError: the marker file cannot be written.
        """
        recorded = keeper_files.AUTH_RECORDED.exists()
        if recorded == self._recorded and time.monotonic() < self._paused_until:
            return
        config = keeper_files.Config.read(self._config)
        if not config.leads:
            return
        with worker.cluster_from_config(config).client() as client:
            enabled = client.auth_enabled()
        if enabled != recorded:
            keeper_files.AUTH_CHANGED.touch()
            self._wake()
        # Poll less often while authentication is enabled, because etcd 3.4 then logs a warning for
        # each poll. No data is exposed if the charm is late to notice that authentication was
        # disabled.
        self._recorded = recorded
        self._paused_until = time.monotonic() + _SLOW if enabled or recorded else -math.inf
