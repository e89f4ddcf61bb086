"""Keeps an object that seldom changes from being deleted by a bucket's expiry rule."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from backup.remote import error_map
from values.durations import DAY

if TYPE_CHECKING:
    from backup.remote import rclone


def renew(folder: rclone.Remote, name: str, data: bytes) -> None:
    """Write an existing object again if it is over a day old, unless the store forbids that.

    Raises:
        RemoteError: the remote fails.
    """
    entry = folder.find(name)
    if entry and time.time() - entry.modified > DAY:
        with error_map.ignore_protected():
            folder.put_bytes(name, data)
