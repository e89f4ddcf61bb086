"""An in-memory remote with backups, for unit tests."""

from __future__ import annotations

import copy
import hashlib
import time
from typing import TYPE_CHECKING, Any

from backup.catalog import manifest as backup_manifest
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import error_map, lsjson
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Sequence

DAY = 86400.0
SNAPSHOT = b"snapshot"


class Store:
    """A fake of the parts of `rclone.Remote` that the keeper uses.

    Attributes:
        objects: by their full names.
        times: modification times by name, in seconds since the epoch. The default is now.
        locked: objects whose names contain one of these strings cannot be deleted.
        frozen: objects with these full names cannot be overwritten.
        refused: the names for which a delete was refused.
        downloads: the names that `get_listed` was asked for.
    """

    location = "store"
    settings = RemoteSettings(config="", path="/store")

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.times: dict[str, float] = {}
        self.locked: list[str] = []
        self.frozen: list[str] = []
        self.refused: list[str] = []
        self.downloads: list[str] = []
        self._place = ""

    def child(self, folder: str) -> Store:
        found = copy.copy(self)  # The copy shares the objects.
        found._place += f"{folder}/"
        return found

    def with_rate_limit(self, _: float) -> Store:
        return self

    def encrypted_like(self, _: str) -> Store:
        return self

    def check(self) -> str:
        return ""

    def check_visible(self) -> None:
        """Do nothing, because this store is always visible."""

    def list(self, prefix: str = "") -> tuple[lsjson.RemoteObject, ...]:
        place = self._place + prefix
        return tuple(
            lsjson.RemoteObject(
                name.removeprefix(place).lstrip("/"), len(data), self.times.get(name, time.time())
            )
            for name, data in sorted(self.objects.items())
            if name.startswith(place)
        )

    def list_folders(self, *_: object, **__: object) -> tuple[str, ...]:
        return tuple(sorted({entry.name.rpartition("/")[0] for entry in self.list()}))

    def find(self, name: str) -> lsjson.RemoteObject | None:
        return next((entry for entry in self.list() if entry.name == name), None)

    def scan(self, prefix: str, on_entry: Callable[[lsjson.RemoteObject], object]) -> None:
        for entry in self.list(prefix):
            on_entry(entry)

    def get_listed(
        self, listed: Sequence[lsjson.RemoteObject], local: pathlib.Path, _: int
    ) -> None:
        for entry in listed:
            self.downloads.append(entry.name)
            (local / entry.name).write_bytes(self.objects[self._place + entry.name])

    def get(self, name: str, local: pathlib.Path, **_: object) -> None:
        local.write_bytes(self.objects[self._place + name])

    def get_all(self, names: Sequence[str], local: pathlib.Path, _: int) -> None:
        for name in names:
            self.get(name, local / name)

    def put_all(self, names: Sequence[str], local: pathlib.Path) -> None:
        for name in names:
            self.put(local / name, name)

    def get_bytes(self, name: str, _: int = 0) -> bytes:
        if self._place + name not in self.objects:
            raise RemoteError(error_map.Kind.NOT_FOUND, f"{name} does not exist")
        return self.objects[self._place + name]

    def peek(self, name: str, _: int) -> bytes:
        return self.objects.get(self._place + name, b"")

    def put(self, local: pathlib.Path, name: str, **_: object) -> None:
        self.put_bytes(name, local.read_bytes())

    def put_bytes(self, name: str, data: bytes) -> None:
        if self._place + name in self.frozen:
            raise RemoteError(error_map.Kind.LOCKED, "store keeps it locked")
        self.objects[self._place + name] = data

    def delete(self, name: str) -> bool:
        if any(word in self._place + name for word in self.locked):
            self.refused.append(name)
            raise RemoteError(error_map.Kind.LOCKED, "store keeps it locked")
        return self.objects.pop(self._place + name, None) is not None

    def delete_all(self, names: Sequence[str]) -> None:
        for name in "\n".join(names).splitlines():  # rclone reads one name per line
            self.delete(name)

    def abort_uploads(self, _: float) -> None:
        pass


def folder(store: Store, keys: Keys | None = None) -> Catalog:
    """Return the catalog of the test cluster."""
    return Catalog(store, "here", keys=keys)  # type: ignore[arg-type]


def manifest(at: float, revision: int, content: bytes = SNAPSHOT, **changes: Any) -> Manifest:
    """Return the manifest of an unverified backup taken at `at`."""
    name, size = backup_manifest.new_id(at, 1, revision), len(content)
    sha256 = hashlib.sha256(content).hexdigest()
    plain: dict[str, Any] = {
        "id": name, "file": f"{name}.db", "cluster_id": 7, "generation": 1, "token": "t",
        "revision": revision, "raft_index": 1, "etcd_version": "3.5.16", "storage_version": "",
        "size": size, "sha256": sha256, "stored_size": size, "stored_sha256": sha256,
        "compression": "", "keys": 1, "members": (), "taken_by": "etcd/0", "taken_at": at,
        "duration": 1.0,
    }  # fmt: skip
    return Manifest(**{**plain, **changes})


def add(
    store: Store, days: float, revision: int, keys: Keys | None = None, **changes: Any
) -> Manifest:
    """Store a verified backup that is `days` old."""
    at = time.time() - days * DAY
    made = manifest(at, revision, **{"verified_at": at, "compacted": revision, **changes})
    store.child("here/snapshots").put_bytes(made.file, SNAPSHOT)
    folder(store, keys).write_manifest(made)
    return made


def ids(store: Store) -> list[str]:
    """Return the IDs of the stored backups, newest first."""
    return [manifest.id for manifest in folder(store).read().manifests]
