"""Fetch a snapshot from a file, another unit or a remote, and check its size and SHA-256."""

from __future__ import annotations

import contextlib
import functools
import pathlib
from collections.abc import Callable, Generator

import msgspec

from backup.catalog import compression
from backup.catalog.listing import Location
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.pitr import archive, rebuild
from backup.pitr.archive import DamagedError
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from backup.restore import peer_transfer
from backup.snapshot_files import SNAPSHOTS, SnapshotFiles
from cluster.model.generation import PointInTime, RemoteBackup, SharedFile, UnitSnapshot
from etcd.storage import snapshot_hash
from machine import files

_FILE = "snapshot.db"


class FileSource(msgspec.Struct, frozen=True):
    """A snapshot file on this unit, such as an action's `path` or the Juju resource.

    Other users or processes may change the file at any time.

    Attributes:
        sha256: the expected SHA-256, or "" if it is unknown.
        size: the expected size in bytes, or 0 if it is unknown.
    """

    path: str
    sha256: str = ""
    size: int = 0


type Source = FileSource | SharedFile | RemoteBackup
TLS = tuple[pathlib.Path, pathlib.Path, pathlib.Path]
"""The paths of a certificate, its key and the CA."""


class Fetched(msgspec.Struct, frozen=True):
    """A snapshot on the local disk whose content has been checked.

    `manifest` is None unless the snapshot comes from a remote. `trailer_checked` means that its
    trailing hash is known to match. `warning` is the result of `rebuild.rebuild`.
    """

    path: pathlib.Path
    manifest: Manifest | None = None
    trailer_checked: bool = False
    warning: str = ""


def source_of(folder: str, manifest: Manifest) -> RemoteBackup:
    """Return the source that refers to the backup with this manifest in `folder`."""
    return RemoteBackup(folder=folder, id=manifest.id, sha256=manifest.sha256, size=manifest.size)


def local_source_of(location: Location, manifest: Manifest, revision: int = 0) -> UnitSnapshot:
    """Return the source that refers to a local snapshot, or to an earlier `revision` in it."""
    return UnitSnapshot(
        unit=location.unit,
        path=location.path,
        id=manifest.id,
        revision=revision or manifest.revision,
        extra_state=manifest.extra_state,
        size=manifest.size,
        sha256=manifest.sha256,
        compression=manifest.compression,
        stored_size=manifest.stored_size,
        stored_sha256=manifest.stored_sha256,
    )


def fetch(
    source: Source,
    directory: pathlib.Path,
    remote: rclone.Remote | None = None,
    tls: TLS | None = None,
    other: rclone.Remote | None = None,
    keys: Keys | None = None,
    listed: tuple[archive.Segment, ...] = (),
    snapshots: SnapshotFiles = SNAPSHOTS,
) -> Fetched:
    """Fetch a snapshot and check that it is the expected one. It is not synced to disk.

    When this is called again with the same directory, an interrupted download resumes, and a
    complete download of the same backup is reused.

    Args:
        source: where the snapshot is. A `UnitSnapshot` without a URL must be on this unit.
        directory: the destination. It is created, and holds only the snapshot afterwards.
        remote: the root of the remote, for a `RemoteBackup` or a `PointInTime`.
        tls: this unit's peer certificate, its key and the peer CA, for a `SharedFile`.
        other: the root of a second remote, for objects that `remote` lacks or has damaged.
        keys: the application's signing keys, for a `PointInTime`.
        listed: see `rebuild.rebuild`.
        snapshots: decompresses and changes the file.

    Raises:
        DamagedError: the backup, the local snapshot or a segment is damaged.
        RemoteError: the snapshot could not be fetched for another reason.
    """
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if isinstance(source, FileSource):
            return _fetch_file(source, directory)
        if isinstance(source, UnitSnapshot):
            with _naming_damage(source.id):
                return _fetch_unit_snapshot(source, directory, tls, snapshots)
        if isinstance(source, SharedFile):
            return _fetch_shared(source, directory, tls)
        with _naming_damage(source.id):
            fetched = _fetch_from_either(source, directory, remote, other)
        if not isinstance(source, PointInTime):
            return fetched
        assert remote and fetched.manifest  # noqa: S101
        stored = archive.Archive(remote, source.folder, other)
        warning = rebuild.rebuild(
            fetched.path, fetched.manifest, source, stored, keys, listed, snapshots
        )
        return Fetched(fetched.path, fetched.manifest, warning=warning)
    except OSError as error:
        raise RemoteError(
            error_map.Kind.FULL,
            f"the snapshot cannot be written to {directory}: {error.strerror}",
        ) from error


@contextlib.contextmanager
def _naming_damage(backup_id: str) -> Generator[None]:
    try:
        yield
    except RemoteError as error:
        if error.kind is not error_map.Kind.CORRUPT:
            raise
        raise DamagedError(str(error), [backup_id]) from error


def _fetch_file(source: FileSource, directory: pathlib.Path) -> Fetched:
    """Copy a local file and check the copy, because the original may change at any time."""
    path = pathlib.Path(source.path)
    target = directory / _FILE
    target.unlink(missing_ok=True)
    try:
        size = path.stat().st_size
        _check_free_space(directory, size)
        compression.copy(path, target, source.size or size)
    except FileNotFoundError as error:
        raise RemoteError(error_map.Kind.NOT_FOUND, f"there is no file {path}") from error
    except OSError as error:
        raise RemoteError(
            error_map.Kind.OTHER, f"{path} cannot be read: {error.strerror}"
        ) from error
    if source.sha256:
        _check_digest(str(path), snapshot_hash.digest(target), source.sha256, source.size)
    return Fetched(target)


