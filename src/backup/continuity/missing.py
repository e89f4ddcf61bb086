"""Notices that a folder has lost this application's backups, and whether it is the wrong place.

An unmounted share looks like a new, empty folder, and accepts uploads. So each unit keeps a small
file about every folder in which it has seen backups.

A store may also expire old objects by itself. That takes the oldest backups and the owner file, or
everything if the cluster was off for long enough. It must not stop new backups.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
from typing import TYPE_CHECKING

import msgspec

from backup.catalog import manifest
from machine import codec, state_file
from machine.state_file import Durability, StateFile
from values import juju_run

if TYPE_CHECKING:
    import pathlib

    from backup.catalog.listing import Listing
    from backup.remote.settings import RemoteSettings

CAUSE = "missing"
# The lines of an rclone configuration that say where a store is, rather than how to log in.
_ADDRESS = re.compile(
    r"^\s*(?:type|endpoint|region|url|host|port|account|auth|remote|upstreams)\s*=.*", re.MULTILINE
)
# The rclone backends whose folders cannot be unmounted.
_OBJECT_STORES = ("s3", "swift", "azureblob", "google cloud storage", "gcs", "b2")


class _Seen(msgspec.Struct, frozen=True):
    """What a folder held.

    Attributes:
        oldest: the ID of its oldest backup, or "" if that is unknown.
        verified: it had a verified backup. The charm never deletes the newest such backup.
        newest: the ID of its newest backup, or "" if that is unknown.
        wrapper: the fingerprint of the remote's settings if it wraps another remote, or "".
    """

    oldest: str = ""
    verified: bool = False
    newest: str = ""
    wrapper: str = ""


_SEEN = StateFile(
    state_file.KEEPER_DIR / "folders/{digest}",
    state_file.record(codec.Codec(_Seen)),
    default=_Seen(),
    durability=Durability.ATOMIC,
    folder_mode=0o700,
)


class Remembered(msgspec.Struct, frozen=True):
    """What a unit remembers of a folder.

    Attributes:
        seen: what the folder held, or None if it is not known to have been in use.
        location: the remote, for messages.
        cannot_unmount: the folder is the right place even if it is empty.
        place: the folder's `FolderMemory.name`.
    """

    seen: _Seen | None = None
    location: str = ""
    cannot_unmount: bool = False
    place: str = ""

    def is_lost(self, listing: Listing) -> bool:
        """Return whether new backups could go to the wrong place, such as a bare mount point."""
        return not self.cannot_unmount and self.lacks_backups(listing)

    def lacks_backups(self, listing: Listing) -> bool:
        """Return whether the folder has neither the backups that it had, nor their successors.

        It need not be empty. The disk under a mount point may hold much older backups, or a single
        backup whose upload began after the share was unmounted.
        """
        seen = self.seen
        stored = listing.stored_ids
        if seen is None or seen.oldest in stored or seen.newest in stored:
            return False
        if listing.has_owner_file:
            return seen.verified and not any(_is_later(each, seen.oldest) for each in stored)
        return sum(each > (seen.newest or seen.oldest) for each in stored) <= 1


class FolderMemory:
    """The file with what this unit has seen in one folder of one remote.

    Attributes:
        name: identifies the store and the folder. New credentials do not change it.
        place: the same, but other remotes in the rclone configuration do not change it either.
    """

    def __init__(self, directory: pathlib.Path, remote: RemoteSettings, folder: str) -> None:
        store = [] if remote.path.startswith("/") else _ADDRESS.findall(remote.config)
        self.name = _digest(remote.path, folder, store)
        options = (item for name in remote.remote_names for item in remote.sections[name].items())
        address = sorted(item for item in options if _ADDRESS.match(f"{item[0]} ="))
        self.place = _digest(remote.path, folder, address)
        self._file = _SEEN.inside(directory, digest=self.name)
        backend = remote.store_options.get("type", "")
        self._is_object_store = backend in _OBJECT_STORES
        # With another password, a `crypt` remote shows another folder of the same bucket.
        self._wrapper = "" if remote.type == backend else remote.fingerprint

    @property
    def is_expected(self) -> bool:
        """Whether the folder is known to have been in use."""
        return self._file.exists()

    def read(self, location: str) -> Remembered:
        """Return what the file says. `location` names the remote in messages."""
        if not self.is_expected:
            return Remembered(location=location, place=self.place)
        seen = self._file.read()
        cannot_unmount = self._is_object_store and seen.wrapper == self._wrapper
        return Remembered(seen, location, cannot_unmount, self.place)

    def expect(self) -> None:
        """Record that the folder is in use, without knowing its backups."""
        if not self.is_expected:
            self._write(_Seen())

    def remember(self, listing: Listing) -> None:
        """Record the contents of a folder that this application owns."""
        if not listing.manifests or not (listing.has_owner_file or self.is_expected):
            return
        # A backup that was uploaded but not listed yet may have landed under the mount point.
        newest = next((m.id for m in listing.manifests if m.id in listing.times), "")
        verified = listing.protected_backup is not None
        seen = _Seen(listing.manifests[-1].id, verified, newest, self._wrapper)
        if seen != self._file.read():
            self._write(seen)

    def _write(self, seen: _Seen) -> None:
        with contextlib.suppress(OSError):  # A full disk must not stop the backups.
            self._file.write(seen)


def _digest(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]


def _is_later(backup_id: str, other: str) -> bool:
    """Compare two backups by time and, because a clock may have been wrong, by revision."""
    if backup_id > other:
        return True
    return manifest.parse_id(backup_id).revision >= manifest.parse_id(other).revision


def describe(location: str, application: str) -> str:
    """Return the cause and the way out, for a remote whose folder `is_lost`."""
    start_over = juju_run.quoted(application, "create-backup start-over=true")
    return (
        f"the earlier backups are missing from {location}. Mount its disk, or put them back. If "
        f"you deleted them on purpose, run {start_over}"
    )
