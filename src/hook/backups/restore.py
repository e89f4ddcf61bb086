"""Saves snapshots, proposes restores, and prepares the restored data on each unit.

A restore has three stages. The leader verifies the source and publishes a proposal for a new
generation (`build_proposal`). Each unit fetches the snapshot and restores it next to its running
data (`prepare`). When all are ready, the planner commits the generation and the units switch to it
(`cluster.rules.restore`).
"""

from __future__ import annotations

import contextlib
import datetime
import functools
import itertools
import logging
import math
import os
import pathlib
import pwd
import secrets
import shutil
import stat
import tempfile
import urllib.parse
from typing import TYPE_CHECKING

from msgspec import structs

import errors
import progress
from backup import create, keeper_files
from backup.local.store import LocalStore
from backup.remote.error_map import RemoteError
from backup.restore import fetch, peer_transfer, snapshot_file, unpacker
from cluster.analysis import revision_bump
from cluster.model import generation
from cluster.model.generation import (
    Generation,
    InitialMember,
    LocalFile,
    RemoteBackup,
    SharedFile,
    SourceDetail,
    Survivor,
    UnitSnapshot,
)
from cluster.model.mode import Operation
from cluster.rules import restore
from etcd.changelog import auth
from etcd.datadir import root as data_root
from etcd.datadir.stamp import Stamp
from etcd.offline import in_place, salvage, snapshot
from hook.lifecycle import installed_releases
from machine import files, processes, procfs, waiting

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from backup.restore.snapshot_file import VerifiedFile
    from etcd.client.api import Client
    from etcd.datadir.root import DataRoot
    from etcd.offline.snapshot import SnapshotInfo
    from hook.backups.manager import Backups
    from hook.context.unit import Node


log = logging.getLogger(__name__)

MARGIN = 64 * 1024**2  # bytes that must stay free
_LOGIN_USER = "ubuntu"  # the user of `juju scp` and `juju ssh`
_GIB = 1 << 30
_SHARE_WAIT = 180.0  # seconds for another unit to see a proposal, and serve its local snapshot


class ReplayFailedError(errors.EtcdError):
    """A point in time cannot be prepared, because its archived changes cannot be replayed."""


class QuotaError(errors.TargetError):
    """The restored database would be too large for `quota-backend-bytes`."""


def save_snapshot(
    connect: Callable[[], contextlib.AbstractContextManager[Client]],
    root: DataRoot,
    target: str,
    file_name: str = "",
) -> SnapshotInfo:
    """Save a verified snapshot. No existing file is replaced.

    The directory `target` is created if necessary, and must not be inside `root`. The default
    `file_name` contains the time. A number is added if the name is taken.

    Raises:
        errors.EtcdError: the directory cannot be used, or the snapshot failed.
    """
    directory = pathlib.Path(target)
    if not directory.is_absolute():
        raise errors.TargetError(f"target {target!r} is not an absolute path. Nothing was written")
    _check_outside_data(root, directory)
    now = datetime.datetime.now(datetime.timezone.utc)
    try:
        with files.open_directory_safely(directory, create=True) as parent_fd, connect() as client:
            name = file_name or _free_name(f"etcd-{now:%Y%m%d-%H%M%S}", parent_fd)
            need = client.status().db_size + MARGIN
            free = files.free_bytes(files.descriptor_path(parent_fd))
            if free < need:
                raise errors.TargetError(
                    f"{directory} has {free >> 20} MiB free, but the snapshot needs "
                    f"{(need >> 20) + 1} MiB. Nothing was written. Free some space or choose "
                    "another target"
                )
            with _private_dir(parent_fd) as own:
                info = _take_verified(client, files.descriptor_path(own) / name, directory / name)
                files.chown_file(name, home_owner(parent_fd), own)
                kept = _reserve_name(name, parent_fd)
                os.rename(name, kept, src_dir_fd=own, dst_dir_fd=parent_fd)
            os.fsync(parent_fd)
    except OSError as error:
        raise errors.TargetError(
            f"cannot write to {directory}: {error.strerror}. No snapshot was saved"
        ) from error
    return structs.replace(info, path=directory / kept)


