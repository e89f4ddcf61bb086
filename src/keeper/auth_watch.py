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
    from collections.abc import Callable

log = logging.getLogger("etcd-keeper")

# The minimum seconds between two hooks that this module triggers. This is also the polling
# interval while authentication is enabled.
_SLOW = 60.0


class AuthWatch:
    """Triggers a hook when etcd's authentication setting differs from what the charm recorded.

    It does so only while this unit is the Juju leader.
    """

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._recorded = False
        self._paused_until = -math.inf

    def poll(self, inputs: keeper_files.Inputs) -> None:
        """Ask etcd whether authentication is enabled, unless polling is paused.

        Trigger a hook if the answer differs from what the charm has recorded.
        """
        recorded = inputs.auth_recorded
        if recorded == self._recorded and time.monotonic() < self._paused_until:
            return
        if not inputs.config.is_leader:
            return
        try:
            with worker.cluster_from_config(inputs.config).client() as client:
                enabled = client.auth_enabled()
        except (ValueError, errors.EtcdError) as error:  # the unit's status already shows these
            log.debug("Cannot determine whether authentication is enabled: %s", error)
            return
        if enabled != recorded:
            self._trigger_hook()
        # Poll less often while authentication is enabled, because etcd 3.4 then logs a warning for
        # each poll. Only an administrator can disable it.
        self._recorded = recorded
        self._paused_until = time.monotonic() + _SLOW if enabled or recorded else -math.inf
