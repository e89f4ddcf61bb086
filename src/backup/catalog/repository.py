"""Read and write one cluster's backups on a remote.

Each cluster has one folder. A backup consists of the snapshot `snapshots/<id>.db[.zst|.gz]` and
its manifest `snapshots/<id>.json`, and exists only when both do. The manifest is uploaded last and
deleted first. `snapshots/owner.json` names the application that owns the folder, and `archive/`
holds the change archive. A store need not allow overwriting: see `editions`.

A manifest is untrusted until its signature is checked (see `signing`). Within a cluster, backups
are ordered by generation and revision, so a wrong clock cannot reorder them.
"""

from __future__ import annotations

import contextlib
import copy
import hashlib
import pathlib
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Sequence

from msgspec import structs

import progress
from backup.catalog import editions, listing, pins
from backup.catalog import manifest as backup_manifest
from backup.catalog import owner as catalog_owner
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.signing import Keys
from backup.remote import encryption, error_map, rclone
from backup.remote.error_map import RemoteError
from backup.remote.lsjson import RemoteObject
from machine import files
from values.invalid import quote

# Seconds by which an object must be older than the newest one before it is cached. A store's times
# are coarse, so until then it could be overwritten with no change in the listing.
_SETTLED = 60.0
_SLOW_HEARTBEAT = 3600.0  # seconds between two heartbeats on a store that keeps each of them
_OLD_DELETES = 5  # superseded objects that one write tries to delete; they may all be locked


def folder(
    model: str = "", model_uuid: str = "", application: str = "", cluster_name: str = ""
) -> str:
    """Return a cluster's folder on the remote: `cluster_name`, or else `<model>-<uuid>/<app>`.

    Raises:
        ValueError: `cluster_name` contains characters that not every store accepts.
    """
    if cluster_name:
        if not catalog_owner.FOLDER_NAME.fullmatch(cluster_name):
            rule = catalog_owner.FOLDER_NAME_RULE
            raise ValueError(f"cluster-name {quote(cluster_name)} is invalid. {rule}")
        return cluster_name
    return f"{model}-{model_uuid[:8]}/{application}"


def _is_document(name: str) -> bool:
    """Return whether an object is a manifest, a pin, a record of the folder, or an edition."""
    plain = next(iter(editions.group([name])), name)
    backup_id = plain.removesuffix(pins.SUFFIX if plain.endswith(pins.SUFFIX) else ".json")
    of_backup = backup_id != plain and backup_manifest.ID.fullmatch(backup_id)
    return bool(of_backup) or plain in (*listing.DOCUMENTS, catalog_owner.HEARTBEAT_FILE)


