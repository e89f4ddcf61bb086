"""The data root, which holds a unit's current, prepared and retained etcd data.

- `current/` is the data that etcd runs on.
- `prepared/<token>/` is restored data that waits to become current.
- `kept/<utc>-g<generation>-<token8>/` is retained data that was moved aside.

Each of these contains `etcd/` (etcd's `--data-dir`) and `stamp.json`, which names the generation
that the data belongs to. Data changes its role by one rename within the root, flushed to disk, so
a crash leaves either the old name or the new one.

Root owns everything except the `etcd/` directories. The etcd user can reach `current/etcd` and can
change nothing else. The contents of `etcd/` are untrusted, so links there are never followed.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import stat
import time

from msgspec import structs

import errors
from cluster.model.view import Disk, Fenced
from etcd.datadir import inspection, ownership, retained
from etcd.datadir import stamp as data_stamp
from etcd.datadir.retained import RetainedData
from etcd.datadir.stamp import FenceRecord, Stamp
from machine import disks, files, state_file
from machine.state_file import StateFile

_UNCHECKED_COPY = StateFile(
    state_file.DATA_DIR / "current/unchecked-copy",
    state_file.FLAG,
    default="",
    mode=0o600,
)
_PART = ".part"
WORK_DIRS = ("fetched", "backup", "trial")
"""Directories for temporary files in the data root. Their contents can always be recreated."""
LOCAL_SNAPSHOTS = "local-snapshots"
"""The directory in the data root for `backup.local.store`."""
DRY_RUN_FOLDER = "rehearsal"
"""The folder in the data root that holds the dry run's copy of the data."""


def locate_data(
    machine: pathlib.Path, storage: pathlib.Path | None
) -> tuple[pathlib.Path, pathlib.Path | None]:
    """Return the data root that is in use, and the data root that the data must move to.

    The second value is None unless storage is attached while the data is still on the machine's
    own disk.
    """
    if storage is None or files.is_folder(machine / "current"):
        return machine, storage
    return storage, None


