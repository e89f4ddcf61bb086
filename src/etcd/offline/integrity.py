"""Check a data directory for damage without running etcd.

An error in etcd's log is not enough to declare data unusable: the log can contain text that
clients sent, and an error can have a temporary cause. Data counts as unusable only if these checks
find the damage too.
"""

from __future__ import annotations

import contextlib
import pathlib
import time
from collections.abc import Collection

from msgspec import structs

import errors
from etcd.datadir import inspection
from etcd.offline import snapshot
from etcd.server.exit_reason import ExitReason, FailureKind
from etcd.storage import bbolt, wal
from etcd.storage.bbolt import FormatError
from machine import files

_CHECKSUM_TIMEOUT = 60.0  # seconds for verifying the WAL's checksums
_SECTOR = 512  # bytes that a disk writes atomically (etcd, wal/decoder.go)
_LARGEST_ENTRY = 10 << 20  # bytes; etcd 3.4 rejects longer records


def confirm_failure(
    failure: ExitReason, data_dir: pathlib.Path, listed: Collection[int] | None
) -> bool:
    """Return whether the member list or the files confirm etcd's claim that its data is unusable.

    Args:
        failure: a failure whose `blames_data` is true.
        data_dir: etcd's `--data-dir`. etcd must not be running on it, unless `failure.retrying`.
        listed: the IDs of all members, or None if no quorum responds.

    Raises:
        errors.ToolError: the database could not be checked, so its state is unknown.
    """
    if failure.kind is FailureKind.REMOVED:
        try:
            written = wal.member_ids(data_dir)
        except (OSError, ValueError):
            return False
        return listed is not None and written is not None and written[0] not in listed
    with contextlib.suppress(OSError):
        # etcd is running and has the files open, so only check the WAL's last index.
        if failure.retrying:
            with contextlib.suppress(ValueError):
                return wal.last_entry(data_dir)[1] == failure.last_index
            return False
        if failure.kind is FailureKind.CORRUPT:
            try:
                return is_database_damaged(data_dir) or is_wal_damaged(data_dir)
            except errors.ToolError:
                if is_wal_damaged(data_dir):
                    return True
                raise
        return is_wal_damaged(data_dir, failure.last_index) or is_database_damaged(data_dir)
    return False


def as_unconfirmed(failure: ExitReason, check_error: str = "") -> ExitReason:
    """Return a copy of the failure that no longer counts as a problem with the data.

    `check_error` is why the check could not run, or "" if it ran and found nothing.
    """
    finding = check_error or "the member list does not confirm that"
    if failure.kind is not FailureKind.REMOVED and not check_error:
        finding = "a check of its data found nothing wrong"
    message = f"etcd reports that {failure.message}, but {finding}"
    return structs.replace(failure, kind=FailureKind.OTHER, message=message)


def data_fingerprint(data_dir: pathlib.Path) -> str:
    """Return a value that changes whenever the database or the WAL does, for caching checks."""
    member = data_dir / "member"
    paths = [member / "snap" / "db"]
    with contextlib.suppress(OSError):
        paths += wal.log_files(data_dir)[-1:]
    found: list[str] = []
    for path in paths:
        with contextlib.suppress(OSError):
            details = path.stat()
            found.append(f"{path.name} {details.st_ino} {details.st_size} {details.st_mtime_ns}")
    return "; ".join(found)


def is_database_damaged(data_dir: pathlib.Path) -> bool:
    """Return whether a member's database file is damaged.

    It is damaged if it is missing, has a bad page, or is older than the newest raft snapshot.

    Raises:
        errors.ToolError: the database could not be checked.
    """
    path = data_dir / "member" / "snap" / "db"
    try:
        with bbolt.File(path) as file:
            if len(file) < file.meta.size:
                return True
            applied = bbolt.applied_index(file)
        snapshot.check_pages(path)
    except (FileNotFoundError, FormatError, errors.SnapshotError):
        return True
    newest = inspection.raft_snapshot_index(data_dir)
    received_database = path.with_name(f"{newest:016x}.snap.db")
    return applied < newest and not received_database.exists()


def is_wal_damaged(data_dir: pathlib.Path, reported_last_index: int | None = None) -> bool:
    """Return whether the WAL is damaged.

    It is damaged if a file is missing, a checksum is wrong, it has no member ID, or it has lost
    committed entries at its end. `reported_last_index` is where etcd said that its WAL ends too
    early, if it did.
    """
    logs = wal.log_files(data_dir)
    first = _first_needed_file(logs, inspection.raft_snapshot_index(data_dir))
    if first is None:
        return True
    until = time.monotonic() + _CHECKSUM_TIMEOUT
    try:
        if not all(_checksums_match(path, until) for path in logs[first:]):
            return True
        if not (wal.member_ids(data_dir) or (0, 0))[0]:
            return True
        _, last = wal.last_entry(data_dir)
        return last < _commit_index(logs[first:]) or last == reported_last_index
    except ValueError:  # a record has a valid checksum but cannot be parsed
        return True


def _first_needed_file(logs: list[pathlib.Path], index: int) -> int | None:
    """Return the position in `logs` of the first WAL file that etcd needs at start-up.

    etcd reads the WAL from `index`, the raft index of its snapshot. Return None if the file that
    holds this index is missing, or if there is a gap in the files after it.
    """
    names = [wal.FILE_NAME.fullmatch(path.name) for path in logs]
    parts = [(int(match[1], 16), int(match[2], 16)) for match in names if match]
    if len(parts) != len(logs):
        return None
    begins = [at for at, (_, begin) in enumerate(parts) if begin <= index]
    if not begins:
        return None
    sequence = [number for number, _ in parts[begins[-1] :]]
    consecutive = sequence == list(range(sequence[0], sequence[0] + len(sequence)))
    return begins[-1] if consecutive else None


def _checksums_match(path: pathlib.Path, until: float) -> bool:
    """Return whether the checksums of a WAL file match.

    Checking stops at the monotonic time `until`, and the remaining records are assumed to be good.
    A partly written last record is not damage, because etcd truncates it.
    """
    crc = 0
    end = 0
    for record in wal.records(path):
        if time.monotonic() > until:
            return True
        if record.kind == wal.CRC:
            if crc and record.crc != crc:
                return False
            crc = record.crc
        else:
            crc = wal.crc32c(crc, record.data)
            if crc != record.crc:
                return _is_torn(path, end + 8, record.end)  # like etcd, skip the length field
        end = record.end
    with open(path, "rb", opener=files.regular_file_opener) as file:
        file.seek(end)
        head = file.read(8)
    size = int.from_bytes(head, "little") & ((1 << 56) - 1)
    fits = size <= _LARGEST_ENTRY and end + 8 + size <= path.stat().st_size
    return not head.strip(b"\0") or (fits and _is_torn(path, end + 8, end + 8 + size))


def _is_torn(path: pathlib.Path, begin: int, end: int) -> bool:
    """Return whether a sector in this byte range is all zeros, so it was never written."""
    with open(path, "rb", opener=files.regular_file_opener) as file:
        file.seek(begin)
        while begin < end:
            size = min(_SECTOR - begin % _SECTOR, end - begin)
            if not file.read(size).strip(b"\0"):
                return True
            begin += size
    return False


def _commit_index(logs: list[pathlib.Path]) -> int:
    """Return the last commit index recorded in the WAL, or 0 if there is none."""
    for path in reversed(logs):
        states = [record.data for record in wal.records(path) if record.kind == wal.STATE]
        if states:
            return wal.decode_commit(states[-1])
    return 0
