"""Dry-run an etcd release on a copy of a member's data before upgrading the member.

The copy runs as a one-member cluster on loopback, with certificates that no real member trusts. If
the release cannot read the database or the WAL, it fails here and not in the cluster.
"""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import shutil
import time
from collections.abc import Iterable

from msgspec import structs

import errors
from cluster.model import versions
from cluster.model.view import Member
from etcd.client.api import Client
from etcd.datadir import inspection
from etcd.offline import snapshot
from etcd.release import downgrade
from etcd.server import config as etcd_config
from etcd.server import service, temporary
from etcd.server.temporary import TemporaryEtcdError
from etcd.storage import bbolt, snapshot_hash, wal
from machine import files, waiting

SPACE_MARGIN = 256 << 20  # bytes for new WAL files, of the member and of its copy
READY_TIMEOUT = 120.0  # seconds for etcd to start, in addition to the time to read its database
# Rate limits, in bytes per second. All members do a dry run at once, and short leases expire if
# that slows the raft leader. The snapshot's limit is higher: while it runs, a busy member's
# database grows, and the member may delete WAL files that the dry run has yet to copy.
SNAPSHOT_RATE = 64 << 20
_COPY_RATE = 32 << 20
_WRITES = 3
_KEY = b"\0etcd-charm/rehearsal"
_ZEROS = bytes(64 << 10)
_LARGEST_SNAPSHOT = 64 << 20  # bytes; a raft snapshot holds the membership but no keys


def find_problem(
    program: pathlib.Path,
    config: etcd_config.EtcdConfig,
    snapshot_file: pathlib.Path,
    folder: pathlib.Path,
    present: etcd_config.EtcdConfig | None = None,
    earlier_raft_snapshot: tuple[str, bytes] = ("", b""),
) -> str:
    """Return why a release cannot run on this member's data, or "" if it can.

    The release must start, write, read and compact.

    Args:
        program: the release's `etcd` binary.
        config: the member's configuration for that release. Its data directory is only read.
        snapshot_file: a fresh snapshot of the member. A live database cannot be copied safely.
        folder: a temporary directory on a disk with space for the data. It is created and removed.
        present: the configuration of the installed etcd. If given, the installed etcd runs on the
            copy first, to take a raft snapshot (see `needs_raft_snapshot`) or to downgrade the
            storage version (see the `downgrade` module).
        earlier_raft_snapshot: the result of calling `raft_snapshot` before `snapshot_file` was
            taken.

    Raises:
        errors.EtcdError: the dry run could not finish, for a reason unrelated to the release.
    """
    try:
        files.remove(folder)
        folder.mkdir(mode=0o700, parents=True)
        place = folder / "etcd"
        place.mkdir()
        _copy(config.data_dir, snapshot_file, place / "data", earlier_raft_snapshot)
        if present is not None:
            first = structs.replace(present, snapshot_count=1)
            down = config.version[:2] < present.version[:2]
            downgrade_to = f"{versions.dotted(config.version[:2])}.0" if down else ""
            if why := _run_release(service.binary("etcd"), first, place, downgrade_to):
                raise errors.DataError(f"The installed etcd fails on a copy of the data: {why}")
        return _run_release(program, config, place)
    except OSError as error:
        raise errors.DataError(
            f"Cannot dry-run the new etcd in {folder}: {error.strerror or error}"
        ) from error
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def needs_raft_snapshot(runs: tuple[int, ...], to: tuple[int, ...]) -> bool:
    """Return whether an upgrade needs a new raft snapshot first, so that it skips old WAL entries.

    etcd 3.7.3 crashes on WAL entries that 3.5 wrote; 3.7.5 does not. etcd replays all entries
    since the last raft snapshot when it starts, and 3.6 takes a new snapshot only after
    `snapshot-count` entries.
    """
    return runs[:2] == (3, 6) and to[:2] == (3, 7)


