"""Ends a hook at its very start if the unit only waits for the others to prepare a restore.

Each unit that becomes ready causes a hook on every other unit, and Juju runs them one after the
other. Only the last of these hooks on the Juju leader has work to do. The rest would merely delay
the restore.

Skipping a hook loses nothing. `record` is called only when a full reconcile is scheduled, and that
reconcile reads all databags again.
"""

from __future__ import annotations

import contextlib
import os

import errors
from machine import files
from relations.peer import direct_read

MARKER = files.MEMORY / "prepared"
"""Holds the token of the proposal for which this unit has prepared its data."""


def record(token: str) -> None:
    """Record that this unit has nothing to do until a proposed restore is decided.

    `token` identifies the proposal.
    """
    with contextlib.suppress(OSError):  # Without the marker, hooks run in full.
        files.write(MARKER, token)


def clear() -> None:
    """Let the next hook run in full."""
    MARKER.unlink(missing_ok=True)


def can_skip_hook() -> bool:
    """Return whether this hook can end at once, because the unit is waiting for a restore.

    This requires that the restore passed to `record` is still the proposed one.
    """
    if os.environ.get("JUJU_DISPATCH_PATH") != "hooks/cluster-relation-changed":
        return False
    this_unit = os.environ["JUJU_UNIT_NAME"]
    with contextlib.suppress(errors.Error, OSError):  # The rest of the hook reports any problem.
        token = MARKER.read_text()
        proposal = direct_read.read_record(this_unit.partition("/")[0], "proposal")
        if proposal.token != token:
            return False
        if not direct_read.is_leader():
            return True
        others = [direct_read.read_unit(f.unit) for f in proposal.founders if f.unit != this_unit]
        failed = any(unit.failure and unit.failure.of == token for unit in others)
        return not failed and any(unit.prepared != token for unit in others)
    return False
