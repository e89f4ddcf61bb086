"""Replaces the I/O that the commands, and the code that they share with the keeper, do directly.

The keeper's own modules are not patched: they are given `etcd.HOST`. Nothing here is a decision.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import logging
import os
import pathlib
import secrets
import tempfile
import time
import types
import zlib
from typing import TYPE_CHECKING, Any

import pytest

import background
from backup import create, verify, worker
from backup.catalog import compression, listing, manifest
from backup.catalog.manifest import Manifest
from backup.catalog.owner import Deletions, FolderOwner, Heartbeat
from backup.catalog.repository import Catalog
from backup.pitr import lease_check
from backup.remote import encryption, rclone
from backup.remote.settings import RemoteSettings
from backup.restore import client_keys
from commands.recovery import restore_source
from etcd.changelog import auth, replay, segment
from etcd.datadir.root import DataRoot
from etcd.offline import snapshot
from etcd.release import install
from etcd.server import service
from etcd.storage import snapshot_hash
from hook.lifecycle import installed_releases
from hook.restore import sharing
from machine import codec, files
from machine.state_file import StateFile
from simulation.backups import archiver, etcd, store
from simulation.backups.world import CLOCK, Violation, require

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

_PARSED = ("type", "store_options", "fingerprint", "local_folders", "key")
_check_plan = lease_check.check_plan


def _nothing(*_: object, **__: object) -> None:
    pass


# Threads


class _Pool(contextlib.nullcontext):
    def __enter__(self) -> _Pool:
        return self

    def submit(self, work: Callable[[], object]) -> types.SimpleNamespace:
        return types.SimpleNamespace(result=work)


def _spawn(task: background.Task, target: Callable[[], None]) -> None:
    require(not task.running, "a task is started twice", task._name)
    CLOCK.world.machine.tasks[task] = target


def _wait(task: background.Task, *_: object) -> None:
    if target := CLOCK.world.machine.tasks.pop(task, None):
        target()


def _record_failure(_: object, message: str, cause: BaseException | None = None) -> None:
    raise Violation(f"a background task crashes: {message}") from cause


# Files


def _in_memory(method: Callable, otherwise: Callable) -> Callable:
    """Return a method of `StateFile` that uses `Machine.disk`, unless others open the file."""

    def call(file: StateFile, *args: object) -> Any:
        path = str(file.path)
        if method is _load and path.endswith("/manifest.json"):
            return Manifest.from_json(_read(path).decode())  # This remembers its results.
        if "/data/" in path or "/work-" in path or path.endswith("/uploads"):
            return otherwise(file, *args)
        name = path[path.rfind("/", 0, path.rfind("/")) :]
        return method(CLOCK.world.machine.disk, name, *args)

    return call


def _read(path: str | pathlib.Path) -> bytes:
    with open(path, "rb", buffering=0) as file:  # `Path.open` is slower.
        return file.read()


def _load(disk: dict[str, Any], name: str) -> Any:
    if name not in disk:
        raise FileNotFoundError(name)
    return disk[name]


_STATE_FILES = {
    "load": _load,
    "write": dict.__setitem__,
    "exists": dict.__contains__,
    "contains": lambda disk, name, value: disk.get(name) == value,
    "remove": lambda disk, name: disk.pop(name, None),
}


def _digest(path: pathlib.Path) -> snapshot_hash.SnapshotHasher:
    hasher = snapshot_hash.SnapshotHasher()
    hasher.update(path.read_bytes())
    return hasher


def _decompress(
    source: pathlib.Path, target: pathlib.Path, *_: object
) -> snapshot_hash.SnapshotHasher:
    target.write_bytes(source.read_bytes())
    return _digest(target)


def _check_leases(plan: Any, *others: Any) -> lease_check.LeaseCheck:
    """No key has a lease, so a backup that is only truncated need not be read."""
    return _check_plan(plan, *others) if plan.segments else lease_check.LeaseCheck()


@contextlib.contextmanager
def installed() -> Generator[pathlib.Path]:
    """Replace the I/O while the block runs, and yield a directory for the worlds."""
    remember = functools.lru_cache(4096)
    replacements = (
        # The clock, chance and threads.
        *(
            (time, name, getattr(CLOCK, name))
            for name in ("time", "time_ns", "monotonic", "sleep")
        ),
        (secrets, "token_hex", lambda size: f"{CLOCK.world.next_number():0{2 * size}x}"),
        (background.Task, "_spawn", _spawn),
        (background.Task, "running", property(lambda task: task in CLOCK.world.machine.tasks)),
        (background.Task, "wait", _wait),
        (background.Task, "stop", lambda task, *_: CLOCK.world.machine.tasks.pop(task, None)),
        (background.Task, "record_failure", _record_failure),
        (concurrent.futures, "ThreadPoolExecutor", _Pool),
        # The machine.
        *(
            (StateFile, name, _in_memory(method, getattr(StateFile, name)))
            for name, method in _STATE_FILES.items()
        ),
        (create, "work_directory", etcd.work_directory),
        (create, "remove_stale_directories", _nothing),
        (verify, "remove_directory", _nothing),
        (files, "missing_bytes", lambda *_, **__: 0),
        (files, "space_problem", _nothing),
        (os, "fsync", _nothing),
        (service, "version", lambda: (3, 6, 0)),
        (install, "await_install", _nothing),
        (installed_releases, "no_unit_has_data", _nothing),
        (installed_releases, "describe_awaited", _nothing),
        (sharing, "choose_share_url", lambda *_: ""),
        # etcd, and the formats of its files.
        (worker.Cluster, "client", lambda _: etcd.CLIENT),
        (worker.Cluster, "majority_hash", etcd.majority_hash),
        (create, "create_backup", etcd.create_backup),
        (create, "read_stopped", etcd.read_stopped),
        (create, "back_up_stopped", etcd.back_up_stopped),
        (DataRoot, "stamp", lambda _: etcd.HOST.etcd.read_stamp(CLOCK.world.machine.config)),
        (verify, "verify_snapshot", etcd.verify_snapshot),
        (verify, "verify_backup", etcd.verify_backup),
        (verify.kv_hash, "matches_hash", _nothing),
        (snapshot, "revision", lambda path: etcd.read(path).state.revision),
        (restore_source, "check_unit_is_up", _nothing),
        (client_keys, "in_file", lambda *_: True),
        (replay, "truncate", etcd.truncate),
        (replay, "roll_forward", etcd.roll_forward),
        (auth, "enable", etcd.enable_auth),
        (lease_check, "check_plan", _check_leases),
        (segment, "read_header", archiver.read_header),
        (segment, "read", archiver.read),
        (compression, "decompress", _decompress),
        # The stores.
        (rclone, "Remote", store.open_remote),
        (Catalog, "read", store.read_catalog),
        # Faster ways to the same results.
        (snapshot_hash, "digest", _digest),
        (encryption, "_derive_key", lambda text: f"{zlib.crc32(text.encode()):08x}"),
        (codec.Codec, "read_json", remember(codec.Codec.read_json)),
        (FolderOwner, "from_json", staticmethod(remember(FolderOwner.from_json))),
        (Heartbeat, "from_json", staticmethod(remember(Heartbeat.from_json))),
        (Manifest, "from_json", staticmethod(remember(Manifest.from_json))),
        (Deletions, "from_json", staticmethod(remember(Deletions.from_json))),
        (manifest, "format_time", remember(manifest.format_time)),
        (pathlib.Path, "read_bytes", _read),
        (pathlib.PurePath, "__truediv__", remember(pathlib.PurePath.__truediv__)),
        (pathlib.PurePath, "with_name", remember(pathlib.PurePath.with_name)),
        (listing, "_read_signature", remember(listing._read_signature)),
        *(
            (RemoteSettings, name, property(remember(vars(RemoteSettings)[name].fget)))
            for name in _PARSED
        ),
    )
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    logging.disable(logging.CRITICAL)
    try:
        with (
            tempfile.TemporaryDirectory(dir=memory) as root,
            pytest.MonkeyPatch.context() as patch,
        ):
            for owner, name, replacement in replacements:
                patch.setattr(owner, name, replacement)
            yield pathlib.Path(root)
    finally:
        logging.disable(logging.NOTSET)