def _fetch_shared(source: SharedFile, directory: pathlib.Path, tls: TLS | None) -> Fetched:
    if tls is None:
        raise RemoteError(
            error_map.Kind.CONFIG,
            "cannot fetch the snapshot from another unit: this unit has no peer certificate",
        )
    target = directory / _FILE
    _check_free_space(directory, source.size - _partial_size(target))
    download = functools.partial(peer_transfer.fetch, source.url, target, source.size, *tls)
    _download_checked(download, target, source.url, source.sha256, source.size)
    return Fetched(target)


def _fetch_unit_snapshot(
    source: UnitSnapshot, directory: pathlib.Path, tls: TLS | None, snapshots: SnapshotFiles
) -> Fetched:
    stored = pathlib.Path(source.path)
    target = directory / _FILE
    download = directory / "compressed"
    name = f"snapshot {source.id}"
    if source.url:
        shared = SharedFile(url=source.url, size=source.stored_size, sha256=source.stored_sha256)
        stored = _fetch_shared(shared, directory, tls).path.replace(download)
    try:
        _check_free_space(directory, source.size)
        found = snapshots.decompress(stored, target, source.compression, source.size)
    except FileNotFoundError as error:
        raise RemoteError(error_map.Kind.NOT_FOUND, f"{name} has been deleted") from error
    finally:
        download.unlink(missing_ok=True)
    _check_digest(name, found, source.sha256, source.size)
    if source.revision < snapshots.read_revision(target):
        snapshots.truncate(target, source.revision)
    return Fetched(target, trailer_checked=found.trailer_matches)


def _fetch_from_either(
    source: RemoteBackup,
    directory: pathlib.Path,
    remote: rclone.Remote | None,
    other: rclone.Remote | None,
) -> Fetched:
    """Fetch a backup, or else its copy. Any error describes `remote`."""
    try:
        return _fetch_stored(source, directory, remote)
    except RemoteError:
        if other is not None:
            with contextlib.suppress(RemoteError):
                return _fetch_stored(source, directory, other)
        raise


def _fetch_stored(
    source: RemoteBackup, directory: pathlib.Path, remote: rclone.Remote | None
) -> Fetched:
    if remote is None:
        raise RemoteError(
            error_map.Kind.CONFIG,
            f"backup {source.id} is on a remote, but this unit has no remote configured",
        )
    backups = Catalog(remote, source.folder)
    manifest = backups.manifest(source.id)
    if source.sha256 and manifest.sha256 != source.sha256:
        raise RemoteError(
            error_map.Kind.CORRUPT,
            f"backup {source.id} was modified on the remote after it was selected, so it is not "
            "used",
        )
    target = directory / _FILE
    if _is_downloaded(target, manifest):
        return Fetched(target, manifest)
    target.unlink(missing_ok=True)
    stored = directory / manifest.file if manifest.compression else target
    unpacked = manifest.size if manifest.compression else 0
    _check_free_space(directory, manifest.stored_size + unpacked - _partial_size(stored))
    download = functools.partial(backups.get, manifest, stored)
    name = f"backup {source.id}"
    found = _download_checked(download, stored, name, manifest.stored_sha256, manifest.stored_size)
    if manifest.compression:
        try:
            found = compression.decompress(stored, target, manifest.compression, manifest.size)
            _check_digest(name, found, manifest.sha256, manifest.size)
        except RemoteError:
            target.unlink(missing_ok=True)
            raise
        finally:
            stored.unlink(missing_ok=True)
    return Fetched(target, manifest, found.trailer_matches)


def _is_downloaded(target: pathlib.Path, manifest: Manifest) -> bool:
    """Return whether an earlier call has left exactly this backup's snapshot at `target`."""
    if not target.exists() or target.stat().st_size != manifest.size:
        return False
    return snapshot_hash.digest(target).sha256 == manifest.sha256


def _download_checked(
    download: Callable[[], None], target: pathlib.Path, name: str, sha256: str, size: int
) -> snapshot_hash.SnapshotHasher:
    """Download and check a file. If a resumed download is damaged, start from scratch."""
    part = target.with_name(target.name + ".part")
    resumed = part.exists()
    try:
        download()
        found = snapshot_hash.digest(target)
        _check_digest(name, found, sha256, size)
    except RemoteError as error:
        if error.kind is not error_map.Kind.CORRUPT:
            raise
        target.unlink(missing_ok=True)
        part.unlink(missing_ok=True)
        if not resumed:
            raise
    else:
        return found
    return _download_checked(download, target, name, sha256, size)


def _check_digest(name: str, found: snapshot_hash.SnapshotHasher, sha256: str, size: int) -> None:
    if size and found.size != size:
        raise RemoteError(
            error_map.Kind.CORRUPT,
            f"{name} has {found.size} bytes instead of the expected {size}",
        )
    if sha256 and found.sha256 != sha256:
        raise RemoteError(error_map.Kind.CORRUPT, f"{name} is damaged: its sha256 does not match")


def _partial_size(target: pathlib.Path) -> int:
    part = target.with_name(target.name + ".part")
    return part.stat().st_size if part.exists() else 0


def _check_free_space(directory: pathlib.Path, needed: int) -> None:
    if problem := files.space_problem(directory, needed):
        raise RemoteError(error_map.Kind.FULL, f"{problem}. Free some space and try again")