def newest_snapshot(data_dir: pathlib.Path) -> str:
    """Return the file name of the newest raft snapshot, or "" if there is none."""
    return max((path.name for path in inspection.list_raft_snapshots(data_dir)), default="")


def raft_snapshot(data_dir: pathlib.Path) -> tuple[str, bytes]:
    """Return the name and contents of the newest raft snapshot; both are empty if there is none.

    The contents are read now because etcd keeps only five raft snapshots. A busy member may delete
    this file while a large database is being copied.

    Raises:
        errors.DataError: the file is too large to be a raft snapshot.
        OSError: the file cannot be read.
    """
    if not (name := newest_snapshot(data_dir)):
        return "", b""
    path = data_dir / "member" / "snap" / name
    with files.open_file(path) as descriptor:
        if (size := os.fstat(descriptor).st_size) > _LARGEST_SNAPSHOT:
            raise errors.DataError(f"{path} is too large for a raft snapshot ({size} bytes)")
        return name, os.read(descriptor, size)


def membership_mismatches(snapshot_file: pathlib.Path, members: Iterable[Member]) -> list[str]:
    """Describe each difference between the members in a snapshot and etcd's member list.

    etcd 3.6 takes the membership from the database. With such a difference, it would fail to start
    after an upgrade, or would connect to removed members. etcd 3.5.1 to 3.5.19 leave promoted
    members recorded as learners (etcd#19557), and releases before 3.5.26 keep some removed
    members.
    """
    listed = {member.id: member for member in members}
    with bbolt.File(snapshot_file) as file:
        stored = [json.loads(value) for _, value in file.items(file.bucket(b"members"))]
    found = [
        f"{listed[each['id']].name} as a learner"
        for each in stored
        if each["id"] in listed and each.get("isLearner") and not listed[each["id"]].learner
    ]
    gone = [each for each in stored if each["id"] not in listed]
    found += [f"{each.get('name') or format(each['id'], 'x')}, which was removed" for each in gone]
    return sorted(found)


def required_bytes(data_dir: pathlib.Path, database: int) -> int:
    """Return the disk space that a dry run needs in addition to `SPACE_MARGIN`, in bytes.

    That includes the snapshot.

    Args:
        data_dir: the member's data directory.
        database: the size of its database in bytes.
    """
    copied = (*wal.log_files(data_dir), *inspection.list_raft_snapshots(data_dir))
    return 2 * database + sum(path.lstat().st_size for path in copied)


def _copy(
    data_dir: pathlib.Path,
    snapshot_file: pathlib.Path,
    target: pathlib.Path,
    earlier_raft_snapshot: tuple[str, bytes],
) -> None:
    """Build a consistent data directory from a running member's files and a snapshot of it.

    No raft snapshot in the copy may be newer than the database, or etcd reports corruption. Newer
    raft snapshots are therefore skipped, and the WAL is cut where it first refers to one.

    Raises:
        errors.DataError: the member has already deleted the raft snapshot or WAL file needed.
    """
    member = target / "member"
    (member / "snap").mkdir(parents=True)
    with bbolt.File(snapshot_file) as file:
        applied = bbolt.applied_index(file)
    names = {path.name for path in inspection.list_raft_snapshots(data_dir)}
    older = {
        name
        for name in {*names, earlier_raft_snapshot[0]}
        if name and int(name[17:33], 16) <= applied
    }
    for name in older & names:
        with contextlib.suppress(FileNotFoundError):  # etcd may have just deleted it
            _copy_sparse(data_dir / "member" / "snap" / name, member / "snap" / name)
    if (
        earlier_raft_snapshot[0] in older
        and not (member / "snap" / earlier_raft_snapshot[0]).exists()
    ):
        (member / "snap" / earlier_raft_snapshot[0]).write_bytes(earlier_raft_snapshot[1])
    (member / "wal").mkdir()
    for path in wal.log_files(data_dir):
        with contextlib.suppress(FileNotFoundError):
            _copy_sparse(path, member / "wal" / path.name)
    logs = wal.log_files(target)
    since = inspection.raft_snapshot_index(target)
    if (names and not older) or (logs and int(logs[0].name[17:33], 16) > since):
        raise errors.DataError(
            "Cannot make a consistent copy of the data: the member received too many writes "
            "during the copy"
        )
    _truncate_wal(logs, applied)
    # Copy the database last. It takes longest, and the member may delete WAL files meanwhile.
    _copy_sparse(snapshot_file, member / "snap" / "db")
    with (member / "snap" / "db").open("r+b") as database:
        database.truncate(snapshot_file.stat().st_size - snapshot_hash.TRAILER)