def _free_name(stem: str, parent_fd: int) -> str:
    """Return an unused name in an open directory. It is short, because people type it."""
    taken = set(os.listdir(parent_fd))
    names = (f"{stem}{f'-{number}' if number else ''}.db" for number in itertools.count())
    return next(name for name in names if name not in taken)


def _reserve_name(name: str, parent_fd: int) -> str:
    """Create an empty file under this name or a similar one, and return the name.

    Units that share the directory may have chosen the same name.
    """
    while True:
        with contextlib.suppress(FileExistsError):
            os.close(os.open(name, os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent_fd))
            return name
        name = _free_name(name.removesuffix(".db"), parent_fd)


def _take_verified(client: Client, path: pathlib.Path, shown: pathlib.Path) -> SnapshotInfo:
    """Save a snapshot at `path` and verify it.

    Error messages and the returned details give the file's location as `shown` instead of `path`.
    """
    with _display_name(shown, path), create.snapshot_lock(wait=600.0):
        with progress.file_phase("Saving the snapshot", f"{path}.part", client.status().db_size):
            taken = client.snapshot(path)
        info = snapshot.verify(path, sha256=taken.sha256)
    return structs.replace(info, path=shown)


@contextlib.contextmanager
def _display_name(shown: pathlib.Path | str, path: pathlib.Path) -> Generator[None]:
    """Replace the internal `path` in error messages with the name that the operator knows."""
    try:
        yield
    except errors.EtcdError as error:
        error.args = tuple(str(each).replace(str(path), str(shown)) for each in error.args)
        raise


@contextlib.contextmanager
def _private_dir(parent_fd: int) -> Generator[int]:
    """Yield the descriptor of a temporary directory that only the current user can enter.

    The owner of the parent directory can still rename or remove the temporary directory.
    """
    name = f".snapshot-{secrets.token_hex(8)}"
    os.mkdir(name, 0o700, dir_fd=parent_fd)
    with processes.exit_on_sigterm(), files.open_directory(name, parent_fd) as own:
        try:
            yield own
        finally:
            for left in os.listdir(own):
                os.unlink(left, dir_fd=own)
            # The parent's owner may have moved the directory. It then stays behind, empty.
            with contextlib.suppress(OSError):
                os.rmdir(name, dir_fd=parent_fd)


def _check_outside_data(root: DataRoot, directory: pathlib.Path) -> None:
    """Reject a directory whose contents etcd or the charm may move or delete.

    Raises:
        errors.TargetError: it is inside etcd's data or one of the charm's working folders.
    """
    cleared = (
        root.path / name for name in (*data_root.WORK_DIRS, installed_releases.DRY_RUN_FOLDER)
    )
    for own in (root.current, root.prepared_dir, root.kept_dir, *cleared):
        if directory.resolve().is_relative_to(own.resolve()):
            raise errors.TargetError(
                f"target {directory} is inside etcd's own data, {own}. Nothing was changed. "
                "Choose a directory outside it"
            )


def home_owner(parent_fd: int) -> str | None:
    """Return the user ubuntu if an open directory is in that user's home, otherwise None."""
    with contextlib.suppress(KeyError):  # no such user: root keeps the file
        home = pathlib.Path(pwd.getpwnam(_LOGIN_USER).pw_dir)
        return _LOGIN_USER if files.path_of(parent_fd).is_relative_to(home) else None
    return None


def can_be_copied(path: pathlib.Path) -> bool:
    """Return whether `juju scp`, which runs as the user ubuntu, can read a saved snapshot."""
    try:
        uid = pwd.getpwnam(_LOGIN_USER).pw_uid
        folders = [folder.stat() for folder in {*path.parents, *path.resolve().parents}]
        owned = path.stat().st_uid == uid
    except (KeyError, OSError):
        return False
    return owned and all(
        each.st_mode & (stat.S_IXUSR if each.st_uid == uid else stat.S_IXOTH) for each in folders
    )


