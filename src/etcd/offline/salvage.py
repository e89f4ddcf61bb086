"""Make a snapshot from a member's database file and its write-ahead log (WAL).

Only etcd can apply the requests in the tail of a log (see `wal_tail`). But an etcd that starts on
a copy of the data directory connects to the members named there, even with `force-new-cluster`,
and it cannot read every log of another minor version. So the database is restored as a new
one-member cluster on loopback, which knows no other member, and the requests are appended to that
cluster's own log. A temporary etcd applies them when it starts.

Requests that the log does not show as committed are applied too, because they may have been
acknowledged. If they were not, their clients never learned whether they succeeded.
"""

from __future__ import annotations

import contextlib
import functools
import pathlib
import secrets
import shutil
from collections.abc import Iterable

import errors
import progress
from etcd.datadir import inspection
from etcd.offline import in_place, integrity, snapshot
from etcd.offline.snapshot import SnapshotInfo
from etcd.server import temporary
from etcd.server.temporary import TemporaryEtcdError
from etcd.storage import bbolt, bbolt_writer, wal, wal_tail
from etcd.storage.bbolt import FormatError
from etcd.storage.wal_tail import LogProblem, Tail
from machine import files, waiting

_TIMEOUT = 600.0  # seconds to start, and again for the snapshot, besides reading and writing
_RECOVERY_MARGIN = 0  # A recovery may use the whole disk, because it is the last resort.


def salvage(
    data_dir: pathlib.Path, workdir: pathlib.Path, *, allow_damaged_log: bool = False
) -> SnapshotInfo:
    """Make a snapshot of a stopped member's data, including its WAL. The data is only read.

    Args:
        data_dir: the member's `--data-dir`. etcd must not be running on it.
        workdir: the directory for the result, `salvage.db`. It needs space for two copies.
        allow_damaged_log: if the WAL is damaged or missing, use only as much of it as can be read.
            That loses the writes which are only in the rest of the WAL.

    Raises:
        errors.EtcdError: no snapshot can be made from the data.
    """
    if not inspection.has_data(data_dir) and not inspection.database_size(data_dir):
        raise errors.DataError(f"There is no etcd data to recover in {data_dir}")
    workdir.mkdir(mode=0o700, parents=True, exist_ok=True)
    copy = workdir / "copy"
    target = workdir / "salvage.db"
    files.remove(copy)
    size = sum(p.stat().st_size for p in data_dir.rglob("*") if p.is_file())
    snapshot.check_free_space(workdir, 2 * size, _RECOVERY_MARGIN)
    try:
        files.copy_tree(data_dir, copy)
        database = copy / "member" / "snap" / "db"
        take_newest_database(database, database.parent.glob("*.snap.db"))
        try:
            info = snapshot.verify(database, allow_missing_hash=True)
        except errors.SnapshotError as error:
            raise errors.DataError(
                f"Cannot recover the data in {data_dir}, because its database file cannot be "
                f"used: {error}. The data is unchanged. Recover from another unit, or restore a "
                "backup"
            ) from error
        tail = read_tail(database, wal.log_files(copy))
        # A crash can tear the last record. That is no damage: the write was never acknowledged.
        if (
            tail.problem
            and not allow_damaged_log
            and (tail.problem is not LogProblem.BROKEN or integrity.is_wal_damaged(copy))
        ):
            raise errors.DataError(f"Cannot recover the data in {data_dir}: {tail.problem.value}")
        return apply_tail(info, tail, target)
    finally:
        shutil.rmtree(copy, ignore_errors=True)


def take_newest_database(database: pathlib.Path, received: Iterable[pathlib.Path]) -> None:
    """Replace a private copy of a member's database if the member has received a newer one.

    A member that is far behind gets the leader's whole database, as a file `*.snap.db`. If it is
    killed before it has moved that file into place, its WAL continues from that file.
    """

    def applied_index(path: pathlib.Path) -> int:
        with contextlib.suppress(OSError, FormatError), bbolt.File(path) as file:
            return bbolt.applied_index(file)
        return -1

    newest = max([database, *received], key=applied_index)
    if newest != database:
        newest.replace(database)


def read_tail(database: pathlib.Path, logs: list[pathlib.Path]) -> Tail:
    """Return the part of the WAL files `logs` that a verified database does not include."""
    with bbolt.File(database) as file, progress.phase("Reading the write-ahead log"):
        return wal_tail.read(logs, bbolt.applied_index(file))


def apply_tail(database: SnapshotInfo, tail: Tail, target: pathlib.Path) -> SnapshotInfo:
    """Apply the tail of a WAL to a database, and save the result as a snapshot.

    `database` is a private, verified copy, which this function consumes. `target` must be in a
    private directory on the same file system.

    Raises:
        errors.EtcdError: the requests cannot be applied.
    """
    if not tail.requests:
        database.path.replace(target)
        sha256 = database.sha256 if database.hashed else bbolt_writer.append_hash(target)[1]
        return snapshot.verify(target, sha256=sha256)
    folder = target.with_name("scratch")
    files.remove(folder)
    growth = sum(len(request.data) for request in tail.requests)
    snapshot.check_free_space(target.parent, database.size + 3 * growth, _RECOVERY_MARGIN)
    folder.mkdir(mode=0o700)
    try:
        with progress.phase("Applying the write-ahead log"):
            timeout = _TIMEOUT + 2 * database.size / snapshot.SLOW_DISK
            _run_requests(database.path, tail, folder / "etcd", target, timeout)
    except TemporaryEtcdError as error:
        raise errors.DataError(f"etcd cannot start on a copy of the data: {error}") from error
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    return snapshot.verify(target)


def _run_requests(
    database: pathlib.Path, tail: Tail, folder: pathlib.Path, target: pathlib.Path, timeout: float
) -> None:
    folder.mkdir()
    # A single member has no peers to compare its data with, and no reason to delay its election.
    config = temporary.make_config(
        "salvage", folder, compare=False, heartbeat_ms=10, election_ms=100
    )
    (peer_url,) = config.advertise_peer_urls
    run_restore = functools.partial(
        snapshot.restore,
        name=config.name,
        initial_cluster=f"{config.name}={peer_url}",
        token=secrets.token_hex(16),
        peer_url=peer_url,
        skip_hash_check=True,
    )
    bbolt_writer.keep_revision(database)
    in_place.restore(database, config.data_dir, run_restore)
    database.unlink(missing_ok=True)
    wal.append_committed(config.data_dir, [request.data for request in tail.requests])
    late = errors.DataError(f"etcd did not start on a copy of the data within {timeout:.0f} s")
    check_deadline = waiting.raise_after(timeout, late)
    with temporary.run_on_copy(config) as member, member.client() as client:
        member.await_healthy(client, check_deadline, allow_corrupt=True)
        client.snapshot(target, timeout=timeout)
