"""Lets clients into a confirmed restore at the very start of a hook.

Clients are locked out until a hook on each unit sees the confirmation, and a hook spends most of
its time importing modules. So this runs before those imports, and does nothing unless etcd is on
hold, which means that it rejects all clients. It is only a shortcut: the planner's `Open` step
does the same later in the hook.
"""

from __future__ import annotations

import contextlib
import os
import pathlib

import errors
from etcd.server import hold
from machine import juju_exec
from relations.peer import direct_read

_SKIPPABLE_HOOKS = ("hooks/cluster-relation-changed", "hooks/update-status")
# After etcd starts to block clients for a restore, hooks may be skipped for this many seconds.
# This is much shorter than the time for which the planner lets clients stay blocked.
_SKIP_PERIOD = 15.0
_RETRY_DELAY = 5.0  # seconds


def release_if_confirmed() -> bool:
    """Let clients in if this unit's etcd is blocking them and the restore is confirmed.

    Returns:
        Whether the hook should end at once. A hook that started just before the leader confirmed
        the restore never sees the confirmation, because Juju gives each hook a fixed view of the
        databags. Such a hook would only delay the next hook.
    """
    token = hold.requested_for() if hold.is_active() else ""
    if not token:
        return False
    unit = os.environ["JUJU_UNIT_NAME"]
    with contextlib.suppress(errors.Error, OSError):  # The rest of the hook reports any problem.
        record = direct_read.read_record(unit.partition("/")[0], "generation")
        if record.token != token:
            return False
        if record.confirmed:
            hold.release()
        elif _only_waits():
            juju_exec.schedule_hook(_RETRY_DELAY, unit, pathlib.Path.cwd())
            return True
    return False


def _only_waits() -> bool:
    """Return whether this hook has nothing to do until the leader confirms the restore."""
    return (
        os.environ.get("JUJU_DISPATCH_PATH") in _SKIPPABLE_HOOKS
        and not any(name.startswith("ETCD_ADMIN_") for name in os.environ)
        and 0 <= hold.seconds_since_request() < _SKIP_PERIOD
        and not direct_read.is_leader()
    )