@contextlib.contextmanager
def verified_file(
    node: Node, path: str, *, allow_missing_hash: bool = False
) -> Generator[VerifiedFile]:
    """Copy or unpack the database at `path`, verify the copy, and delete it afterwards.

    A copy is verified because another user may be able to change the original. Every unit compares
    what it restores with the SHA-256 of this copy.

    Raises:
        errors.EtcdError: the file cannot be restored on this cluster.
    """
    folder = node.download_dir / "given"
    try:
        copy = _copy_database(node, pathlib.Path(path), folder)
        with _display_name(f"{copy.name} in {path}" if copy.name else path, copy.path):
            file = snapshot_file.verify(
                copy,
                allow_missing_hash=allow_missing_hash,
                empty=installed_releases.no_unit_has_data(node),
                awaited=installed_releases.describe_awaited(node),
            )
        check_quota(node, snapshot.database_size(copy.path))
        yield file
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        # Removing the directory fails if a restore in progress has files in it.
        with contextlib.suppress(OSError):
            node.download_dir.rmdir()


def _copy_database(node: Node, path: pathlib.Path, folder: pathlib.Path) -> snapshot_file.Copy:
    try:
        return snapshot_file.copy_database(path, folder, node.settings.quota_bytes, node.unit)
    except unpacker.UnpackError as error:
        if error.reason is unpacker.Reason.TOO_LARGE:
            check_quota(node, error.size)  # raises if the quota, not the disk, is the limit
        raise


def check_quota(node: Node, size: int) -> None:
    """Reject a database of `size` bytes if the restored cluster would accept no writes.

    Raises:
        QuotaError: the quota leaves no room for a write.
    """
    quota = node.settings.quota_bytes
    # etcd rejects a write that would exceed the quota, so leave room for the largest one.
    if size + node.settings.max_request_bytes < quota:
        return
    application = node.application
    enough = math.ceil(size * 1.25 / _GIB) * _GIB
    raise QuotaError(
        f"the database to restore is {math.ceil(size / 2**20)} MiB and quota-backend-bytes is "
        f"{quota >> 20} MiB, so the cluster would accept no writes. Nothing was changed. Run "
        f"`juju config {application} quota-backend-bytes={enough}`, then restore again"
    )


def file_detail(node: Node, path: str, info: SnapshotInfo) -> LocalFile:
    """Return the description of a verified file on this unit, as the source of a restore.

    If there are other units, the caller must serve the file to them with `start_share`.
    """
    detail = LocalFile(
        unit=node.unit,
        path=path,
        revision=info.revision,
        extra_state=info.extra_state,
        size=info.size,
        sha256=info.sha256,
    )
    url = choose_share_url(node, node.unit)
    return detail.shared_at(url) if url else detail


def choose_share_url(node: Node, owner: str) -> str:
    """Return the URL at which the unit `owner` will serve a file, or "" if it is the only unit.

    For another unit, the port may turn out to be in use. That cancels the restore.
    """
    units = {unit.name: unit for unit in node.peers.units() if unit.alive}
    if units.keys() <= {owner}:
        return ""
    host = node.addresses.peer
    if owner != node.unit:
        host = urllib.parse.urlsplit(units[owner].peer_url or "").hostname or ""
    return peer_transfer.build_url(host, peer_transfer.free_port(node.addresses.peer_bind))


def _share(node: Node, path: pathlib.Path, port: int) -> peer_transfer.Share:
    at = node.addresses
    return peer_transfer.Share(path, at.peer, at.peer_bind, port, *node.peer_tls_paths())


def start_share(node: Node, proposal: Generation, unpacked: pathlib.Path | None = None) -> None:
    """Serve this unit's file to the other units over mutual TLS, until `stop_share_if_unused`.

    Call this only after every check that can reject the proposal, because it replaces any file
    that is being served.

    If the proposal's file is packed, `unpacked` is its database. That is served instead, and is
    moved to where this unit's `prepare` finds it. Unpacking it again would give other bytes if a
    write-ahead log was applied.

    Raises:
        RemoteError: the server cannot start.
    """
    if unpacked and isinstance(proposal.detail, LocalFile):
        unpacked = unpacked.replace(_unpacked_path(node, proposal.detail))
    if shared := _file_shared_by(node, proposal):
        port = urllib.parse.urlsplit(shared.url).port or 0
        seconds = restore.prepare_timeout(proposal, node.settings.policy)
        _share(node, unpacked or pathlib.Path(shared.path), port).start(seconds)


def keep_verified_copy(node: Node, file: VerifiedFile) -> None:
    """Keep the copy of a plain file for this unit's `prepare`, which then need not copy it again.

    The other units are served the original, because `prepare` changes the copy.
    """
    if not file.copy.unpacked:
        file.copy.path.replace(_verified_path(node, file.info.sha256))


