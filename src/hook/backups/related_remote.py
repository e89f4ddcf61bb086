"""Remembers the remote of the `s3-credentials` relation for a short time after its removal.

Terraform removes a relation just before the application, and a unit cannot tell that from an
operator who detaches a store for good. So scheduled backups stop at once, and only a removal that
follows soon sends its last writes there (`hook.backups.last_writes`).
"""

from __future__ import annotations

import json
import time

import msgspec
from msgspec import structs

from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from machine import files, state_file
from machine.state_file import StateFile

GRACE = 1800.0
"""Seconds after the relation's removal in which the last writes still go to its remote."""


class Target(msgspec.Struct, frozen=True):
    """A remote for the last writes.

    Attributes:
        archives: the cluster's changes are archived there.
        removed_at: the monotonic time at which this unit lost the relation, or 0.
    """

    settings: RemoteSettings
    archives: bool
    removed_at: float = 0.0

    @property
    def is_expired(self) -> bool:
        """Whether the relation was removed too long ago."""
        return 0 < self.removed_at < time.monotonic() - GRACE


def _parse(text: str) -> Target:
    settings, archives, removed_at = msgspec.json.decode(text, type=tuple[str, bool, float])
    try:
        return Target(RemoteSettings.from_json(settings), archives, removed_at)
    except RemoteError as error:
        raise ValueError(str(error)) from error


def _render(target: Target) -> str:
    return json.dumps([target.settings.to_json(), target.archives, target.removed_at])


FILE = StateFile(
    files.MEMORY / "related-remote.json",
    state_file.json_text(_parse, _render),
    default=None,
    mode=0o600,
    folder_mode=0o755,
)


def record_removal() -> None:
    """Note that there is no remote. Delete the credentials if `GRACE` has passed since then."""
    target = FILE.read()
    if target is None or target.is_expired:
        FILE.remove()
    elif not target.removed_at:
        FILE.write(structs.replace(target, removed_at=time.monotonic()))


def read_just_removed() -> Target | None:
    """Return the remote of a relation that was removed within `GRACE`, or None."""
    target = FILE.read()
    return None if target is None or target.is_expired else target
