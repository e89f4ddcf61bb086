"""Finds out for `recover` whether the backups have writes that the surviving disk lacks.

That happens when the survivor was down or cut off before the other members were lost.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import background
import errors
from backup.pitr import choice

if TYPE_CHECKING:
    from backup.pitr.recovery_points import RecoveryPoints
    from commands.framework.action_base import ActionHost

_TIMEOUT = 20.0  # seconds; a recovery must not depend on the remote


def find_revision(host: ActionHost) -> int | None:
    """Return the revision that the backups reach, 0 without any, or None if that is unknown."""
    found: list[RecoveryPoints] = []
    with contextlib.suppress(errors.Error):
        backups = host.charm.build_backups(host.node)
        if backups.refusal:
            return 0
        operations = backups.build_operations()
        task = background.Task("list-backups")
        task.start(lambda: found.append(operations.recovery_points()))
        task.wait(_TIMEOUT)
    if not found:
        return None
    plan = choice.find(found[0], choice.Newest(signed=True))
    return plan.revision if plan else 0