def _verified_path(node: Node, sha256: str) -> pathlib.Path:
    """Return the path of the copy that `keep_verified_copy` keeps.

    The copy is not flushed to disk, so a crash may damage it. Its name contains the boot ID, so
    that it is not used after a reboot.
    """
    return node.download_dir / f"verified-{sha256}-{procfs.boot_id()}.db"


def _unpacked_path(node: Node, detail: LocalFile) -> pathlib.Path:
    return node.download_dir / f"unpacked-{detail.sha256}.db"


def stop_share_if_unused(node: Node) -> None:
    """Stop serving the file once no pending restore needs it."""
    records = (node.peers.proposal(), node.peers.generation())
    shared = any(each and not each.confirmed and _file_shared_by(node, each) for each in records)
    if not (shared and node.mode.has(Operation.RESTORE)):
        peer_transfer.Share.stop()


def _file_shared_by(node: Node, record: Generation) -> SharedFile | None:
    """Return the snapshot file that this unit serves for the restore in `record`, or None."""
    detail = record.detail
    if isinstance(detail, SharedFile) and detail.url and detail.unit == node.unit:
        return detail
    return None


def _await_snapshot(node: Node, proposal: Generation, detail: UnitSnapshot) -> None:
    """Serve a proposal's local snapshot if it is on this unit, or else wait until it is served.

    Raises:
        errors.EtcdError: the snapshot is gone, or its unit does not serve it in time.
        RemoteError: the server cannot start.
    """
    if detail.unit == node.unit:
        if not any(str(each.path) == detail.path for each in LocalStore(node.root.path).read()):
            raise errors.DataError(
                f"the snapshot {detail.id} has been deleted. Choose another from list-backups"
            )
        if detail.url and not peer_transfer.is_served(detail.url):
            start_share(node, proposal)
        return
    with progress.phase(f"Waiting for the snapshot of {detail.unit}"):
        if not waiting.wait_until(lambda: peer_transfer.is_served(detail.url), _SHARE_WAIT, 0.5):
            raise errors.UnreachableError(
                f"{detail.unit} did not serve the snapshot {detail.id}. Check that list-backups "
                f"on that unit shows it. {peer_transfer.OPEN_PORTS}, and try again"
            )


def build_proposal(
    node: Node,
    detail: SourceDetail,
    *,
    known: Callable[[], int] = lambda: 0,
    keep: str = "",
    skip_backup: bool = False,
) -> Generation:
    """Return the next generation, which every unit restores from the source in `detail`.

    Args:
        node: this unit, the Juju leader.
        detail: the source, from `file_detail` or `RestoreSources.select_backup`.
        known: returns the highest revision in the backups. It is called only if the cluster is
            unreachable and `detail` lacks that revision.
        keep: the directory for the replaced data, or "" to keep it in the data root.
        skip_backup: delete the replaced data once the new generation is healthy.

    Raises:
        errors.EtcdError: no unit is ready, or `keep` is unusable.
    """
    if keep:
        check_retention_dir(node, keep)
    committed = node.peers.generation()
    initial_members = tuple(
        InitialMember(unit.name, unit.peer_url)
        for unit in node.peers.units()
        if unit.alive and unit.peer_url
    )
    if not initial_members:
        raise errors.DataError(
            "no unit has etcd installed yet. Wait for the installation, then try again"
        )
    reported = node.peers.units()
    # Attached disks with data block a restore, unless starting from them has failed. The data on
    # the disks is moved aside, not deleted.
    if (
        committed is None
        and any(u.token for u in reported)
        and not any(u.failure for u in reported)
    ):
        raise errors.DataError(
            "cannot restore yet, because the cluster is about to start from the data on the "
            "attached disks. Nothing was changed. Wait until it has started, then try again"
        )
    high = _first_revision(node, detail, committed, known)
    return Generation(
        number=committed.number + 1 if committed else 1,
        token=secrets.token_hex(16),
        source=generation.Source.BACKUP,
        initial_members=initial_members,
        detail=structs.replace(detail, first_revision=high),
        keep=keep,
        skip_backup=skip_backup,
    )


