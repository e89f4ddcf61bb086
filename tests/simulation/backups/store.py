"""The simulated stores."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING

from backup.catalog import listing, owner
from backup.catalog.listing import Listing
from backup.remote import encryption, lsjson
from backup.remote.error_map import Kind, RemoteError
from backup.remote.objects import Objects
from backup.remote.settings import RemoteSettings
from backup.stores import StoreAccess
from simulation.backups import duties, records
from simulation.backups.world import CLOCK

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterable, Sequence

    from backup.catalog.repository import Catalog
    from backup.keeper_files import Storage

BUCKET = RemoteSettings(config="[s]\ntype = s3\n", path="s:bucket")
SECOND_BUCKET = RemoteSettings(config="[s]\ntype = s3\n", path="s:copies")
SHARE = RemoteSettings(config="", path="/share")
_ENCRYPTION_BYTES = 48  # that `crypt` adds to a small object
_WRITES = {".db": "backup", ".seg": "segment", "heartbeat": "heartbeat"}  # by part of the name


class Bucket:
    """The objects of one store, each with its content and the true time of its upload.

    Attributes:
        settings: those that the operator has given to the applications.
        originals: the earlier content of each damaged object.
        keys: the key of the passphrase with which each object was written, or "".
        locked_for: the seconds for which an object can be neither overwritten nor deleted.
        max_backups: the number of snapshots with which it is full.
        listed_at: the time of the newest object that any listing has shown.
    """

    def __init__(self, settings: RemoteSettings) -> None:
        self.settings = settings
        self.objects: dict[str, tuple[bytes, float]] = {}
        self.originals: dict[str, bytes] = {}
        self.unmounted: dict[str, tuple[bytes, float]] | None = None
        self.keys: dict[str, str] = {}
        self.down = self.read_only = False
        self.max_backups = math.inf
        self.locked_for = self.listed_at = 0.0

    def count_backups(self) -> int:
        return sum(name.endswith(".db") for name in self.objects)

    def is_locked(self, name: str) -> bool:
        return name in self.objects and CLOCK.world.now < self.objects[name][1] + self.locked_for

    def describe(self, name: str, place: str) -> lsjson.RemoteObject:
        """Return an object's entry in the store's own listing of the folder `place`."""
        data, at = self.objects[place + name]
        self.listed_at = max(self.listed_at, at)
        key = self.keys.get(place + name, "")
        size = len(data) + (_ENCRYPTION_BYTES if key else 0)
        return lsjson.RemoteObject(encryption.stored_name(name, key) if key else name, size, at)


class Store(StoreAccess):
    """The port for the remotes."""

    def connect(self, settings: RemoteSettings) -> Remote:
        name = "copy" if settings.path == SECOND_BUCKET.path else "primary"
        return Remote(CLOCK.world.buckets[name], settings)

    def primary(self, storage: Storage) -> Remote:
        return self.connect(storage.root().settings)

    def secondary(self, storage: Storage) -> Remote | None:
        return (copy := storage.copy_root()) and self.connect(copy.settings)

    def uploader(self, folder: Remote) -> Remote:
        return folder


def read_catalog(catalog: Catalog, *, heartbeat: bool = True) -> Listing:
    """Do what `Catalog.read` does, without a copy of the manifests on disk."""
    folder = catalog._snapshots
    entries = folder.list()
    folder.record("listing")
    if not entries:
        return Listing((), listed_at=time.time())
    texts = {
        each.name: folder.read_listed(each.name).decode() for each in entries if each.is_readable
    }
    if not heartbeat:
        texts.pop(owner.HEARTBEAT_FILE, None)
    return listing.build_listing(entries, texts, time.time(), catalog._keys)


class Remote(Objects):
    """The parts of `rclone.Remote` that backups use, for one folder of a bucket.

    It has only the passphrases that the charm has given it. `Objects` decides what they can read.
    """

    location = "the store"

    def __init__(self, bucket: Bucket, settings: RemoteSettings, place: str = "") -> None:
        self._bucket, self.settings, self._place = bucket, settings, place

    def _request(self, *, writes: bool = False) -> dict[str, tuple[bytes, float]]:
        if CLOCK.world.on_request:
            CLOCK.world.on_request()
        if self._bucket.down:
            raise RemoteError(Kind.UNREACHABLE, "the store is down")
        if writes and self._bucket.read_only:
            raise RemoteError(Kind.READ_ONLY, "the store is read-only")
        return self._bucket.objects

    def record(self, request: str) -> None:
        """Add a request that has succeeded to `World.requests`."""
        world = CLOCK.world
        is_copy = self._bucket is world.buckets["copy"]
        world.requests.append(f"copy {request}" if is_copy else request)
        if request.endswith(("listing", "sweep")):  # The trace already has every change.
            world.log(world.requests[-1])

    def child(self, folder: str) -> Remote:
        return Remote(self._bucket, self.settings, f"{self._place}{folder}/")

    def partly(self) -> Remote:
        remote = Remote(self._bucket, self.settings, self._place)
        remote.lists_partly = True
        return remote

    def with_rate_limit(self, _: float) -> Remote:
        return self

    def check(self) -> None:
        self._request(writes=True)

    def check_visible(self) -> None:
        self._request()

    def abort_uploads(self, _: float) -> None:
        self.record("sweep")

    def list_folders(self, *_: object, **__: object) -> tuple[str, ...]:
        return ()

    def _path(self, name: str) -> str:
        return f"{self._place}{name}/" if name else self._place

    def _check_crypt_password(self) -> None:
        pass

    def _list(self, source: Sequence[str]) -> tuple[lsjson.RemoteObject, ...]:
        place = source[-1]
        names = sorted(name[len(place) :] for name in self._request() if name.startswith(place))
        return tuple(self._describe(name, place) for name in names)

    def _describe(self, name: str, place: str) -> lsjson.RemoteObject:
        stored = self._bucket.describe(name, place)
        return self._decode(stored) if self._bucket.settings.passphrases.texts else stored

    def scan(self, prefix: str, on_entry: Callable[[lsjson.RemoteObject], object]) -> None:
        for entry in self._list([self._path(prefix)]):
            on_entry(entry)
        if not prefix:
            self.record("archive listing")

    def find(self, name: str) -> lsjson.RemoteObject | None:
        found = self._request().get(self._place + name)
        return found and self._describe(name, self._place)

    def read_listed(self, name: str) -> bytes:
        """Return the content of an object that a listing has shown as readable."""
        return self._bucket.objects[self._place + name][0]

    def _decrypt(self, name: str) -> bytes:
        if not self._describe(name, self._place).is_readable:
            raise self.passphrase_error()
        return self.read_listed(name)

    def get_bytes(self, name: str, *_: object) -> bytes:
        if self._place + name in self._request():
            return self._decrypt(name)
        raise RemoteError(Kind.NOT_FOUND, f"{name} does not exist")

    peek = get_bytes

    def get(self, name: str, local: pathlib.Path, **_: object) -> None:
        local.write_bytes(self.get_bytes(name))

    def get_all(self, names: Iterable[str], local: pathlib.Path, _: int) -> None:
        objects = self._request()
        for name in names:
            if self._place + name in objects:
                (local / name).write_bytes(self._decrypt(name))

    def put(self, local: pathlib.Path | bytes, name: str, **_: object) -> None:
        data = local if isinstance(local, bytes) else local.read_bytes()
        try:
            self.put_bytes(name, data)
        except RemoteError as error:
            stored = self.find(name) if error.protected else None
            if stored is None or stored.size != len(data):
                raise

    def put_all(self, names: Iterable[str], local: pathlib.Path) -> None:
        for name in names:
            self.put(local / name, name)

    def put_bytes(self, name: str, data: bytes) -> None:
        objects = self._request(writes=True)
        if name.endswith(".db") and self._bucket.count_backups() >= self._bucket.max_backups:
            raise RemoteError(Kind.FULL, "the store is full")
        key = self._key
        # Under another passphrase, the store has the object under another name.
        if self._bucket.keys.get(self._place + name, "") == key:
            self._check_unlocked(name)
        CLOCK.world.on_change("put", self._place + name, self._bucket)
        if "/owner." in self._place + name:
            records.check_new_owner_file(CLOCK.world, self._bucket, data)
        if CLOCK.world.is_calm:
            duties.check_put(CLOCK.world, self._place + name, data, self._bucket)
        self._bucket.keys[self._place + name] = key
        objects[self._place + name] = data, CLOCK.world.now
        kinds = (kind for part, kind in _WRITES.items() if part in name)
        self.record(next(kinds, "write"))

    def delete(self, name: str) -> bool:
        objects = self._request(writes=True)
        self._check_unlocked(name)
        if self._place + name in objects:
            CLOCK.world.on_change("delete", self._place + name, self._bucket)
            self.record("deletion")
        return objects.pop(self._place + name, None) is not None

    def delete_all(self, names: Iterable[str]) -> None:
        """Delete all that can be deleted, as rclone does, and then raise any error."""
        for name in sorted(names, key=lambda each: self._bucket.is_locked(self._place + each)):
            self.delete(name)

    def _check_unlocked(self, name: str) -> None:
        if self._bucket.is_locked(self._place + name):
            raise RemoteError(Kind.LOCKED, f"{name} is under a retention policy")
