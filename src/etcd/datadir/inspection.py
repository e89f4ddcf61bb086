"""What a data directory holds, read while no etcd runs on it."""

from __future__ import annotations

import contextlib
import errno
import os
import pathlib
import stat
import struct

import errors
from cluster.model.view import DiskFacts
from etcd.storage import bbolt, wal
from etcd.storage.bbolt import FormatError
from machine import files

CLOSED = "closed"
"""Lies beside `etcd/` in data that no client may reach yet: the systemd unit looks for it."""
ETCD = "etcd"
_LACKS = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.EINTR)
"""What the machine lacked for a moment, whatever the disk holds."""


def has_data(data_dir: pathlib.Path) -> bool:
    """There is a write-ahead log: etcd knows who it is and ignores `initial-*`."""
    return bool(wal.logs(data_dir))


def is_untouched(data_dir: pathlib.Path) -> bool:
    """Whether etcd has not begun with a data directory yet.

    It makes an empty database before it asks to join. What cannot be listed may hold all.
    """
    unread: list[OSError] = []
    walk = os.walk(data_dir, onerror=unread.append)
    inside = (pathlib.Path(at, name) for at, dirs, names in walk for name in dirs + names)
    written = [path for path in inside if path.is_symlink() or not path.is_dir()]
    if any(not isinstance(error, FileNotFoundError) for error in unread):
        return False
    database = _database(data_dir)
    return not written or (written == [database] and is_empty(database))


def cluster_version(data_dir: pathlib.Path) -> str:
    """Version of its cluster as a member's database has it, `3.5.0`; "" where that is not known.

    No earlier etcd starts with this data. A running one may change pages under our eyes.
    """
    with contextlib.suppress(OSError, ValueError), bbolt.File(_database(data_dir)) as file:
        return (file.get(file.bucket(b"cluster"), b"clusterVersion") or b"").decode()
    return ""


def database_size(data_dir: pathlib.Path) -> int:
    """Bytes of a member's database, 0 without one."""
    with contextlib.suppress(OSError):
        return _database(data_dir).lstat().st_size
    return 0


def _database(data_dir: pathlib.Path) -> pathlib.Path:
    return data_dir / "member" / "snap" / "db"


def is_empty(database: pathlib.Path) -> bool:
    """Whether a database without a log holds nothing; one that cannot be read may hold all."""
    try:
        if not stat.S_ISREG(database.lstat().st_mode):
            return False
        with bbolt.File(database) as file:
            return bbolt.revision(file) <= 1
    except (OSError, ValueError):
        return database.lstat().st_size == 0


def disk_facts(data_dir: pathlib.Path) -> DiskFacts | None:
    """How far a data directory got: its log, and revision and size of its store.

    It only reads. Beside a running etcd the answer may be slightly old. A log that ends in the
    middle of a record is read up to there, as etcd does.

    Args:
        data_dir: etcd's `--data-dir`.

    Returns:
        None when there is no data.

    Raises:
        errors.DataError: the log or the database cannot be read.
        errors.UnreadError: the machine lacks what it takes to read them.
    """
    database = _database(data_dir)
    try:
        if not wal.logs(data_dir) and not database.exists():
            return None
        term, index = wal.last_entry(data_dir)
    except (ValueError, OSError) as error:
        raise _unread(f"the log of {data_dir}", error) from error
    return DiskFacts(term, index, _revision(database), database_size(data_dir))


def database_facts(data_dir: pathlib.Path) -> DiskFacts:
    """Return what the database file alone holds; all zeros if it cannot be read.

    Raises:
        errors.UnreadError: the machine lacks the resources to read it.
    """
    try:
        return DiskFacts(0, 0, _revision(_database(data_dir)), database_size(data_dir))
    except errors.DataError:
        return DiskFacts(0, 0, 0)


def _revision(database: pathlib.Path) -> int:
    """Return the revision in a database file, or 0 if there is no such file."""
    revision = 0
    for attempt in range(3):  # a running etcd may change pages under our eyes
        try:
            with bbolt.File(database) as file:
                revision = bbolt.revision(file)
            break
        except FileNotFoundError:
            break
        except (FormatError, OSError, struct.error) as error:
            if attempt == 2:
                raise _unread(f"the database {database}", error) from error
    return revision


def _unread(what: str, error: Exception) -> errors.EtcdError:
    """What cannot be read counts as unusable, unless the machine is to blame."""
    lacks = isinstance(error, OSError) and error.errno in _LACKS
    return (errors.UnreadError if lacks else errors.DataError)(f"{what} cannot be read: {error}")


def opened(folder: pathlib.Path) -> bool:
    """Take the mark of closed data away, for good."""
    try:
        (folder / CLOSED).unlink()
    except FileNotFoundError:
        return False
    files.fsync(folder)
    return True