def _truncate_wal(logs: list[pathlib.Path], applied: int) -> None:
    """Cut the WAL so that it mentions no raft snapshot that is newer than the database.

    `applied` is the last raft index in the database. The first snapshot record with a higher index
    is removed, with everything that follows it.
    """
    for number, log in enumerate(logs):
        end = 0
        for record in wal.records(log):
            if record.kind == wal.SNAPSHOT and wal.decode_snapshot(record.data)[1] > applied:
                os.truncate(log, end)
                for later in logs[number + 1 :]:
                    later.unlink()
                return
            end = record.end


def _copy_sparse(source: pathlib.Path, target: pathlib.Path) -> None:
    """Copy a file sparsely, skipping the zeros that etcd preallocates in its WAL files.

    Writing 64 MiB of zeros for each file would slow the running member's disk. The copy is
    paced, so that the caller's `writeback.flush_steadily` can keep up with it.
    """
    with (
        files.open_file(source) as descriptor,
        open(descriptor, "rb", closefd=False) as snapshot_file,
        target.open("xb") as made,
    ):
        while block := snapshot_file.read(len(_ZEROS)):
            if block == _ZEROS:
                made.seek(len(block), os.SEEK_CUR)
            else:
                made.write(block)
                time.sleep(len(block) / _COPY_RATE)
        made.truncate()


def _run_release(
    program: pathlib.Path,
    config: etcd_config.EtcdConfig,
    folder: pathlib.Path,
    downgrade_to: str = "",
) -> str:
    """Run an etcd binary on the copied data. Return why it fails, or "" if it works.

    If `downgrade_to` is a version, also downgrade the copy's storage to that version.
    """
    tls = temporary.create_certificate(folder)
    isolated = structs.replace(
        temporary.on_loopback(config, folder),
        server_tls=tls,
        peer_tls=tls,
        gateway_tls=None,
        gateway=True,
        revoked=None,
    )
    wait = READY_TIMEOUT + inspection.database_size(isolated.data_dir) / snapshot.SLOW_DISK
    late = errors.ToolError(f"etcd did not become ready within {wait:.0f} s")
    check_deadline = waiting.raise_after(wait, late)
    try:
        with temporary.run_on_copy(isolated, program) as member, member.client() as online:
            member.await_healthy(online, check_deadline)
            _exercise(online)
            if downgrade_to and not downgrade.downgrade_storage(
                member.client, downgrade_to, READY_TIMEOUT
            ):
                return (
                    f"the storage downgrade to {downgrade_to} took more than {READY_TIMEOUT:.0f} s"
                )
    except TemporaryEtcdError as error:
        if error.machine:
            raise errors.ToolError(f"Cannot dry-run the new etcd: {error}") from error
        return str(error)
    except errors.UnfinishedError as error:  # etcd started, but the machine is too slow right now
        raise errors.ToolError(f"Cannot dry-run the new etcd: {error}") from error
    except errors.EtcdError as error:
        return str(error)
    return ""


def _exercise(online: Client) -> None:
    """Write, read and compact."""
    online.put(_KEY, b"written")
    found = online.get(_KEY)
    if found is None or found.value != b"written":
        raise errors.DataError("etcd did not return a value that was just written")
    for _ in range(_WRITES):  # with a snapshot-count of 1, these trigger a raft snapshot
        online.delete(_KEY)
        online.put(_KEY, b"written")
    online.compact(online.revision())
