"""What lies on the remote: names, manifests, and how a backup becomes and stays visible.

Each cluster has one folder (docs/reference/formats.md). It holds `snapshots/<id>.db[.zst|.gz]` and
its manifest `snapshots/<id>.json`, which is uploaded last and deleted first: a backup exists when
both do. `archive/` holds the archive of changes, and `snapshots/owner.json` names the application
that owns the folder.

What a manifest says is the store's word until its code is compared (`backup.seal`). Within a
cluster, backups are ordered by generation and revision, which no clock moves.
"""

from __future__ import annotations

import contextlib
import dataclasses
import pathlib
import re
import tempfile
import time
from typing import TYPE_CHECKING

from backup.catalog import listing, pins
from backup.catalog import manifest as backup_manifest
from backup.catalog import owner as catalog_owner
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.signing import Keys
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from machine import files

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

_ID = "????????T??????Z-g*-r*-??????"  # as rclone writes a pattern
_NAMED = f"{{{catalog_owner.FILE},{_ID}.json,{_ID}{pins.SUFFIX}}}"
_FOLDER = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*(/[A-Za-z0-9][A-Za-z0-9._-]*)*")


def folder(
    model: str = "", model_uuid: str = "", application: str = "", cluster_name: str = ""
) -> str:
    """The cluster's folder on the remote: `<cluster-name>`, or made of model and application.

    Raises:
        ValueError: the cluster name has characters that are no file name's everywhere.
    """
    if cluster_name:
        if not _FOLDER.fullmatch(cluster_name):
            raise ValueError(
                f"cluster-name {cluster_name!r} has more than letters, digits, '.', '_', '-' "
                "and '/' between names"
            )
        return cluster_name
    return f"{model}-{model_uuid[:8]}/{application}"