def _first_revision(
    node: Node,
    detail: SourceDetail,
    committed: Generation | None,
    known: Callable[[], int],
) -> int:
    """Return the revision at which the restored cluster starts.

    It is higher than any revision that this unit finds in the snapshot, the running cluster, the
    units' disks or the backups.
    """
    live = 0
    backups = detail.first_revision
    disks = [unit.facts for unit in node.peers.units()]
    try:
        with node.client() as client:
            live = client.revision()
    except errors.EtcdError:
        disks.append(node.root.inspect_disk(facts=True).facts)
        backups = backups or known()
    return revision_bump.first_revision(
        snapshot=detail.revision,
        live=live,
        disks=disks,
        record=committed,
        backups=backups,
    )


def check_retention_dir(node: Node, keep: str) -> None:
    """Check that the directory `keep` can hold the data that a restore replaces.

    Raises:
        errors.TargetError: it is not absolute, not writable, or too small.
    """
    directory = pathlib.Path(keep)
    if not directory.is_absolute():
        raise errors.TargetError(f"target {keep!r} is not an absolute path. Nothing was changed")
    if directory.resolve() != node.root.kept_dir.resolve():  # the default location
        _check_outside_data(node.root, directory)
    try:
        with (
            files.open_directory_safely(directory, create=True) as parent_fd,
            tempfile.TemporaryFile(dir=files.descriptor_path(parent_fd)),  # leaves nothing behind
        ):
            free = files.free_bytes(files.descriptor_path(parent_fd))
    except OSError as error:
        raise errors.TargetError(
            f"cannot write to target {keep}: {error.strerror}. Nothing was changed"
        ) from error
    need = node.root.used_bytes() + MARGIN
    if free < need:
        raise errors.TargetError(
            f"target {keep} has {free >> 20} MiB free, but the replaced data needs "
            f"{(need >> 20) + 1} MiB. Nothing was changed. Free some space or choose another "
            "target"
        )


def _source(node: Node, detail: SourceDetail) -> fetch.Source:
    """Return where this unit fetches the snapshot from."""
    if isinstance(detail, LocalFile) and detail.unit == node.unit:
        unpacked = _unpacked_path(node, detail)
        path = str(unpacked) if unpacked.exists() else detail.path
        return fetch.File(path, detail.sha256, detail.size)
    if isinstance(detail, SharedFile) and detail.url:
        return detail
    if isinstance(detail, RemoteBackup) and detail.folder and detail.id:
        return detail
    raise ValueError(f"the generation record has no usable snapshot source: {detail.source!r}")


def prepare(
    node: Node, proposal: Generation, initial_member: InitialMember, backups: Backups | None = None
) -> None:
    """Restore a proposal's snapshot into a new directory, without touching the running data.

    `initial_member` is this unit's entry in the proposal. `backups` is needed for a source on a
    remote.

    Raises:
        errors.EtcdError: the snapshot cannot be fetched, or does not match the proposal.
    """
    stamp = Stamp.of(proposal, initial_member.member, node.peers.deployment)
    with _open_snapshot(node, proposal, backups) as (path, bump):
        run_restore = functools.partial(
            snapshot.restore,
            name=initial_member.member,
            initial_cluster=proposal.initial_cluster,
            token=proposal.token,
            peer_url=initial_member.peer_url,
            bump=bump,
            skip_hash_check=True,  # already checked against the proposal's SHA-256
        )
        in_place.restore(path, node.root.begin_prepare(stamp) / "etcd", run_restore)


def _check_free_space(node: Node, need: int, revision: int) -> None:
    """Check the free space. Files left by an interrupted download count as free: they are reused.

    Local snapshots are deleted if that makes enough room, but only those from before `revision`,
    which is being restored. The others are its source, or have writes that the restore discards.

    Raises:
        errors.TargetError: there is too little.
    """
    free = node.root.free_bytes()
    if node.download_dir.is_dir():
        free += files.used_bytes(node.download_dir)
    store = LocalStore(node.root.path)
    later = (n for n, each in enumerate(store.read(), 1) if each.manifest.revision >= revision)
    keep = max(later, default=0)
    if free + store.make_room(need - free, keep=keep) < need:
        hint = ", or delete local snapshots that you do not need," if keep else ""
        raise errors.TargetError(
            f"the restore needs {(need >> 20) + 1} MiB on the data disk, but only {free >> 20} "
            f"MiB are free. The cluster is unchanged. Free some space{hint} and restore again"
        )


