"""Measure the changes that a watch would have to catch up on.

etcd loads all of them at once, and applies no writes meanwhile. Its API does not report their
size, so they are measured in the database file of this unit's member. That also brings them into
the page cache. The keeper may not read that file, so a child process reads it as etcd's user.
"""

from __future__ import annotations

import logging
import os
import pathlib
import pwd
import sys

import errors
from cluster.maintenance import blocking
from etcd.datadir.root import DataRoot
from etcd.server import service
from etcd.storage import bbolt_live
from machine import processes

log = logging.getLogger("etcd-archiver")


def is_too_large(data_root: pathlib.Path, after: int) -> bool:
    """Return whether watching the revisions after `after` would block a member for too long.

    Return False if they cannot be measured, so that the archive has no needless gap.
    """
    database = DataRoot(data_root).etcd_dir / "member" / "snap" / "db"
    command = processes.python("keeper.archiver.backlog", str(database), str(after))
    try:
        return not blocking.is_allowed(int(processes.check_output(command)))
    except errors.ToolError as error:
        log.info("Cannot measure the changes after revision %d: %s", after, error.output or error)
        return False


def measure(database: pathlib.Path, after: int) -> int:
    """Return the bytes of the changes after a revision. Stop counting once they are too many."""
    size = 0
    for row in bbolt_live.iter_rows(database, after + 1, sys.maxsize):
        size += len(row.value)
        if not blocking.is_allowed(size):
            break
    return size


def main(database: pathlib.Path, after: int) -> None:
    """Print the result of `measure`."""
    try:
        if not os.access(database, os.R_OK):
            user = pwd.getpwnam(service.USER)
            os.setgid(user.pw_gid)
            os.setuid(user.pw_uid)
        sys.stdout.write(f"{measure(database, after)}\n")
    except (KeyError, OSError, ValueError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]), int(sys.argv[2]))
