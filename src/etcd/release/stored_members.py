"""Prevent and detect false entries in the database's list of removed members.

etcd 3.4 saves its raft position in the database with a change to a key, but not with a change of
membership. If members have joined since the last write, 3.5 therefore applies their joins again at
its first start. After each join it marks as removed every stored member that has not joined yet.
The next join adds that member again, but leaves the mark.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from etcd.storage import bbolt, bbolt_live

if TYPE_CHECKING:
    import pathlib

    from etcd.client.api import Client

_KEY = "/etcd-charm/upgrade"


def save_raft_position(member: Client) -> None:
    """Make etcd 3.4 save its raft position, by writing and deleting a key.

    `member` must be connected only to the member in question, which responds once it has applied
    the write.
    """
    member.put(_KEY, "")
    member.delete(_KEY)


def marked_removed(database: pathlib.Path) -> tuple[int, ...]:
    """Return the IDs that a database lists both as members and as removed; none if unreadable."""
    with contextlib.suppress(OSError, ValueError):
        return bbolt_live.read(database, _read_marks)
    return ()


def _read_marks(file: bbolt.File) -> tuple[int, ...]:
    removed = file.bucket(b"members_removed")
    return tuple(int(key, 16) for key in file.rows(b"members") if file.get(removed, key))
