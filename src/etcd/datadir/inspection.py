"""Read facts about a data directory from its files, without asking etcd."""

from __future__ import annotations

import contextlib
import errno
import os
import pathlib
import re
import stat

import msgspec

import errors
from cluster.analysis.identity import DataIds
from cluster.maintenance.room import WAL_FILE, Room
from cluster.model.unit_record import DiskFacts, StoredMembers
from etcd.storage import bbolt, bbolt_live, wal
from etcd.storage.bbolt import FormatError
from machine import codec, files, state_file, untrusted, users
from machine.state_file import StateFile

CLOSED_MARKER = StateFile(
    state_file.DATA_DIR / "current/closed",
    state_file.FLAG,
    default="",
    mode=0o600,
)
ETCD_DIR = "etcd"
_RAFT_SNAPSHOT = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.snap")  # term and index
_TRANSIENT_ERRNOS = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.EINTR)
"""Errors that come from a temporary shortage on the machine, not from damaged data."""
_STAGING_DIR = "backup"
"""The folder in the data root for temporary copies of the database."""


def has_data(data_dir: pathlib.Path) -> bool:
    """Return whether there is a WAL. If so, etcd ignores its `initial-*` options."""
    return bool(wal.log_files(data_dir))


def is_untouched(data_dir: pathlib.Path) -> bool:
    """Return whether etcd has not yet stored anything in a data directory.

    A directory with only an empty database counts as untouched, because etcd creates that file
    before it tries to join. `wal.tmp` is ignored: etcd renames it to `wal` before it takes part in
    raft, and deletes one that an interrupted start has left. A directory that cannot be listed is
    assumed to hold data.
    """
    unread: list[OSError] = []
    walk = os.walk(data_dir, onerror=unread.append)
    inside = (pathlib.Path(at, name) for at, dirs, names in walk for name in dirs + names)
    written = [path for path in inside if path.is_symlink() or not path.is_dir()]
    if any(not isinstance(error, FileNotFoundError) for error in unread):
        return False
    written = [path for path in written if path.parent != data_dir / "member" / "wal.tmp"]
    database = _database(data_dir)
    return not written or (written == [database] and _is_empty(database))


def cluster_version(data_dir: pathlib.Path) -> str:
    """Return the cluster version in a member's database, such as `3.5.0`, or "" if unreadable.

    An older etcd cannot start on this data. The read can fail while etcd is writing.
    """
    with contextlib.suppress(OSError, ValueError), bbolt.File(_database(data_dir)) as file:
        return (file.get(file.bucket(b"cluster"), b"clusterVersion") or b"").decode()
    return ""


def read_ids(data_dir: pathlib.Path) -> DataIds | None:
    """Return the member ID and cluster ID of the data, or None if they are missing or damaged."""
    with contextlib.suppress(OSError, ValueError):
        found = wal.member_ids(data_dir)
        return DataIds(*found) if found else None
    return None


class _StoredMember(msgspec.Struct, frozen=True, rename="camel"):
    """A value in the database's bucket `members`."""

    id: int
    name: str = ""
    is_learner: bool = False


def read_members(data_dir: pathlib.Path) -> StoredMembers | None:
    """Return the members that the data lists, or None if they are missing or damaged."""

    def read(file: bbolt.File) -> list[_StoredMember]:
        rows = file.rows(b"members").values()
        return [msgspec.json.decode(row, type=_StoredMember) for row in rows]

    with contextlib.suppress(OSError, ValueError):
        if ids := read_ids(data_dir):
            voters = (m for m in bbolt_live.read(_database(data_dir), read) if not m.is_learner)
            names = ((f"{m.id:x}", untrusted.printable(m.name, 110)) for m in voters)
            return StoredMembers(f"{ids.member_id:x}", tuple(names))
    return None


def read_wal_metadata(data_dir: pathlib.Path) -> str:
    """Return the value for `Stamp.wal_metadata`, or "" if the IDs are missing or damaged."""
    with contextlib.suppress(OSError, ValueError):
        return (wal.read_metadata(data_dir) or b"").hex()
    return ""


def has_damaged_ids(data_dir: pathlib.Path) -> bool:
    """Return whether there is a readable WAL, but none of its files has intact IDs."""
    with contextlib.suppress(OSError, ValueError):
        return has_data(data_dir) and wal.read_metadata(data_dir) is None
    return False


def applied_index(data_dir: pathlib.Path) -> int:
    """Return the last raft index that the database includes, or 0 if it cannot be read."""
    with contextlib.suppress(OSError, ValueError):
        return bbolt_live.read(_database(data_dir), bbolt.applied_index)
    return 0


def logged_index(data_dir: pathlib.Path) -> int:
    """Return the last raft index in the WAL, or 0 if it cannot be read. It may be uncommitted."""
    with contextlib.suppress(OSError, ValueError):
        return wal.last_entry(data_dir)[1]
    return 0


def list_raft_snapshots(data_dir: pathlib.Path) -> list[pathlib.Path]:
    """Return the raft snapshot files, oldest first. Like etcd, ignore files with other names."""
    paths = files.list_directory(data_dir / "member" / "snap", ".snap")
    return [path for path in paths if _RAFT_SNAPSHOT.fullmatch(path.name)]


