"""Tell an operator who named a folder without backups which folders have some."""

from __future__ import annotations

import contextlib
import difflib
from typing import TYPE_CHECKING

from backup.catalog import listing
from backup.pitr import archive
from backup.remote.error_map import RemoteError
from machine import untrusted

if TYPE_CHECKING:
    from backup.remote import rclone

_DEPTH = 4  # finds a cluster's folder of up to three names; the default has two
_MAX_LISTED = 10


def describe_empty(remote: rclone.Remote, folder: str) -> str:
    """Return the message for a folder without backups. Similar folders are named first."""
    message = f"there is no backup in the folder {folder} of {remote.location}"
    others = sorted(
        _find_clusters(remote) - {folder},
        key=lambda name: (-difflib.SequenceMatcher(None, folder, name).ratio(), name),
    )
    if not others:
        return f"{message}. Check cluster-name, and that any share is mounted"
    names = ", ".join(untrusted.printable(name, 120) for name in others[:_MAX_LISTED])
    more = f" and {len(others) - _MAX_LISTED} more" if len(others) > _MAX_LISTED else ""
    return f"{message}. To read another folder, give cluster-name as one of {names}{more}"


def _find_clusters(remote: rclone.Remote) -> set[str]:
    suffix = f"/{listing.SNAPSHOTS}"
    with contextlib.suppress(RemoteError):  # The credentials may allow only one folder.
        found = remote.list_folders(_DEPTH, skipped=archive.FOLDER)
        return {name.removesuffix(suffix) for name in found if name.endswith(suffix)}
    return set()
