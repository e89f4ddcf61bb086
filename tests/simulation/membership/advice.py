"""Checks that the command in a status loses no more writes than the best available command.

Revisions rise across generations, so the best command is the one that keeps the highest revision.
"""

from __future__ import annotations

import re

from simulation.membership.simulator import Violation

_COMMAND = re.compile(r"`juju run \S+ (recover|restore [a-z-]+=latest)")
RECOVER, RESTORE = "recover", "restore time=latest"


def kept_revisions(world) -> dict[str, int]:
    """Return the revision that each available command would bring the cluster back with."""
    token = world.generation.token
    disks = [
        m.current.revision
        for m in world.machines.values()
        if m.alive and m.current and m.current.token == token and m.broken != "corrupt"
    ]
    backup = max((b.revision for b in world.backups if b.cluster_id == token), default=0)
    archived = max(backup, world.archived.get(token, 0)) if backup else 0
    kept = {"restore backup-id=latest": backup, RESTORE: archived}
    if disks and not world.acknowledges():
        kept[RECOVER] = max(*disks, archived)  # Its preview advises a restore if that keeps more.
    return kept


def check(world, message: str) -> None:
    """Raise `Violation` if the message leads to a command that loses more writes than another."""
    for command in _COMMAND.findall(message) if world.generation else ():
        kept = kept_revisions(world)
        best = max(kept, key=kept.get)
        if kept.get(command, kept[best]) < kept[best]:
            raise Violation(f"advises {command}, but {best} loses less: {message}")