class Catalog:
    """One cluster's backups on a remote."""

    def __init__(
        self,
        remote: rclone.Remote,
        folder: str,
        cache: pathlib.Path | None = None,
        keys: Keys | None = None,
    ) -> None:
        """Look at a cluster's folder; nothing is sent.

        Args:
            remote: the root that several clusters share.
            folder: this cluster's, see `folder()`.
            cache: a directory that keeps manifests between calls; without one each call reads
                them all.
            keys: the application's, to seal manifests with and to know them by.
        """
        self.remote = remote.child(folder)
        self.folder = folder
        self._snapshots = self.remote.child(listing.SNAPSHOTS)
        self._cache = cache
        self._keys = keys

    def read(self) -> Listing:
        """List the backups; what is wrong with any of them does not hide the others.

        Raises:
            rclone_errors.RemoteError: the remote cannot be read.
        """
        entries = self._snapshots.list()
        if not entries:
            return Listing(())
        with contextlib.ExitStack() as scratch:  # made where it is needed: its disk may be full
            cache = self._cache or pathlib.Path(
                scratch.enter_context(tempfile.TemporaryDirectory(prefix="etcd-catalog-"))
            )
            cache.mkdir(mode=0o700, parents=True, exist_ok=True)
            cache.chmod(0o700)  # what is in it, another user may write to
            folder = cache / "objects"
            folder.mkdir(exist_ok=True)
            # Another owner's may have as many bytes, and not every store tells when it changed.
            files.remove(folder / catalog_owner.FILE)
            self._snapshots.mirror(_NAMED, folder, backup_manifest.LARGEST)
            names = {entry.name for entry in entries}
            texts: dict[str, str] = {}
            for path in folder.iterdir():
                text = listing.text_of(path) if path.name in names else None
                if text is None:
                    files.remove(path)
                else:
                    texts[path.name] = text
        return listing.judge(entries, texts, time.time(), self._keys)

    def publish(
        self,
        manifest: Manifest,
        file: pathlib.Path,
        progress: rclone.Progress | None = None,
    ) -> Manifest:
        """Upload a snapshot and then its manifest, with the duration until then if it has none.

        Raises:
            rclone_errors.RemoteError: nothing is listed that was not before.
        """
        done, sent = manifest, [manifest.file]
        try:
            self._snapshots.put(file, manifest.file, progress=progress)
            took = manifest.duration or time.time() - manifest.taken_at
            known = 0 <= took <= backup_manifest.LONGEST  # else the clock was set meanwhile
            done = dataclasses.replace(manifest, duration=took if known else 0.0)
            sent.insert(0, f"{manifest.id}.json")
            self.describe(done)
        except RemoteError:
            # A manifest that stays, though it was not said to be stored, needs its file. So does
            # that of another unit, which took over the copying and stored the same meanwhile.
            with contextlib.suppress(RemoteError):
                if len(sent) > 1 or not self._snapshots.find(f"{manifest.id}.json"):
                    for name in sent:
                        self._snapshots.delete(name)
            raise
        return done

    def describe(self, manifest: Manifest, *, ours: bool = True) -> None:
        """Write a manifest, the first time or anew.

        Args:
            manifest: what to write.
            ours: this application wrote it before, or takes the backup: only then it is sealed.

        Raises:
            rclone_errors.RemoteError: it could not be written.
        """
        text = manifest.to_json(self._keys if ours else None, time.time())
        self._snapshots.put_bytes(f"{manifest.id}.json", text.encode())

    def claim(self, owner: catalog_owner.Owner) -> None:
        """Write down whose folder this is.

        Raises:
            rclone_errors.RemoteError: it could not be written.
        """
        self._snapshots.put_bytes(catalog_owner.FILE, owner.to_json().encode())

    def pin(self, wanted: str, pin: pins.Pin) -> None:
        """Write down that a backup stays.

        Raises:
            rclone_errors.RemoteError: it could not be written.
        """
        self._snapshots.put_bytes(f"{wanted}{pins.SUFFIX}", pin.to_json().encode())

    def unpin(self, wanted: str) -> bool:
        """Let a backup go; False when nobody had pinned it.

        Raises:
            rclone_errors.RemoteError: it is still pinned.
        """
        return self._snapshots.delete(f"{wanted}{pins.SUFFIX}")

    def mark_proven(
        self,
        manifest: Manifest,
        at: float,
        keys: int = 0,
        hashed: tuple[int, int] = (0, 0),
        *,
        ours: bool = True,
    ) -> Manifest:
        """Write down that a backup was proven.

        Args:
            manifest: which one.
            at: when, seconds since the epoch.
            keys: live keys that were found in it.
            hashed: HashKV at its revision, and the compaction that it was made under.
            ours: as for `describe`.

        Raises:
            rclone_errors.RemoteError: as for `describe_proven`.
        """
        proven = dataclasses.replace(
            manifest,
            proven_at=float(int(at)),
            keys=keys or manifest.keys,
            hash=hashed[0] or manifest.hash,
            hash_compacted=hashed[1] if hashed[0] else manifest.hash_compacted,
        )
        self.describe_proven(proven, ours=ours)
        return proven

    def describe_proven(self, manifest: Manifest, *, ours: bool = True) -> None:
        """Write the manifest of a backup anew after a proof, which takes long.

        Raises:
            rclone_errors.RemoteError: it could not be written, or the backup is gone: a manifest
                without its file would stay for ever.
        """
        if not self._snapshots.find(manifest.file):
            raise RemoteError(
                error_map.Kind.NOT_FOUND, f"{manifest.id} was removed while it was proven"
            )
        self.describe(manifest, ours=ours)

    def manifest(self, wanted: str) -> Manifest:
        """The manifest of one id, without listing the others.

        Raises:
            rclone_errors.RemoteError: there is none, or it cannot be used.
        """
        if not backup_manifest.ID.fullmatch(wanted):
            raise RemoteError(
                error_map.Kind.NOT_FOUND, f"{wanted[:80]!r} is not the id of a backup"
            )
        try:
            found = self._snapshots.get_bytes(f"{wanted}.json", backup_manifest.LARGEST + 1)
            text = found.decode(errors="replace")
            return Manifest.from_json(text)
        except ValueError as error:
            raise RemoteError(
                error_map.Kind.CORRUPT, f"the manifest of {wanted} cannot be used: {error}"
            ) from error
        except RemoteError as error:
            if error.kind is error_map.Kind.NOT_FOUND:
                raise RemoteError(
                    error.kind, f"there is no backup {wanted} in {self.remote.words}"
                ) from error
            raise

    def get(self, manifest: Manifest, local: pathlib.Path) -> None:
        """Download a backup's file as it is stored, to be checked by the caller.

        Raises:
            rclone_errors.RemoteError: what is wrong, in one sentence.
        """
        self._snapshots.get(manifest.file, local, size=manifest.stored_size)

    def delete(self, manifest: Manifest) -> None:
        """Remove a backup, manifest first: it is never listed half.

        Raises:
            rclone_errors.RemoteError: it is still there, or its file is left over; of kind LOCKED
                where somebody pinned it, also since it was listed.
        """
        if self._snapshots.find(f"{manifest.id}{pins.SUFFIX}"):
            raise RemoteError(
                error_map.Kind.LOCKED, f"{manifest.id} is pinned: unpin-backup lets it go"
            )
        self._snapshots.delete(f"{manifest.id}.json")
        self._snapshots.delete(manifest.file)

    def delete_all(self, doomed: Sequence[Manifest], authentic: Collection[str]) -> set[str]:
        """Remove backups with four starts of rclone for all of them; the ids of those that went.

        One that is pinned stays, also where that happens meanwhile, and so does one whose manifest
        the store does not let go: `delete` says why. A file that it keeps is a leftover.

        Args:
            doomed: the backups.
            authentic: as `Listing.authentic`: a manifest that is put back is sealed if it was.

        Raises:
            rclone_errors.RemoteError: some are still there, or their files are left over.
        """
        there = {entry.name for entry in self._snapshots.list()}
        loose = [m for m in doomed if f"{m.id}{pins.SUFFIX}" not in there]
        try:
            with error_map.held():
                self._snapshots.delete_all([f"{m.id}.json" for m in loose])
        finally:  # some may have gone before it failed
            gone = self._delete_files(loose, authentic)
        return gone

    def _delete_files(self, doomed: Sequence[Manifest], authentic: Collection[str]) -> set[str]:
        """Remove the files of those whose manifests are gone; their ids."""
        there = {entry.name for entry in self._snapshots.list()}
        gone: dict[str, str] = {}
        for manifest in (m for m in doomed if f"{m.id}.json" not in there):
            if f"{manifest.id}{pins.SUFFIX}" in there:  # who pinned it may have been told it stays
                self.describe(manifest, ours=manifest.id in authentic)
            else:
                gone[manifest.id] = manifest.file
        with error_map.held():
            self._snapshots.delete_all(list(gone.values()))
        return set(gone)

    def sweep(self, names: Iterable[str]) -> None:
        """Remove leftovers by their names in `Listing.leftovers`, and those that no listing shows.

        What the store does not let go stays, which is no fault.

        Raises:
            rclone_errors.RemoteError: what is wrong otherwise, in one sentence.
        """
        for name in names:
            with error_map.held():
                self.remote.delete(name)
        self.remote.abort_uploads(listing.LEFTOVER)