class DataRoot:
    """The data root of a unit."""

    def __init__(self, path: pathlib.Path, owner: str | None = "etcd") -> None:
        """Set up the paths without touching the disk.

        Args:
            path: `/var/lib/etcd`, or the mount point of the storage.
            owner: the user that etcd runs as. None leaves ownership unchanged, for tests.
        """
        self.path = path
        self.owner = owner
        self.current = path / "current"
        self.etcd_dir = self.current / inspection.ETCD_DIR
        self._current_part = path / f"current{_PART}"
        self.prepared_dir = path / "prepared"
        self.kept_dir = path / "kept"

    def ensure(self) -> None:
        """Create the root and its directories.

        This also removes unfinished `.part` directories. The charm builds only one such directory
        at a time, so any that exists now was left by a crash.
        """
        self.reclaim_ownership()
        for folder in (self.path, self.prepared_dir, self.kept_dir):
            if not folder.is_dir():
                folder.mkdir(mode=ownership.OWNER_ONLY, parents=True)
                files.fsync(folder.parent)
        self.reclaim_ownership()
        self._remove_unfinished()

    def _remove_unfinished(self) -> None:
        for leftover in (self._current_part, *_folders(self.prepared_dir)):
            if leftover.suffix == _PART:
                files.remove(leftover)

    def remove_leftovers(self) -> None:
        """Remove files left by killed hooks.

        Do not call this while a restore or a configuration check is running.
        """
        with contextlib.suppress(OSError):
            self._remove_unfinished()
            for name in ("fetched", "trial"):
                files.remove(self.path / name)

    def reclaim_ownership(self) -> None:
        """Make root the owner of everything except the `etcd/` directories.

        Earlier charm revisions gave the whole data root to the etcd user, and the distribution's
        package does so whenever it is configured. Files that the etcd user may have added are not
        trusted.

        Raises:
            errors.DataError: `current` is a link or is not a directory.
        """
        try:
            descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        except FileNotFoundError:
            return
        try:
            ownership.set_owner_and_mode(descriptor, ownership.GROUP_TRAVERSE, self.owner)
            data = (self.current, self.prepared_dir, self.kept_dir)
            known = any(ownership.lstat(folder.name, descriptor) for folder in data)
            for name in (*WORK_DIRS, self._current_part.name):
                details = ownership.lstat(name, descriptor)
                if details and not ownership.is_own_directory(details):
                    if known:
                        files.remove(self.path / name)
                    else:  # The file came with the storage and may be the only copy, so keep it.
                        files.rename(self.path / name, self.path / f"{name}.found")
            for folder in (self.prepared_dir, self.kept_dir):
                ownership.reclaim_all(folder, descriptor, self.owner)
            ownership.reclaim_tree(self.path / LOCAL_SNAPSHOTS, descriptor)
            details = ownership.lstat(self.current.name, descriptor)
            if details and not stat.S_ISDIR(details.st_mode):
                raise errors.DataError(
                    f"{self.current} is a link or not a directory. It was left unchanged. "
                    "Find out who created it, then remove it"
                )
            if details:
                ownership.reclaim(self.current, descriptor, self.owner)
        finally:
            os.close(descriptor)

    def stamp(self) -> Stamp | None:
        """Return the current data's stamp (its generation and member), or None without data.

        Raises:
            errors.EtcdError: the stamp is missing or unreadable; see `read_stamp`.
        """
        if not files.is_folder(self.current):
            return None
        return data_stamp.read_stamp(self.current)

    def record_ids(self) -> Stamp | None:
        """Add the data's IDs to a stamp that lacks them. Return the stamp once it has them."""
        stamp = self.stamp()
        if stamp is None or stamp.wal_metadata:
            return stamp
        if (ids := inspection.read_ids(self.etcd_dir)) is None:
            return None
        metadata = inspection.read_wal_metadata(self.etcd_dir)
        stamp = structs.replace(stamp, cluster_id=ids.cluster_id, wal_metadata=metadata)
        self.replace_stamp(stamp)
        return stamp

    def replace_stamp(self, stamp: Stamp) -> None:
        """Write the stamp of the current data. Raise `OSError` if `current` is a link."""
        with files.open_directory(self.current) as folder:
            data_stamp.STAMP_FILE.inside(files.descriptor_path(folder)).write(stamp)

    def fence(self, token: str, fence: FenceRecord) -> bool:
        """Write the fence file, which prevents systemd from starting etcd on the current data.

        The file is written only if the data belongs to the cluster generation with this `token`.
        One directory descriptor is used both to check that in `stamp.json` and to write the file.
        So if the directory is renamed meanwhile, the file cannot end up on different data.

        Returns:
            False if the current data belongs to another generation.

        Raises:
            OSError: there is no current data, or the fence file cannot be created.
        """
        with files.open_directory(self.current) as folder:
            if data_stamp.STAMP_FILE.inside(files.descriptor_path(folder)).load().token != token:
                return False
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW
            declared = data_stamp.FENCE_FILE
            marker = os.open(declared.path.name, flags, declared.mode, dir_fd=folder)
            # The write may fail on a full disk. An empty fence file still stops etcd starting.
            with contextlib.suppress(OSError):
                os.write(marker, declared.format.encode(fence))
                os.fsync(marker)
            os.close(marker)
            os.fsync(folder)
            return True

    def read_fence(self) -> FenceRecord | None:
        """Return why etcd is barred from starting on the current data, or None if it is not."""
        try:
            return data_stamp.FENCE_FILE.inside(self.current).load()
        except FileNotFoundError:
            return None
        except (OSError, ValueError):
            stamp = data_stamp.read_stamp(self.current)
            # The fence file should name the cluster generation that replaces this data, but it is
            # unreadable. Assume that it names the generation after the data's own.
            return FenceRecord(stamp.generation + 1, "", "")

    def unfence(self) -> None:
        """Remove the fence file, which prevents etcd from starting on the current data.

        Call this only if the leader's `Generation` record names this data as the current cluster's
        again, as it does after a restore is rolled back.
        """
        data_stamp.FENCE_FILE.inside(self.current).remove()

    def create_current(self, stamp: Stamp, *, closed: bool = False) -> pathlib.Path:
        """Create `current/` with a `stamp.json` and no data, and return etcd's directory in it.

        An existing `current/` is replaced only if etcd never wrote data there. With `closed`,
        client access is blocked until `unblock_clients` is called.

        Raises:
            errors.DataError: there is current data.
        """
        if files.is_folder(self.current) and inspection.is_untouched(self.etcd_dir):
            self._keep_operators_files()
            files.remove(self.current)
        self._check_no_current()
        part = self._create_stamped(self._current_part, stamp, closed)
        files.rename(part, self.current)
        return self.etcd_dir

    def chown_to_etcd(self) -> bool:
        """Make the etcd user the owner of `current/etcd`; return whether the owner changed.

        Reattached storage has the etcd user ID of its previous machine, which may belong to
        another user here. `sudo etcdutl defrag` leaves a database that belongs to root.
        """
        self.reclaim_ownership()
        if not self.needs_chown():
            return False
        ownership.grant_to_etcd(self.current, self.owner)
        return True

    def needs_chown(self) -> bool:
        """Return whether anything in `current/etcd` belongs to another user than etcd."""
        uid = files.owner_ids(self.owner)[0]
        return uid != -1 and ownership.has_other_owner(self.etcd_dir, uid)

    def is_unchecked_copy(self) -> bool:
        """Return whether the data came from the raft leader, and has not been compared since."""
        return os.path.lexists(_UNCHECKED_COPY.inside(self.current).path)

    def set_unchecked_copy(self, unchecked: bool) -> None:
        """Create or remove the marker for `is_unchecked_copy`, which stays with the data."""
        if unchecked:
            _UNCHECKED_COPY.inside(self.current).write("")
        else:
            _UNCHECKED_COPY.inside(self.current).remove()

    def blocks_clients(self) -> bool:
        """Return whether client access to the current data is blocked."""
        return inspection.CLOSED_MARKER.inside(self.current).exists()

    def unblock_clients(self) -> bool:
        """Allow client access from etcd's next start; return whether it was blocked."""
        return inspection.remove_closed_marker(self.current)

    def copy_to(self, other: DataRoot) -> None:
        """Copy the current data to another root atomically, moving that root's data aside first.

        Raises:
            errors.TargetError: the other root has too little free space.
        """
        other.ensure()
        if not files.is_folder(self.current):
            return
        self.check_fits_in(other)
        other.move_aside("replaced by this unit's data when the storage was attached")
        part = other._current_part
        files.copy_tree(self.current, part)
        ownership.grant_to_etcd(part, other.owner)
        files.rename(part, other.current)

    def check_fits_in(self, other: DataRoot) -> None:
        """Raise `errors.TargetError` if another root has too little space for the current data."""
        with contextlib.suppress(OSError):
            files.remove(other._current_part)  # left by an interrupted move
        if problem := files.space_problem(other.path, self.used_bytes()):
            raise errors.TargetError(
                f"{problem} for etcd's data. The data stays in {self.path}. Attach a larger "
                "storage volume"
            )

    def delete_current(self) -> None:
        """Delete the current data, which must be unused or have a copy in another root.

        The directory is renamed first, so that partly deleted data is never taken as current.
        If the data has moved, its local snapshots are deleted too, because nothing would list or
        expire them here. Otherwise they stay: they may be all that is left of the data.
        """
        moved = not inspection.is_untouched(self.etcd_dir)
        with contextlib.suppress(OSError):
            self._keep_operators_files()
            files.remove(self._current_part)
            files.rename(self.current, self._current_part)
            files.remove(self._current_part)
            if moved:
                files.remove(self.path / LOCAL_SNAPSHOTS)

    def _keep_operators_files(self) -> None:
        """Move `current/` aside if etcd has no data there, but an operator has left some."""
        others = (path for path in self.current.iterdir() if path != self.etcd_dir)
        if inspection.is_untouched(self.etcd_dir) and any(map(ownership.may_hold_data, others)):
            # Without a stamp, no rollback takes the folder for its generation's data.
            data_stamp.STAMP_FILE.inside(self.current).remove()
            self.move_aside("it holds files that were put there by hand")

    def _find_stray_data(self) -> str:
        """Return a `member` folder that an operator has left in the root or in `current/`."""
        for pattern in ("member", "current/member", "current/*/member"):
            for folder in sorted(self.path.glob(pattern)):
                if folder.parent != self.etcd_dir and (folder / "snap" / "db").is_file():
                    return str(folder)
        return ""

    def prepared_tokens(self) -> tuple[str, ...]:
        """Return the generation tokens of all completely prepared data."""
        return tuple(sorted(p.name for p in _folders(self.prepared_dir) if p.suffix != _PART))

    def begin_prepare(self, stamp: Stamp) -> pathlib.Path:
        """Create and return a directory to restore a snapshot into.

        The directory contains `stamp.json` and the marker file that blocks client access. It has
        no `etcd/` subdirectory, because the restore tool must create that itself. Afterwards, call
        `finish_prepare` or `discard_prepared`.
        """
        part = self._create_stamped(self._part(stamp.token), stamp, closed=True)
        (part / inspection.ETCD_DIR).rmdir()
        return part

    def is_preparing(self, within: float) -> bool:
        """Return whether a restore is downloading data to this root or has data ready.

        Args:
            within: ignore files older than this many seconds, which a killed hook left behind.
        """
        fetched = self.path / "fetched"
        for path in (fetched, *fetched.glob("*"), *_folders(self.prepared_dir)):
            with contextlib.suppress(OSError):  # it was just removed
                if time.time() - path.lstat().st_mtime < within:
                    return True
        return False

    def finish_prepare(self, token: str) -> None:
        """Set the owner of prepared data, flush it, and rename it to its final name."""
        part = self._part(token)
        final = self.prepared_dir / token
        files.remove(final)
        ownership.grant_to_etcd(part, self.owner)
        files.rename(part, final)

    def discard_prepared(self, token: str) -> bool:
        """Remove prepared data, complete or not; return whether there was any."""
        self.reclaim_ownership()
        found = [files.remove(path) for path in (self.prepared_dir / token, self._part(token))]
        if any(found):
            files.fsync(self.prepared_dir)
        return any(found)

    def move_aside(self, reason: str) -> pathlib.Path | None:
        """Move `current/` into `kept/`; return its new path, or None if there is no current data.

        `reason` is stored with the data, for the operator who finds it.
        """
        self.ensure()
        if not files.is_folder(self.current):
            return None
        try:
            stamp = self.stamp()
        except errors.DataError:
            stamp = None
        path = self.kept_dir / retained.write_metadata(self.current, stamp, reason)
        files.rename(self.current, path)
        return path

    def adopt_prepared(self, token: str) -> bool:
        """Rename `prepared/<token>/` to `current/`; return False if it is already current.

        Raises:
            errors.DataError: other data is current, or nothing was prepared.
        """
        return self._make_current(self.prepared_dir / token, token)

    def reinstate_retained(self, token: str) -> bool:
        """Roll back a restore, by making data that was moved aside the current data again.

        This uses the newest retained data of the cluster generation `token`. Return False if that
        data is already current. Client access is unblocked at once: a rollback is never undone, so
        writes that clients make from now on cannot be lost.

        Raises:
            errors.DataError: other data is current, or no such data was retained.
        """
        kept = next((k for k in self.list_retained() if k.stamp and k.stamp.token == token), None)
        if kept is not None:
            inspection.remove_closed_marker(kept.path)
        return self._make_current(kept.path if kept else None, token)

    def list_retained(self) -> tuple[RetainedData, ...]:
        """Return all retained data, newest first."""
        return tuple(map(retained.read, sorted(_folders(self.kept_dir), reverse=True)))

    def delete_retained(self, kept: RetainedData) -> None:
        """Delete retained data permanently."""
        if kept.path.parent != self.kept_dir:
            raise errors.DataError(
                f"{kept.path} is not one of the retained data directories in {self.path}"
            )
        self.reclaim_ownership()
        files.remove(kept.path)
        files.fsync(self.kept_dir)

    def move_retained(self, kept: RetainedData, directory: pathlib.Path) -> pathlib.Path:
        """Move retained data into a directory, possibly on another file system; return its path.

        The original is deleted only after the copy is complete and flushed. The other contents of
        the directory are left unchanged.

        Raises:
            errors.DataError: the directory cannot be written to.
        """
        self.reclaim_ownership()
        try:
            with files.open_directory_safely(directory, create=True) as target:
                if os.path.samestat(os.fstat(target), self.kept_dir.stat()):
                    return kept.path
                retained.copy(kept.path, target, self.owner)
        except OSError as error:
            raise errors.DataError(
                f"Cannot move the replaced data to {directory}: {error.strerror}. "
                f"It stays in {kept.path}"
            ) from error
        self.delete_retained(kept)
        return directory / kept.path.name

    def free_bytes(self) -> int:
        """Return the free space available to the etcd user, in bytes."""
        return files.free_bytes(self.path)

    def used_bytes(self) -> int:
        """Return the disk space that the current data uses, in bytes."""
        return files.used_bytes(self.current) if files.is_folder(self.current) else 0

    def inspect_disk(self, broken: str = "", facts: bool = False) -> Disk:
        """Return the state of this data root, in the form that the planner reads.

        Args:
            broken: why etcd cannot use the current data, or "" if no problem is known.
            facts: also read the raft term, raft index and revision of the data.
        """
        token = None
        member = foreign = ""
        try:
            stamp = self.stamp()
            if stamp is not None and not inspection.is_untouched(self.etcd_dir):
                token = stamp.token
                member = stamp.member
                foreign = stamp.describe_foreign(self.etcd_dir)
        except errors.DataError as error:
            broken = broken or str(error)
            token = ""
        read = None
        if facts and token is not None:
            try:
                read = inspection.read_facts(self.etcd_dir)
            except errors.DataError as error:
                broken = broken or str(error)
                read = inspection.read_database_facts(self.etcd_dir)
        kept = tuple(dict.fromkeys(k.stamp.token for k in self.list_retained() if k.stamp))
        fence = self.read_fence() if token else None
        return Disk(
            token,
            self.prepared_tokens(),
            kept,
            read,
            foreign or broken,
            member=member,
            fenced=Fenced(fence.number, fence.where, fence.order) if fence else Fenced(),
            blocks_clients=self.blocks_clients(),
            full=disks.describe_full(self.path),
            unchecked_copy=self.is_unchecked_copy(),
            checked_transfers=inspection.COPIES_FILE.inside(self.current).read().checked,
            foreign=bool(foreign),
            stray=self._find_stray_data() if token is None else "",
        )

    def _part(self, token: str) -> pathlib.Path:
        return self.prepared_dir / f"{token}{_PART}"

    def _check_no_current(self) -> None:
        if self.current.exists():
            raise errors.DataError(f"{self.current} already holds data. It was left unchanged")

    def _make_current(self, source: pathlib.Path | None, token: str) -> bool:
        self.reclaim_ownership()
        if source is not None and source.is_dir() and inspection.is_untouched(self.etcd_dir):
            self.delete_current()  # An interrupted first start leaves a stamp without data.
        stamp = self.stamp()
        if stamp is not None and stamp.token == token:
            return False
        self._check_no_current()
        if source is None or not source.is_dir():
            raise errors.DataError(
                f"This unit has no etcd data for the cluster generation with token {token[:8]}"
            )
        files.rename(source, self.current)
        retained.METADATA_FILE.inside(self.current).remove()
        return True

    def _create_stamped(
        self, part: pathlib.Path, stamp: Stamp, closed: bool = False
    ) -> pathlib.Path:
        self.ensure()
        (part / inspection.ETCD_DIR).mkdir(mode=ownership.OWNER_ONLY, parents=True)
        if closed:
            inspection.CLOSED_MARKER.inside(part).write("open: etcd-admin open\n")
        data_stamp.STAMP_FILE.inside(part).write(stamp)
        ownership.grant_to_etcd(part, self.owner)
        return part


def _folders(path: pathlib.Path) -> list[pathlib.Path]:
    target = files.is_folder(path) and not path.is_symlink()
    return [p for p in path.iterdir() if p.is_dir() and not p.is_symlink()] if target else []


def check_outside_data(root: DataRoot, directory: pathlib.Path) -> None:
    """Reject a directory whose contents etcd or the charm may move or delete.

    Raises:
        errors.TargetError: it is inside etcd's data or one of the charm's working folders.
    """
    cleared = (root.path / name for name in (*WORK_DIRS, DRY_RUN_FOLDER))
    for own in (root.current, root.prepared_dir, root.kept_dir, *cleared):
        if directory.resolve().is_relative_to(own.resolve()):
            raise errors.TargetError(
                f"target {directory} is inside etcd's own data, {own}. Nothing was changed. "
                "Choose a directory outside it"
            )
