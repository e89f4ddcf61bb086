"""The simulated stores."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING

from backup.catalog import listing, owner
from backup.catalog.listing import Listing
from backup.remote import lsjson
from backup.remote.encryption import Encryption
from backup.remote.error_map import Kind, RemoteError
from backup.remote.settings import RemoteSettings
from keeper import host
from simulation.backups import duties, records
from simulation.backups.world import CLOCK

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterable

    from backup.catalog.repository import Catalog
    from backup.keeper_files import Config

BUCKET = RemoteSettings(config="[s]\ntype = s3\n", path="s:bucket")
SECOND_BUCKET = RemoteSettings(config="[s]\ntype = s3\n", path="s:copies")
SHARE = RemoteSettings(config="", path="/share")
_WRITES = {".db": "backup", ".seg": "segment", "heartbeat": "heartbeat"}  # by part of the name


class Bucket:
    """The objects of one store, each with its content and the true time of its upload.

    Attributes:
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
        """Return the entry of an object in a listing of the folder `place`."""
        data, at = self.objects[place + name]
        self.listed_at = max(self.listed_at, at)
        key, known = self.keys.get(place + name, ""), self.settings.passphrases
        if key == known.current:
            return lsjson.RemoteObject(name, len(data), at, key=key)
        state = Encryption.PREVIOUS if key in known.keys else Encryption.UNKNOWN
        return lsjson.RemoteObject(
            name, len(data), at, "", key, state if key else Encryption.CLEAR
        )


class Store(host.StoreAccess):
    """The keeper's access to the buckets."""

    def primary(self, config: Config) -> Remote:
        return Remote(CLOCK.world.buckets["primary"])

    def secondary(self, config: Config) -> Remote | None:
        return Remote(CLOCK.world.buckets["copy"]) if config.copy else None

    def uploader(self, folder: Remote) -> Remote:
        return folder


def open_remote(settings: RemoteSettings, *_: object, **__: object) -> Remote:
    """Return the root of the bucket that some settings name."""
    return Remote(CLOCK.world.buckets["copy" if settings.path == "s:copies" else "primary"])


def read_catalog(catalog: Catalog, *, heartbeat: bool = True) -> Listing:
    """Do what `Catalog.read` does, without a copy of the manifests on disk."""
    folder = catalog.remote.child(listing.SNAPSHOTS)
    found = folder.read_all()
    folder.record("listing")
    if not found:
        return Listing((), listed_at=time.time())
    entries = folder.describe_all(found)
    texts = {each.name: found[each.name][0].decode() for each in entries if each.is_readable}
    if not heartbeat:
        texts.pop(owner.HEARTBEAT_FILE, None)
    return listing.build_listing(entries, texts, time.time(), catalog._keys)


class Remote:
    """The parts of `rclone.Remote` that backups use, for one folder of a bucket."""

    location = "the store"

    def __init__(self, bucket: Bucket, place: str = "") -> None:
        self._bucket, self._place = bucket, place
        self.settings = bucket.settings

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
        return Remote(self._bucket, f"{self._place}{folder}/")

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

    def read_all(self, prefix: str = "") -> dict[str, tuple[bytes, float]]:
        place = f"{self._place}{prefix}/" if prefix else self._place
        objects = self._request().items()
        return {name[len(place) :]: each for name, each in objects if name.startswith(place)}

    def describe_all(self, names: Iterable[str], prefix: str = "") -> list[lsjson.RemoteObject]:
        place = f"{self._place}{prefix}/" if prefix else self._place
        return [self._bucket.describe(name, place) for name in names]

    def list(self, prefix: str = "") -> list[lsjson.RemoteObject]:
        return self.describe_all(sorted(self.read_all(prefix)), prefix)

    def scan(self, prefix: str, on_entry: Callable[[lsjson.RemoteObject], object]) -> None:
        for entry in self.list(prefix):
            on_entry(entry)
        if not prefix:
            self.record("archive listing")

    def find(self, name: str) -> lsjson.RemoteObject | None:
        found = self._request().get(self._place + name)
        return found and self._bucket.describe(name, self._place)

    def get_bytes(self, name: str, *_: object) -> bytes:
        if found := self._request().get(self._place + name):
            if not self._bucket.describe(name, self._place).is_readable:
                raise RemoteError(Kind.PASSPHRASE, f"{name} needs another passphrase")
            return found[0]
        raise RemoteError(Kind.NOT_FOUND, f"{name} does not exist")

    peek = get_bytes

    def get(self, name: str, local: pathlib.Path, **_: object) -> None:
        local.write_bytes(self.get_bytes(name))

    def get_all(self, names: Iterable[str], local: pathlib.Path, _: int) -> None:
        objects = self._request()
        for name in names:
            if found := objects.get(self._place + name):
                (local / name).write_bytes(found[0])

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
        key = self._bucket.settings.passphrases.current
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