def raft_snapshot_index(data_dir: pathlib.Path) -> int:
    """Return the index of the newest raft snapshot, or 0 if there is none."""
    return max((int(path.name[17:33], 16) for path in list_raft_snapshots(data_dir)), default=0)


def database_size(data_dir: pathlib.Path) -> int:
    """Return the size of a member's database file in bytes, or 0 if there is none."""
    with contextlib.suppress(OSError):
        return _database(data_dir).lstat().st_size
    return 0


def database_inode(data_dir: pathlib.Path) -> int:
    """Return the inode number of a member's database file, or 0 if there is none."""
    with contextlib.suppress(OSError):
        return _database(data_dir).lstat().st_ino
    return 0


def _database(data_dir: pathlib.Path) -> pathlib.Path:
    return data_dir / "member" / "snap" / "db"


def _is_empty(database: pathlib.Path) -> bool:
    """Return whether a database has no revisions. An unreadable one is assumed to hold data."""
    try:
        if not stat.S_ISREG(database.lstat().st_mode):
            return False
        with bbolt.File(database) as file:
            return bbolt.revision(file) <= 1
    except (OSError, ValueError):
        return database.lstat().st_size == 0


def read_facts(data_dir: pathlib.Path) -> DiskFacts | None:
    """Return the last raft term and index, the revision and the database size of a data directory.

    If etcd is running, the result may be slightly out of date. Like etcd, this ignores a partly
    written record at the end of the WAL. Return None if there is no data.

    Raises:
        errors.DataError: the WAL or the database cannot be read.
        errors.UnreadableError: the machine lacks the resources to read them.
    """
    database = _database(data_dir)
    try:
        if not wal.log_files(data_dir) and not database.exists():
            return None
        term, index = wal.last_entry(data_dir)
    except (ValueError, OSError) as error:
        raise _read_error(f"the write-ahead log in {data_dir}", error) from error
    return DiskFacts(term, index, _revision(database), database_size(data_dir))


def read_database_facts(data_dir: pathlib.Path) -> DiskFacts:
    """Return the revision and size of a member's database file, without reading the WAL.

    The raft term and index in the result are 0. If the file cannot be read, every field is 0.

    Raises:
        errors.UnreadableError: the machine lacks the resources to read the file.
    """
    try:
        return DiskFacts(0, 0, _revision(_database(data_dir)), database_size(data_dir))
    except errors.DataError:
        return DiskFacts(0, 0, 0)


def _revision(database: pathlib.Path) -> int:
    """Return the revision in a database file, or 0 if there is no such file."""
    try:
        return bbolt_live.read(database, bbolt.revision)
    except FileNotFoundError:
        return 0
    except (FormatError, OSError) as error:
        raise _read_error(f"the database {database}", error) from error


def _read_error(what: str, error: Exception) -> errors.EtcdError:
    """Return the error for a failed read.

    This is `UnreadableError` if the machine was short of resources, and otherwise `DataError`.
    """
    transient = isinstance(error, OSError) and error.errno in _TRANSIENT_ERRNOS
    return (errors.UnreadableError if transient else errors.DataError)(
        f"{what} cannot be read: {error}"
    )


def remove_closed_marker(folder: pathlib.Path) -> bool:
    """Unblock client access to the data in `folder`; return whether it was blocked."""
    try:
        CLOSED_MARKER.inside(folder).path.unlink()
    except FileNotFoundError:
        return False
    files.fsync(folder)
    return True


class CopyRecord(msgspec.Struct, frozen=True):
    """The keeper's last findings.

    etcd counts these *transfers* in its metrics, from 0 at each start. So they are identified by
    the start time and the count together. The record stays with the data, and only the keeper
    writes it.

    Attributes:
        checked: the member's transfers when its data last matched that of every voter.
        started: etcd's start time at the last poll, in Unix seconds.
        inode: that of the database file at the last poll. A transfer replaces the file.
    """

    checked: str = ""
    started: float = 0.0
    inode: int = 0


COPIES_FILE = StateFile(
    state_file.DATA_DIR / "current/copies.json",
    state_file.record(codec.Codec(CopyRecord)),
    default=CopyRecord(),
    mode=0o600,
)


def measure_room(data_dir: pathlib.Path, quota: int, in_use: int = 0) -> Room:
    """Return the room of the member whose data is in `data_dir`, a `DataRoot.etcd_dir`.

    Without `in_use`, the whole database file counts as in use.

    Raises:
        OSError: the directory exists, but cannot be read.
    """
    with users.reading_as_owner(data_dir):
        size = database_size(data_dir)
        log = _used_bytes(data_dir / "member" / "wal")
        pinned = _count_pinned_files(data_dir)
    return Room(
        quota,
        size,
        in_use or size,
        free=files.free_bytes(data_dir),
        wal=log,
        wal_pinned=WAL_FILE * pinned,
        staged=_used_bytes(data_dir.parent.parent / _STAGING_DIR),
    )


def _count_pinned_files(data_dir: pathlib.Path) -> int:
    """Return how many WAL files etcd has begun since its last raft snapshot."""
    snapshot = raft_snapshot_index(data_dir)
    names = (wal.FILE_NAME.fullmatch(path.name) for path in wal.log_files(data_dir))
    return sum(int(name[2], 16) > snapshot for name in names if name)


def _used_bytes(folder: pathlib.Path) -> int:
    with contextlib.suppress(FileNotFoundError):
        return files.used_bytes(folder)
    return 0