@contextlib.contextmanager
def _open_snapshot(
    node: Node, proposal: Generation, backups: Backups | None
) -> Generator[tuple[pathlib.Path, int]]:
    """Yield the proposal's snapshot, verified and on this unit's disk. Delete it afterwards.

    The second item is how much to raise the revision, so that watchers notice the restore.
    """
    detail = proposal.detail
    directory = node.download_dir
    node.root.ensure()  # Also deletes a half-finished restore, to free its space.
    if proposal.source is generation.Source.SURVIVOR:
        shutil.rmtree(directory, ignore_errors=True)
        try:
            ordered = isinstance(detail, Survivor) and bool(detail.by_operator)
            info = salvage.salvage(node.root.etcd_dir, directory, allow_damaged_log=ordered)
            high = max(
                revision_bump.highest_known(proposal),
                revision_bump.first_revision(snapshot=info.revision),
            )
            yield info.path, high - info.revision
        finally:
            shutil.rmtree(directory, ignore_errors=True)
        return
    bump = revision_bump.highest_known(proposal) - detail.revision
    try:
        if isinstance(detail, UnitSnapshot):
            _await_snapshot(node, proposal, detail)
        _check_free_space(node, detail.size * 2 + MARGIN, detail.revision)
        path = _fetch(node, detail, directory, backups)
        snapshot.check_version(
            path,
            empty=installed_releases.no_unit_has_data(node),
            awaited=installed_releases.describe_awaited(node),
        )
        _enable_auth_if_required(detail, path)
        # The size of a point in time is known only now. The quota is checked only if existing data
        # would be replaced. After a total loss, a read-only cluster is better than none.
        if _has_current_data(node):
            check_quota(node, snapshot.database_size(path))
        yield path, bump
    except fetch.ReplayError as error:
        raise ReplayFailedError(str(error)) from error
    except (RemoteError, errors.BackupError) as error:
        raise errors.EtcdError(str(error)) from error
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def _enable_auth_if_required(detail: SourceDetail, path: pathlib.Path) -> None:
    """Enable authentication in this unit's copy of the snapshot if the proposal requires it."""
    if isinstance(detail, generation.Snapshot) and "authentication" in detail.extra_state:
        try:
            auth.enable(path)
        except (OSError, ValueError) as error:
            raise errors.DataError(
                f"cannot turn authentication on in the restored data: {error}"
            ) from error


def _fetch(
    node: Node, detail: SourceDetail, directory: pathlib.Path, backups: Backups | None
) -> pathlib.Path:
    """Fetch the snapshot that `detail` describes into `directory`, and return its path."""
    if isinstance(detail, UnitSnapshot) and detail.unit == node.unit:
        return fetch.fetch(structs.replace(detail, url=""), directory).path
    if isinstance(detail, LocalFile) and (kept := _verified_path(node, detail.sha256)).exists():
        # The caller changes the file. Rename it, so that a retry does not take it as verified.
        return kept.replace(directory / "in-use.db")
    if (
        isinstance(detail, LocalFile)
        and detail.unit == node.unit
        and not _unpacked_path(node, detail).exists()
        and snapshot_file.is_packed(pathlib.Path(detail.path))
    ):
        # Earlier charm revisions kept no copy when they proposed a restore, and applied no log.
        path = _copy_database(node, pathlib.Path(detail.path), directory).path
        if files.sha256(path) != detail.sha256:
            raise errors.BadHashError(
                f"{detail.path} has changed since it was verified, or the verified copy is gone. "
                "Run the restore again"
            )
        return path
    remote = other = None
    if isinstance(detail, RemoteBackup) and backups:
        remote, other = backups.remotes_for(detail)
    source = _source(node, detail)
    tls = node.peer_tls_paths()
    keys = node.peers.ensure_backup_keys(keeper_files.read_keys())
    fetched = fetch.fetch(source, directory, remote, tls, other, keys)
    if fetched.warning:  # An automatic recovery has no action result to show it in.
        log.warning("%s", fetched.warning)
    return fetched.path


def _has_current_data(node: Node) -> bool:
    """Return whether a unit that is not being removed holds the current cluster's data."""
    committed = node.peers.generation()
    return committed is not None and any(
        unit.alive and unit.token == committed.token for unit in node.peers.units()
    )
