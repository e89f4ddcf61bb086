"""Warns the operator of `recover` if the backups have writes that the surviving disk lacks.

That happens when the survivor was down or cut off before the other members were lost.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import background
import errors
from backup.pitr import choice
from values import juju_run

if TYPE_CHECKING:
    from backup.pitr.recovery_points import RecoveryPoints
    from commands.framework.action_base import ActionHost

_TIMEOUT = 20.0  # seconds; a recovery must not depend on the remote


def compare(host: ActionHost, revision: int) -> str:
    """Return a warning about a disk at this revision, with a better command, or ""."""
    found: list[RecoveryPoints] = []
    with contextlib.suppress(errors.Error):
        backups = host.charm.build_backups(host.node)
        if backups.refusal:
            return ""
        operations = backups.build_operations()
        task = background.Task("list-backups")
        task.start(lambda: found.append(operations.recovery_points()))
        task.wait(_TIMEOUT)
    if not found:
        return "The backups cannot be read now, so the charm cannot tell if they are newer"
    plan = choice.find(found[0], choice.Newest(signed=True))
    if plan is None or plan.revision <= revision:
        return ""
    command = juju_run.command(host.application, "restore time=latest dry-run=true")
    return (
        f"WARNING: the backups reach revision {plan.revision}, but this disk's database ends at "
        f"{revision}. A restore may lose fewer writes: run `{command}`"
    )
