"""Take a backup and upload it.

The snapshot is written to the local disk first. etcd cannot reuse database pages while it streams
a snapshot, so a slow remote must not prolong the stream.

An on-demand backup overlaps its passes over the data. The snapshot is hashed and compressed while
it arrives, and the compressed file is checked while it is uploaded.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import fcntl
import functools
import json
import math
import os
import pathlib
import shutil
import tempfile
import time
from collections.abc import Callable, Generator, Iterable
from typing import NamedTuple

import msgspec
from msgspec import structs

import errors
import progress
from backup import source, verify, worker
from backup.catalog import compression
from backup.catalog import manifest as backup_manifest
from backup.catalog.compression import Compressor
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.comparison import BackupComparison
from cluster.model import versions
from etcd.changelog import auth, last_write
from etcd.client import responses, snapshot_pace, snapshot_stream
from etcd.client.api import Client
from etcd.client.responses import EndpointStatus
from etcd.datadir import inspection
from etcd.datadir.stamp import Stamp
from etcd.offline import snapshot as etcd_snapshot
from etcd.server import service
from etcd.storage import bbolt, bbolt_writer
from etcd.storage.bbolt import FormatError
from machine import files, untrusted, waiting

LOCK = pathlib.Path("/run/etcd-charm/member.lock")
"""The lock file for `member_lock`.

