"""Notices that a folder which held this application's backups is empty or gone.

An unmounted share looks like a new, empty folder, and accepts uploads. So each unit keeps a small
file about every folder in which it has seen backups.
"""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import re
from typing import TYPE_CHECKING

from backup import keeper_files
from machine import codec

if TYPE_CHECKING:
    import pathlib

    from backup.catalog.listing import Listing
    from backup.remote.settings import Settings

CAUSE = "missing"
# The lines of an rclone configuration that say where a store is, rather than how to log in.
_ADDRESS = re.compile(
    r"^\s*(?:type|endpoint|region|url|host|port|account|auth|remote|upstreams)\s*=.*", re.MULTILINE
)


@dataclasses.dataclass(frozen=True)
class _Seen:
    """What a folder held, in addition to its owner file.

    Attributes:
        oldest: the ID of its oldest backup, or "" if that is unknown.
        verified: it had a verified backup. The charm never deletes the newest such backup.
    """

    oldest: str = ""
    verified: bool = False


_SEEN = codec.Codec(_Seen)


class FolderMemory:
    """What this unit has seen in one folder of one remote.

    Attributes:
        name: identifies the store and the folder. New credentials do not change it.
    """

    def __init__(self, directory: pathlib.Path, remote: Settings, folder: str) -> None:
        store = [] if remote.path.startswith("/") else _ADDRESS.findall(remote.config)
        self.name = hashlib.sha256(repr((remote.path, folder, store)).encode()).hexdigest()[:16]
        self._file = directory / self.name

    @property
    def is_expected(self) -> bool:
        """Whether the folder is known to have been in use."""
        return self._file.exists()

    def expect(self) -> None:
        """Record that the folder is in use, without knowing its backups."""
        if not self.is_expected:
            self._write(_Seen())

    def remember(self, listing: Listing) -> None:
        """Record the contents of a folder that this application owns."""
        if listing.has_owner_file and listing.manifests:
            seen = _Seen(listing.manifests[-1].id, listing.protected_backup is not None)
            if seen != _SEEN.read_file(self._file):
                self._write(seen)

    def is_lost(self, listing: Listing) -> bool:
        """Return whether the folder has lost its contents in a way that pruning cannot explain.

        It need not be empty. The disk under a mount point may hold much older backups, or a backup
        whose upload began after the share was unmounted.
        """
        seen = _SEEN.read_file(self._file)
        if not self.is_expected or seen.oldest in listing.stored_ids:
            return False
        succeeded = any(_is_later(each, seen.oldest) for each in listing.stored_ids)
        return not listing.has_owner_file or (seen.verified and not succeeded)

    def _write(self, seen: _Seen) -> None:
        with contextlib.suppress(OSError):  # A full disk must not stop the backups.
            keeper_files.write(self._file, _SEEN.to_json(seen))


def _is_later(backup_id: str, other: str) -> bool:
    """Compare two backups by time and, because a clock may have been wrong, by revision."""
    if backup_id > other:
        return True
    return int(backup_id.split("-")[2][1:]) >= int(other.split("-")[2][1:])


def describe(location: str, application: str) -> str:
    """Return the cause and the way out, for a remote whose folder `is_lost`."""
    return (
        f"the earlier backups are missing from {location}. Mount its disk, or put them back. If "
        f"you deleted them on purpose, run `juju run {application}/leader create-backup "
        "start-over=true`"
    )
