"""Build manifests, and the files that a remote holds for them."""

from __future__ import annotations

from backup.catalog.manifest import Manifest
from backup.catalog.signing import Keys
from backup.remote import lsjson
from support import memory_store

NOW = 1_795_000_000.0
CONTENT = b"0123456789"


def manifest(at: float = NOW, revision: int = 7, **changes) -> Manifest:
    plain = {"cluster_id": 0xCDF818194E3A8C32, "members": ("etcd-0", "etcd-1")}
    return memory_store.manifest(at, revision, CONTENT, **{**plain, **changes})


def entries(*manifests: Manifest) -> list[lsjson.RemoteObject]:
    found = []
    for each in manifests:
        found.append(lsjson.RemoteObject(each.file, each.stored_size, NOW))
        found.append(lsjson.RemoteObject(f"{each.id}.json", 500, NOW))
    return found


def texts(*manifests: Manifest) -> dict[str, str]:
    return {f"{each.id}.json": each.to_json() for each in manifests}


KEYS = Keys().rotated(NOW)


def signed_manifests(*manifests: Manifest, keys: Keys = KEYS) -> dict[str, str]:
    return {f"{each.id}.json": each.to_json(keys, NOW) for each in manifests}