Only root can write to its directory, so no other user can hold the lock or redirect it.
"""
_TRIES = 5  # maximum number of snapshots to take while a follower lags behind the leader
_CANCELLATIONS = 2  # snapshots of one backup that may give way to a member that is short of room
_COMPACTION_WAIT = 120.0  # seconds
_CHECK_INTERVAL = 0.002  # seconds; zstd empties its pipe in twice this time
_PREFIX = "etcd-backup-"
_DATABASE = "member/snap/db"


class Origin(msgspec.Struct, frozen=True):
    """The unit that takes a backup.

    Attributes:
        unit: the Juju unit, such as `etcd/0`.
        data_root: its data root, from which the backup's generation is read.
        highest_revision: the highest etcd revision at which a restored cluster has started so far.
    """

    unit: str
    data_root: pathlib.Path
    highest_revision: int = 0


@contextlib.contextmanager
def member_lock(
    path: pathlib.Path = LOCK, wait: float = 0.0, *, shared: bool = False
) -> Generator[bool]:
    """Lock this unit's member, and yield whether the lock was acquired.

    etcd freezes if a member is defragmented during a snapshot. So a defragmentation takes this
    lock exclusively, and a snapshot takes it shared. Wait up to `wait` seconds for the lock. A
    `shared` lock allows other shared holders.
    """
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        yield waiting.wait_until(lambda: _try_lock(descriptor, shared), wait)
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def snapshot_lock(wait: float = 0.0, path: pathlib.Path = LOCK) -> Generator[None]:
    """Prevent defragmentation of this unit's member while the caller takes a snapshot.

    Wait up to `wait` seconds for a defragmentation that is in progress.

    Raises:
        errors.UnreachableError: the member is being defragmented.
    """
    with member_lock(path, wait, shared=True) as acquired:
        if not acquired:
            raise errors.UnreachableError(
                "this member is being defragmented. Try again when that has finished"
            )
        yield


def _try_lock(file: int, shared: bool = False) -> bool:
    try:
        fcntl.flock(file, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def create_backup(
    client: Client,
    cluster: worker.Cluster,
    catalog: Catalog,
    workdir: pathlib.Path,
    origin: Origin,
    pace: float = 0.0,
    say: Callable[[str], None] = lambda _: None,
    lock: pathlib.Path = LOCK,
    lock_timeout: float = 600.0,
    compact: bool = False,
    comparison_wait: float = math.inf,
    comparison_delay: float = 0.0,
    on_demand: bool = False,
    write_rate: float = math.inf,
) -> Manifest:
    """Take a snapshot of one member, compress it if that saves space, and upload it.

    The snapshot is compared with other members meanwhile. It is stored even if that fails.

    Args:
        client: a client of the cluster.
        cluster: the endpoints and certificates for child processes.
        catalog: the destination.
        workdir: a directory on a disk with room for the snapshot. No files are left in it.
        origin: the unit that takes the backup.
        pace: as for `worker.snapshot`. With 0, this process reads any member at full speed.
        say: called with a message about the comparison, or about a step that was left out.
        lock: the file for `member_lock`.
        lock_timeout: seconds to wait for a defragmentation to finish.
        compact: omit the database's free pages.
        comparison_wait: the most seconds to wait for the comparison after the upload. With 0,
            nothing is compared.
        comparison_delay: seconds after which the comparison starts. A backup that is stored
            sooner is left for its verification to compare.
        on_demand: see `Manifest`.
        write_rate: the most bytes per second for the compacted and the compressed copy.

    Raises:
        errors.EtcdError: the snapshot failed.
        RemoteError: the upload failed. No incomplete backup is listed.
    """
    comparison = BackupComparison(pace, comparison_wait, say, comparison_delay)
    compressor: Compressor | None = None

    def begin(members: worker.Cluster, arriving: pathlib.Path, status: EndpointStatus) -> None:
        nonlocal compressor
        comparison.start(members, arriving.parent, status.member_id)
        if compressor:  # It has a snapshot that was discarded.
            compressor.close()
        compressor = None
        if not (pace or compact or files.space_problem(workdir, 2 * status.db_size)):
            compressor = stack.enter_context(contextlib.closing(Compressor(arriving)))

    def feed() -> None:
        if compressor:
            compressor.feed()

    staged = stage_snapshot(
        client, cluster, workdir, origin, pace, feed, lock, lock_timeout, begin
    )
    with contextlib.ExitStack() as stack, contextlib.closing(comparison), staged as (taken, path):
        manifest = structs.replace(taken, on_demand=on_demand)
        no_room = not compressor and files.space_problem(workdir, manifest.size)
        if no_room:
            say(f"The backup is not compressed or compacted, because {no_room}")
        elif compact:
            manifest = structs.replace(manifest, full_size=manifest.size)
            manifest = _remove_free_pages(manifest, path, say, write_rate)
        comparison.provide(path)
        if not no_room:
            compressor = compressor or Compressor(path, snapshot_stream.limit_rate(write_rate))
            manifest, path = _compress(manifest, path, compressor)
        return _upload(catalog, manifest, path, comparison.finish)


def _upload(
    catalog: Catalog,
    manifest: Manifest,
    path: pathlib.Path,
    complete: Callable[[Manifest], Manifest] = lambda manifest: manifest,
) -> Manifest:
    """Run `Catalog.publish`. No manifest is stored unless a compressed file passes its check."""
    with (
        concurrent.futures.ThreadPoolExecutor(1) as pool,
        progress.phase("Uploading the backup", manifest.stored_size) as phase,
    ):
        checked = pool.submit(_check_compression, manifest, path)

        def finish(uploaded: Manifest) -> Manifest:
            checked.result()
            return complete(uploaded)

        return catalog.publish(manifest, path, lambda done, _: phase.update(done), finish)


@contextlib.contextmanager
def stage_snapshot(
    client: Client,
    cluster: worker.Cluster,
    workdir: pathlib.Path,
    origin: Origin,
    pace: float,
    check: Callable[[], None],
    lock: pathlib.Path,
    lock_timeout: float,
    begun: Callable[[worker.Cluster, pathlib.Path, EndpointStatus], None] | None = None,
) -> Generator[tuple[Manifest, pathlib.Path]]:
    """Yield the manifest and the file of a new snapshot, in a temporary directory.

    `check` is called regularly while it is read, and may raise to cancel the snapshot. `begun`
    is called whenever a member has begun to send. It gets the cluster with that member as `local`,
    the growing file, and the member's status. For the other arguments, see `create_backup`.
    """
    taken_at = time.time()
    with work_directory(workdir) as folder, contextlib.ExitStack() as stack:
        membership = client.observe()
        members = membership.members
        local = cluster.local
        if (trusted := source.restrict(cluster, membership)) is not cluster:
            cluster = trusted
            client = stack.enter_context(trusted.client())
        status = client.status(cluster.local if pace else None)
        stamp = source.read_stamp(client, local, origin.data_root, status.cluster_id)
        # Leave a second margin for etcd's writes, unless the database is small.
        _check_space(workdir, status.db_size + min(status.db_size, files.SPACE_MARGIN))

        sender = structs.replace(cluster, local=status.endpoint)

        def take(must_finish: bool) -> responses.Download:
            path, arriving = folder / "snapshot.db", folder / "snapshot.db.part"
            announce = functools.cache(lambda: begun and begun(sender, arriving, status))
            checked_at = 0.0

            def watch(done: int) -> None:
                nonlocal checked_at
                if done:
                    announce()
                if time.monotonic() - checked_at >= _CHECK_INTERVAL:
                    check()
                    _check_space(workdir, 0)  # etcd may have used the space meanwhile.
                    checked_at = time.monotonic()

            with progress.file_phase("Reading the database", arriving, status.db_size):
                if pace:
                    return worker.snapshot(sender, path, watch, pace, must_finish)
                return client.snapshot(
                    path, sender.local, progress=watch, durable=False, unlimited=True
                )

        with snapshot_lock(lock_timeout, lock):
            snapshot = _snapshot(client, take)
        if client.status(cluster.local if pace else None).cluster_id != status.cluster_id:
            raise errors.UnreachableError(
                "no backup was taken: a restore or a recovery replaced the cluster meanwhile"
            )
        names = (member.name for member in members)
        manifest = _build_manifest(
            snapshot, origin, stamp, status.cluster_id, status.version, names, taken_at
        )
        yield manifest, snapshot.path


class StoppedMember(NamedTuple):
    """What the database of a stopped member holds."""

    cluster_id: int
    revision: int
    auth: auth.AuthState


def read_stopped(data_dir: pathlib.Path) -> StoppedMember:
    """Return what a stopped member holds. Raise `errors.DataError` if that is unreadable."""
    try:
        if (ids := inspection.read_ids(data_dir)) is None:
            raise ValueError("its write-ahead log names no cluster")
        with bbolt.File(data_dir / _DATABASE) as file:
            return StoppedMember(ids.cluster_id, bbolt.revision(file), auth.read_state(file))
    except (OSError, ValueError) as error:
        raise errors.DataError(f"cannot read {data_dir}: {error}") from error


def back_up_stopped(
    data_dir: pathlib.Path, stamp: Stamp, catalog: Catalog, workdir: pathlib.Path, origin: Origin
) -> Manifest:
    """Upload a stopped member's database as a backup. No other member confirms its data.

    For the arguments and the errors, see `create_backup`.
    """
    taken_at = time.time()
    cluster_id = read_stopped(data_dir).cluster_id
    with work_directory(workdir) as folder:
        _check_space(workdir, inspection.database_size(data_dir))
        path = folder / "snapshot.db"
        shutil.copyfile(data_dir / _DATABASE, path)
        etcd_snapshot.check_pages(path)
        snapshot = responses.Download(path, *bbolt_writer.append_hash(path), 0.0)
        with bbolt.File(path) as file:
            names = [json.loads(each).get("name", "") for each in file.rows(b"members").values()]
        version = versions.dotted(service.version())
        manifest = _build_manifest(snapshot, origin, stamp, cluster_id, version, names, taken_at)
        if not files.space_problem(workdir, manifest.size):
            manifest, path = _compress(manifest, path, Compressor(path))
        return _upload(catalog, manifest, path)


def _build_manifest(
    snapshot: responses.Download,
    origin: Origin,
    stamp: Stamp,
    cluster_id: int,
    etcd_version: str,
    members: Iterable[str],
    taken_at: float,
) -> Manifest:
    with etcd_snapshot.open_database(snapshot.path) as file:
        revision = bbolt.revision(file)
        version = file.get(file.bucket(b"meta"), b"storageVersion") or b""
        name = backup_manifest.new_id(taken_at, stamp.generation, revision)
        return Manifest(
            id=name,
            file=name + backup_manifest.SUFFIXES[""],
            cluster_id=cluster_id,
            generation=stamp.generation,
            token=stamp.token,
            revision=revision,
            raft_index=bbolt.applied_index(file),
            etcd_version=etcd_version,
            storage_version=version.decode(errors="replace"),
            size=snapshot.size,
            sha256=snapshot.sha256,
            stored_size=snapshot.size,
            stored_sha256=snapshot.sha256,
            compression="",
            keys=0,
            # etcd allows any member name, but unprintable characters make a manifest invalid.
            members=tuple(untrusted.printable(member, 256) for member in members),
            taken_by=origin.unit,
            taken_at=taken_at,
            duration=0.0,
            extra_state=etcd_snapshot.read_extra_state(file),
            highest_revision=max(origin.highest_revision, revision),
            compacted=bbolt.compacted_revision(file),
            auth_revision=bbolt.auth_revision(file),
            last_write=last_write.read_snapshot(file),
        )


def _check_space(workdir: pathlib.Path, size: int) -> None:
    if problem := files.space_problem(workdir, size):
        raise errors.TargetError(f"no backup was taken: {problem}. Free some space")


def compress_snapshot(
    manifest: Manifest,
    path: pathlib.Path,
    write_rate: float = math.inf,
    check: Callable[[], None] = lambda: None,
) -> tuple[Manifest, pathlib.Path]:
    """Replace a staged snapshot with a compressed copy. Return the new manifest and file.

    `write_rate` is as for `create_backup`, and `check` as for `stage_snapshot`.

    Raises:
        RemoteError: the copy cannot be written, or does not decompress to the snapshot.
    """
    pause = snapshot_stream.limit_rate(write_rate)

    def written(size: int) -> None:
        check()
        pause(size)

    manifest, path = _compress(manifest, path, Compressor(path, written, always=True))
    _check_compression(manifest, path)
    return manifest, path


def _compress(
    manifest: Manifest, path: pathlib.Path, compressor: Compressor
) -> tuple[Manifest, pathlib.Path]:
    """Replace a snapshot with its compressed copy, if that saves space. The copy is unchecked."""
    if (found := compressor.finish()) is None:
        return manifest, path
    path.unlink()
    manifest = structs.replace(
        manifest,
        file=manifest.id + backup_manifest.SUFFIXES[compressor.method],
        stored_size=found.size,
        stored_sha256=found.sha256,
        compression=compressor.method,
    )
    return manifest, compressor.target


def _check_compression(manifest: Manifest, path: pathlib.Path) -> None:
    if manifest.compression:
        compression.check(path, manifest.compression, manifest.size, manifest.sha256)


@contextlib.contextmanager
def work_directory(workdir: pathlib.Path) -> Generator[pathlib.Path]:
    """Yield a new temporary directory in `workdir`, which is created if necessary.

    Directories that killed processes left behind are removed first. Each directory is locked while
    it is in use, so it is not mistaken for such a leftover.
    """
    workdir.mkdir(mode=0o700, parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        # Lock `workdir` until the new directory has its own lock. Otherwise another process could
        # mistake the new directory for a leftover and remove it.
        with _directory_lock(workdir, wait=True):
            _remove_stale(workdir)
            made = tempfile.TemporaryDirectory(prefix=_PREFIX, dir=workdir)
            folder = pathlib.Path(stack.enter_context(made))
            stack.enter_context(_directory_lock(folder))
        yield folder


def remove_stale_directories(workdir: pathlib.Path) -> None:
    """Remove the directories that processes left behind when killed inside `work_directory`."""
    with contextlib.suppress(OSError), _directory_lock(workdir, wait=True):
        _remove_stale(workdir)


def _remove_stale(workdir: pathlib.Path) -> None:
    for stale in workdir.glob(f"{_PREFIX}*"):
        with contextlib.suppress(OSError), _directory_lock(stale) as acquired:
            if acquired:
                for place in stale.iterdir():
                    # Some files may belong to `etcd-worker`, the user that runs the temporary etcd
                    # of a verification.
                    verify.remove_directory(place)
                shutil.rmtree(stale, ignore_errors=True)


@contextlib.contextmanager
def _directory_lock(folder: pathlib.Path, *, wait: bool = False) -> Generator[bool]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if wait:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield _try_lock(descriptor)
    finally:
        os.close(descriptor)


def _snapshot(client: Client, take: Callable[[bool], responses.Download]) -> responses.Download:
    """Take a snapshot that includes everything that was committed before this call."""
    committed = client.revision()
    for _ in range(_TRIES):
        download = _take_when_there_is_room(client, take)
        if etcd_snapshot.revision(download.path) >= committed:
            return download
        time.sleep(1.0)
    raise errors.UnreachableError(
        "no backup was taken: the member that provides the snapshot has not caught up with the "
        f"cluster's revision {committed}"
    )


def _take_when_there_is_room(
    client: Client, take: Callable[[bool], responses.Download]
) -> responses.Download:
    """Call `take` until a snapshot is not cancelled. The last one must finish, even at NOSPACE.

    The usual cause of a cancellation is a compaction, so wait while pages are being freed.
    """
    for _ in range(_CANCELLATIONS):
        with contextlib.suppress(snapshot_pace.CancelledError):
            return take(False)
        _await_compaction(client)
    return take(True)


def _await_compaction(client: Client) -> None:
    in_use = math.inf

    def has_settled() -> bool:
        nonlocal in_use
        before = in_use
        in_use = client.status().db_in_use
        return in_use >= before

    waiting.wait_until(has_settled, _COMPACTION_WAIT, interval=2.0)


def _remove_free_pages(
    manifest: Manifest, path: pathlib.Path, say: Callable[[str], None], write_rate: float
) -> Manifest:
    """Replace a snapshot with a copy that has no free pages, and return its manifest.

    Keep the original if the copy fails, is no smaller, or has different data.
    """
    live = path.with_name("live.db")
    try:
        size, sha256 = bbolt_writer.copy_rows(path, live, snapshot_stream.limit_rate(write_rate))
        if etcd_snapshot.check_pages(live) != etcd_snapshot.check_pages(path):
            raise errors.BadHashError(
                "the data in the copy has a different checksum than the original"
            )
    except (FormatError, errors.EtcdError) as error:
        say(f"Could not remove the database's free pages, so the backup includes them: {error}")
    else:
        if size < manifest.size:
            live.replace(path)
            return structs.replace(
                manifest, size=size, sha256=sha256, stored_size=size, stored_sha256=sha256
            )
    live.unlink(missing_ok=True)
    return manifest