class Catalog:
    """One cluster's backups on a remote. Every method raises `RemoteError` if the remote fails."""

    def __init__(
        self,
        remote: rclone.Remote,
        folder: str,
        cache: pathlib.Path | None = None,
        keys: Keys | None = None,
    ) -> None:
        """Store the location without contacting the remote.

        Args:
            remote: the root, which several clusters may share.
            folder: this cluster's folder, from `folder()`.
            cache: a directory that keeps manifests between calls. Without it, each `read`
                downloads all manifests.
            keys: the application's keys, to sign manifests and check their signatures.
        """
        self.remote = remote.child(folder)
        self.folder = folder
        self._snapshots = self.remote.child(listing.SNAPSHOTS)
        self._cache = cache
        self._keys = keys

    def read(self, *, heartbeat: bool = True) -> Listing:
        """List the backups. A damaged backup is reported, and does not hide the others.

        Without `heartbeat`, only the time of its upload is known, which saves its download.
        """
        entries = self._snapshots.list()
        if not entries:
            return Listing((), listed_at=time.time())
        skipped = "" if heartbeat else catalog_owner.HEARTBEAT_FILE
        wanted = [e for e in entries if _is_document(e.name) and e.name != skipped]
        # Create a temporary directory only if there is no cache, because /tmp may be full.
        with contextlib.ExitStack() as scratch:
            cache = self._cache or pathlib.Path(
                scratch.enter_context(tempfile.TemporaryDirectory(prefix="etcd-catalog-"))
            )
            cache.mkdir(mode=0o700, parents=True, exist_ok=True)
            cache.chmod(0o700)  # `get_listed` makes the subdirectory world-writable
            store_time = max(entry.modified for entry in entries)
            texts = self._download(wanted, cache / "objects", store_time - _SETTLED)
        return listing.build_listing(entries, texts, time.time(), self._keys)

    def read_partly(self) -> Listing:
        """List the backups, even if the newest objects need another passphrase."""
        partial = copy.copy(self)
        partial._snapshots = self._snapshots.partly()
        return partial.read()

    def _download(
        self, entries: Sequence[RemoteObject], cache: pathlib.Path, settled: float
    ) -> dict[str, str]:
        """Return the texts that can be read, by name. Cache those from before the time `settled`.

        A cached file's name has a hash of the remote's settings and of the object's listed size
        and time, so it is used only while none of them changes.
        """
        place = structs.replace(self._snapshots.settings, bandwidth="").fingerprint
        paths = {each: cache / each.name for each in entries}
        for each in (each for each in entries if 0 < each.modified < settled):
            version = f"{place} {each.key} {each.size} {each.modified}".encode()
            paths[each] = cache / f"{each.name}-{hashlib.sha256(version).hexdigest()[:16]}"
        cache.mkdir(exist_ok=True)
        sizes = {path: each.size for each, path in paths.items() if path.name != each.name}
        for path in cache.iterdir():
            if sizes.get(path) != path.lstat().st_size:  # A power cut can leave a file empty.
                files.remove(path)
        missing = [each for each, path in paths.items() if not path.exists()]
        self._snapshots.get_listed(missing, cache, backup_manifest.MAX_BYTES)
        for each in missing:
            with contextlib.suppress(FileNotFoundError):
                (cache / each.name).rename(paths[each])
        texts = {each.name: listing.read_cached(path) for each, path in paths.items()}
        return {name: text for name, text in texts.items() if text is not None}

    def check_passphrases(self, known: Collection[str]) -> None:
        """Check that the remote's passphrases can take the place of those with the `known` keys.

        Raises:
            RemoteError: of kind PASSPHRASE if they cannot read the newest object, or lack a known
                passphrase that an older object needs.
        """
        objects = {entry.name: entry for entry in self._snapshots.list()}
        owners = editions.pop_all(objects).get(catalog_owner.FILE)
        owner = owners[0] if owners else objects.get(catalog_owner.FILE)
        # The folder's other records may never be written again, and no restore needs them.
        needed = (owner, *(objects[name] for name in objects if backup_manifest.ID.match(name)))
        if any(each and each.key in known and not each.is_readable for each in needed):
            raise RemoteError(
                error_map.Kind.PASSPHRASE,
                f"a passphrase is missing: backups in {self.remote.location} still need one that "
                f"was removed from {encryption.OPTION}. Put it in the secret's field previous",
            )

    def publish(
        self,
        manifest: Manifest,
        file: pathlib.Path,
        progress: rclone.Progress | None = None,
        complete: Callable[[Manifest], Manifest] = lambda manifest: manifest,
    ) -> Manifest:
        """Upload a snapshot and then its manifest. Return the manifest with its duration set.

        `complete` is called after the snapshot's upload, and returns the manifest to store.

        Raises:
            RemoteError: the upload failed. No incomplete backup is listed.
        """
        sent = [manifest.file]
        try:
            self._snapshots.put(file, manifest.file, progress=progress)
            manifest = complete(manifest)
            took = manifest.duration or time.time() - manifest.taken_at
            # A duration outside this range means that the clock was changed during the backup.
            known = 0 <= took <= backup_manifest.MAX_DURATION
            done = structs.replace(manifest, duration=took if known else 0.0)
            sent.insert(0, f"{manifest.id}.json")
            self.write_manifest(done)
        except RemoteError:
            # Clean up the failed upload, but never leave a manifest without its snapshot. If this
            # call sent the manifest, the store may have kept it despite the error, so delete the
            # manifest first. If a manifest exists that this call did not send, another unit has
            # uploaded a copy of the same backup, so delete nothing.
            with contextlib.suppress(RemoteError):
                if len(sent) > 1 or not self._snapshots.find(f"{manifest.id}.json"):
                    for name in sent:
                        self._snapshots.delete(name)
            raise
        return done

    def write_manifest(self, manifest: Manifest, *, sign: bool = True) -> None:
        """Write a backup's manifest. Sign it only if this application created the backup."""
        text = manifest.to_json(self._keys if sign else None, time.time())
        self._snapshots.put_bytes(f"{manifest.id}.json", text.encode())

    def read_owner(self) -> catalog_owner.FolderOwner | None:
        """Return the folder's owner, or None if the folder cannot be read or names none."""
        with contextlib.suppress(RemoteError):
            return self.read().owner
        return None

    def write_owner(self, owner: catalog_owner.FolderOwner) -> None:
        """Record which application owns this folder."""
        self._store(catalog_owner.FILE, owner.to_json(), self._list_names())

    def write_heartbeat(self, beat: catalog_owner.Heartbeat, old: Sequence[str] = ()) -> float:
        """Record that the folder's owner is running, and return when it must do so again.

        That period is long if the store forbids overwriting. `old` is `Listing.old_heartbeats`.
        """
        if not self._overwrite(catalog_owner.HEARTBEAT_FILE, beat.to_json()):
            beat = structs.replace(beat, period=_SLOW_HEARTBEAT)
            self._snapshots.put_bytes(beat.name, beat.to_json().encode())
        self._delete_superseded(old)
        return beat.period

    def write_deletions(self, deletions: catalog_owner.Deletions) -> None:
        """Record the losses of backups that the operator intended."""
        text = deletions.to_json(self._keys or Keys(), time.time())
        self._store(catalog_owner.DELETIONS_FILE, text, self._list_names())

    def write_move(self, move: catalog_owner.Move) -> None:
        """Record where this folder's backups continue."""
        self._store(catalog_owner.MOVE_FILE, move.to_json(), self._list_names())

    def _list_names(self) -> set[str]:
        return {entry.name for entry in self._snapshots.list()}

    def _store(self, plain: str, text: str, names: Collection[str]) -> None:
        """Store a document, as an edition if necessary. `names` are the folder's objects."""
        earlier = editions.group(names).get(plain, [])
        if earlier or not self._overwrite(plain, text):
            self._snapshots.put_bytes(editions.name_next(plain, earlier), text.encode())
            self._delete_superseded(earlier[::-1])

    def _overwrite(self, name: str, text: str) -> bool:
        """Write an object. Return False if the store refuses that."""
        with error_map.ignore_protected():
            self._snapshots.put_bytes(name, text.encode())
            return True
        return False

    def _delete_superseded(self, oldest_first: Sequence[str]) -> None:
        if oldest_first:
            with contextlib.suppress(RemoteError):
                self._snapshots.delete_all(oldest_first[:_OLD_DELETES])

    def mark_reverted(self, cluster_id: int) -> None:
        """Record that a cluster went back in time. Only the object's name is ever read."""
        text = b"This cluster went back in time, so it stores no more backups here.\n"
        self._snapshots.put_bytes(listing.REVERTED.format(cluster_id), text)

    def pin(self, backup_id: str, pin: pins.BackupPin) -> None:
        """Pin a backup, so that it is not deleted."""
        self._snapshots.put_bytes(f"{backup_id}{pins.SUFFIX}", pin.to_json().encode())

    def unpin(self, backup_id: str) -> bool:
        """Remove a backup's pin. Return False if it was not pinned."""
        return self._snapshots.delete(f"{backup_id}{pins.SUFFIX}")

    def update_manifest(self, manifest: Manifest, *, sign: bool = True) -> None:
        """Store the result of a verification, unless the backup was deleted meanwhile.

        Raises:
            RemoteError: the upload failed, or the backup no longer exists.
        """
        names = self._list_names()
        plain = f"{manifest.id}.json"
        if manifest.file not in names or plain not in names:
            raise RemoteError(
                error_map.Kind.NOT_FOUND, f"{manifest.id} was deleted during its verification"
            )
        text = manifest.to_json(self._keys if sign else None, time.time())
        self._store(plain, text, names)

    def manifest(self, backup_id: str) -> Manifest:
        """Download the manifest of one backup. It lacks the results that are in editions.

        Raises:
            RemoteError: the manifest is missing or invalid, or the remote cannot be read.
        """
        if not backup_manifest.ID.fullmatch(backup_id):
            raise RemoteError(error_map.Kind.NOT_FOUND, f"{backup_id[:80]!r} is not a backup ID")
        try:
            found = self._snapshots.get_bytes(f"{backup_id}.json", backup_manifest.MAX_BYTES + 1)
            return Manifest.from_json(found.decode(errors="replace"))
        except ValueError as error:
            raise RemoteError(
                error_map.Kind.CORRUPT, f"the manifest of {backup_id} is invalid: {error}"
            ) from error
        except RemoteError as error:
            if error.kind is error_map.Kind.NOT_FOUND:
                raise RemoteError(
                    error.kind, f"there is no backup {backup_id} in {self.remote.location}"
                ) from error
            raise

    def get(self, manifest: Manifest, local: pathlib.Path) -> None:
        """Download a backup's file as it is stored. The caller must check its SHA-256."""
        with progress.file_phase("Downloading the backup", f"{local}.part", manifest.stored_size):
            self._snapshots.get(manifest.file, local, size=manifest.stored_size)

    def delete(self, manifest: Manifest) -> None:
        """Delete a backup. The manifest goes first, so an incomplete backup is never listed.

        Raises:
            RemoteError: the backup or its snapshot still exists. The kind is LOCKED if it is
                pinned, even if the pin is newer than the caller's listing.
        """
        if self._snapshots.find(f"{manifest.id}{pins.SUFFIX}"):
            raise RemoteError(
                error_map.Kind.LOCKED, f"{manifest.id} is pinned. Run unpin-backup first"
            )
        self._snapshots.delete(f"{manifest.id}.json")
        self._snapshots.delete(manifest.file)

    def delete_all(self, backups: Sequence[Manifest], authentic: Collection[str]) -> set[str]:
        """Delete many backups with four runs of rclone. Return the IDs of those deleted.

        A pinned backup is kept, even if it is pinned during this call. A backup is also kept if
        the store refuses to delete its manifest; call `delete` to learn why. If the store refuses
        to delete only the snapshot, that file is cleaned up later by `delete_leftovers`.

        If a backup is pinned during this call, its manifest is written again, and is signed only
        if its ID is in `authentic`.

        Raises:
            RemoteError: some backups or their snapshots still exist.
        """
        present = self._list_names()
        unpinned = [m for m in backups if f"{m.id}{pins.SUFFIX}" not in present]
        try:
            with error_map.ignore_protected():
                self._snapshots.delete_all([f"{m.id}.json" for m in unpinned])
        finally:  # some manifests may have been deleted before the failure
            gone = self._delete_files(unpinned, authentic)
        return gone

    def _delete_files(self, backups: Sequence[Manifest], authentic: Collection[str]) -> set[str]:
        """Delete the snapshots of the backups whose manifests are gone, and return their IDs."""
        present = self._list_names()
        gone: dict[str, str] = {}
        for manifest in (m for m in backups if f"{m.id}.json" not in present):
            if f"{manifest.id}{pins.SUFFIX}" in present:  # pinned meanwhile: put its manifest back
                self.write_manifest(manifest, sign=manifest.id in authentic)
            else:
                gone[manifest.id] = manifest.file
        with error_map.ignore_protected():
            self._snapshots.delete_all(list(gone.values()))
        return set(gone)

    def delete_leftovers(self, names: Iterable[str]) -> None:
        """Delete the objects named in `Listing.leftovers`, and abort old multipart uploads.

        Objects that the store refuses to delete are skipped.

        Raises:
            RemoteError: a delete failed for another reason.
        """
        for name in names:
            with error_map.ignore_protected():
                self.remote.delete(name)
        self.remote.abort_uploads(listing.LEFTOVER_AGE)
