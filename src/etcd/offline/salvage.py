"""Make a snapshot from the data directory of a stopped member."""

from __future__ import annotations

import contextlib
import shutil
import time
from typing import TYPE_CHECKING

import errors
from etcd.client.api import Client
from etcd.datadir import inspection
from etcd.offline import integrity, snapshot
from etcd.offline.snapshot import SnapshotInfo
from etcd.server import temporary
from etcd.server.temporary import TemporaryEtcdError
from etcd.storage import wal
from machine import files

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator


def salvage(
    data_dir: pathlib.Path,
    workdir: pathlib.Path,
    timeout: float = 600.0,
    *,
    allow_damaged_log: bool = False,
) -> SnapshotInfo:
    """Make a snapshot of a stopped member's data, including its WAL. The data is only read.

    This starts a copy of the data as a one-member cluster on loopback, with temporary
    certificates, and takes a snapshot of it. The snapshot has every entry that the member
    acknowledged or received from the raft leader (see `wal.commit_tail`).

    Args:
        data_dir: the member's `--data-dir`. etcd must not be running on it.
        workdir: the directory for the result, `salvage.db`. It needs space for two copies.
        timeout: seconds for the copy to start, and again for the snapshot. Time for reading and
            writing the database is added.
        allow_damaged_log: if the WAL is damaged or missing, use the database file alone. That
            loses the writes which had reached only the WAL.

    Raises:
        errors.EtcdError: no snapshot can be made from the data.
    """
    if (
        allow_damaged_log
        and inspection.database_size(data_dir)
        and integrity.is_wal_damaged(data_dir)
    ):
        return _copy_database(data_dir, workdir)
    if not inspection.has_data(data_dir):
        raise errors.DataError(f"There is no etcd data to recover in {data_dir}")
    workdir.mkdir(mode=0o700, parents=True, exist_ok=True)
    folder = workdir / "scratch"
    if folder.exists():
        shutil.rmtree(folder)
    size = sum(p.stat().st_size for p in data_dir.rglob("*") if p.is_file())
    snapshot.refuse_full(workdir, 2 * size)
    target, timeout = workdir / "salvage.db", timeout + 2 * size / snapshot.SLOW_DISK
    try:
        folder.mkdir(mode=0o700)
        place = folder / "etcd"
        place.mkdir()
        files.copy_tree(data_dir, place / "data")
        try:
            wal.commit_tail(place / "data")
        except ValueError as error:
            raise errors.DataError(f"Cannot recover the data in {data_dir}: {error}") from error
        with _single_member_cluster(place, timeout) as online:
            online.snapshot(target, timeout=timeout)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    return snapshot.verify(target)


def _copy_database(data_dir: pathlib.Path, workdir: pathlib.Path) -> SnapshotInfo:
    """Copy a member's database file to `salvage.db` and verify every page of the copy."""
    workdir.mkdir(mode=0o700, parents=True, exist_ok=True)
    snapshot.refuse_full(workdir, 2 * inspection.database_size(data_dir))
    folder, target = workdir / "scratch", workdir / "salvage.db"
    files.remove(folder)
    try:
        # The etcd user controls everything below data_dir, so no link there is followed.
        with files.open_directory(data_dir) as top, files.open_directory("member", top) as member:
            files.copy_tree("snap", folder, source_fd=member)
        (folder / "db").replace(target)
        return snapshot.verify(target, allow_missing_hash=True)
    except (errors.SnapshotError, OSError) as error:
        target.unlink(missing_ok=True)
        raise errors.DataError(
            f"The write-ahead log in {data_dir} is damaged, and its database file cannot be used "
            f"either: {error}. The data is unchanged. Recover from another unit, or restore a "
            "backup"
        ) from error
    finally:
        files.remove(folder)


@contextlib.contextmanager
def _single_member_cluster(folder: pathlib.Path, timeout: float) -> Generator[Client]:
    """Run etcd on `folder/data` as a one-member cluster, and yield a client for it."""
    until = time.monotonic() + timeout

    def check_deadline() -> None:
        if time.monotonic() > until:
            raise errors.DataError(
                f"etcd did not start on a copy of the data within {timeout:.0f} s"
            )

    # The copy still lists the lost members when etcd starts. Comparing its data with theirs would
    # cost a timeout for each. A single member also has no reason to wait before its election.
    config = temporary.make_config(
        "salvage", folder, compare=False, heartbeat_ms=10, election_ms=100
    )
    try:
        with temporary.run_on_copy(config) as member, member.client() as online:
            member.await_healthy(online, check_deadline)
            yield online
    except TemporaryEtcdError as error:
        raise errors.DataError(f"etcd cannot start on a copy of the data: {error}") from error
