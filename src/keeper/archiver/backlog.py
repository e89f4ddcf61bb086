"""Measure the changes that a watch would have to catch up on.

etcd loads all of them at once, and applies no writes meanwhile. Its API does not report their
size, so they are measured in the database file of this unit's member. That also brings them into
the page cache.
"""

from __future__ import annotations

import logging
import pathlib
import sys

from cluster.maintenance import blocking
from etcd.datadir.root import DataRoot
from etcd.storage import bbolt_live
from machine import users

log = logging.getLogger("etcd-archiver")


def is_too_large(data_root: pathlib.Path, after: int) -> bool:
    """Return whether watching the revisions after `after` would block a member for too long.

    Return False if they cannot be measured, so that the archive has no needless gap.
    """
    data_dir = DataRoot(data_root).etcd_dir
    try:
        with users.reading_as_owner(data_dir):
            return not blocking.is_allowed(measure(data_dir / "member" / "snap" / "db", after))
    except (OSError, ValueError) as error:
        log.info("Cannot measure the changes after revision %d: %s", after, error)
        return False


def measure(database: pathlib.Path, after: int) -> int:
    """Return the bytes of the changes after a revision. Stop counting once they are too many."""
    size = 0
    for row in bbolt_live.iter_rows(database, after + 1, sys.maxsize):
        size += len(row.value)
        if not blocking.is_allowed(size):
            break
    return size
