"""Replaces what belongs to a whole process, because one process simulates every machine.

All other I/O goes through the ports of `backup.host` and `keeper.host`, which `etcd.HOST`
implements. Nothing here is a decision.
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
from backup.catalog import listing
from backup.catalog.manifest import Manifest
from backup.catalog.owner import FolderOwner
from backup.catalog.repository import Catalog
from backup.remote import encryption
from backup.remote.settings import RemoteSettings
from commands.recovery import restore_source
from etcd.server import service
from hook.restore import sharing
from machine import files
from machine.state_file import StateFile
from simulation.backups import store
from simulation.backups.world import CLOCK, Violation, require

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator


# Threads


class _Pool(contextlib.nullcontext):
    def __enter__(self) -> _Pool:
        return self

    def submit(self, work: Callable[[], object]) -> types.SimpleNamespace:
        return types.SimpleNamespace(result=work)


class _Task(background.Task):
    """A task whose work runs when the history lets it, or when its owner waits for it."""

    @property
    def running(self) -> bool:
        return self in CLOCK.world.machine.tasks

    def wait(self, timeout: float | None = None) -> None:
        if target := CLOCK.world.machine.tasks.pop(self, None):
            target()

    def stop(self, timeout: float | None = None) -> None:
        CLOCK.world.machine.tasks.pop(self, None)

    def record_failure(self, message: str, cause: BaseException | None = None) -> None:
        raise Violation(f"a background task crashes: {message}") from cause

    def _spawn(self, target: Callable[[], None]) -> None:
        require(not self.running, "a task is started twice", self._name)
        CLOCK.world.machine.tasks[self] = target


# Files


def _in_memory(method: Callable, otherwise: Callable) -> Callable:
    """Return a method of `StateFile` that uses `Machine.disk`, unless others open the file."""

    def call(file: StateFile, *args: object) -> Any:
        path = str(file.path)
        if method is _load and path.endswith("/manifest.json"):
            return Manifest.from_json(file.path.read_text())  # This remembers its results.
        if "/data/" in path or "/work-" in path or path.endswith("/uploads"):
            return otherwise(file, *args)
        name = path[path.rfind("/", 0, path.rfind("/")) :]
        return method(CLOCK.world.machine.disk, name, *args)

    return call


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


def _list_replacements() -> Iterator[tuple[object, str, object]]:
    # Every layer reads the clock, so a parameter for it would burden most functions. Backup IDs
    # have a random part, and a seed must always give the same history.
    for name in ("time", "time_ns", "monotonic", "sleep"):
        yield time, name, getattr(CLOCK, name)
    yield secrets, "token_hex", lambda size: f"{CLOCK.world.next_number():0{2 * size}x}"
    # The history decides when a thread runs.
    yield background, "Task", _Task
    yield concurrent.futures, "ThreadPoolExecutor", _Pool
    # State files are constants with the same path on every machine.
    for name, method in _STATE_FILES.items():
        yield StateFile, name, _in_memory(method, getattr(StateFile, name))
    # These would ask the real machine, or its network.
    yield files, "free_bytes", lambda _: 1 << 40
    yield service, "version", lambda: (3, 6, 0)
    yield sharing, "choose_share_url", lambda *_: ""
    yield restore_source, "check_unit_is_up", lambda *_: None
    # These only save time.
    remember = functools.lru_cache(4096)
    yield Catalog, "read", store.read_catalog
    for record in (Manifest, FolderOwner):
        yield record, "from_json", staticmethod(remember(record.from_json))
    yield RemoteSettings, "fingerprint", property(remember(RemoteSettings.fingerprint.fget))
    yield listing, "_read_signature", remember(listing._read_signature)
    yield encryption, "_derive_key", lambda text: f"{zlib.crc32(text.encode()):08x}"


@contextlib.contextmanager
def installed() -> Generator[pathlib.Path]:
    """Make the replacements while the block runs, and yield a directory for the worlds."""
    memory = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    logging.disable(logging.CRITICAL)
    try:
        with (
            tempfile.TemporaryDirectory(dir=memory) as root,
            pytest.MonkeyPatch.context() as patch,
        ):
            for owner, name, replacement in _list_replacements():
                patch.setattr(owner, name, replacement)
            yield pathlib.Path(root)
    finally:
        logging.disable(logging.NOTSET)
