"""Two rules that hold in every test with a real store. `conftest` checks them.

- With a passphrase, no object holds a snapshot, a segment or a document in clear text.
- An application that is denied a folder writes and deletes nothing, and runs no archiver.
"""

import contextlib
import functools
import pathlib
import re
import threading
from typing import TYPE_CHECKING

from backup.admin.operations import Operations
from backup.catalog import write_access
from backup.remote.daemon import Uploader
from backup.remote.process import Process
from backup.remote.rclone import Remote
from hook.backups import last_writes
from keeper.archiver.child import ArchiverProcess
from keeper.backups.scheduler import BackupScheduler

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    import pytest

# How gzip, zstd, a JSON object and a bbolt database begin.
_CLEAR_TEXT = re.compile(rb'\x1f\x8b\x08|\x28\xb5\x2f\xfd|\{\s*"|.{16}\xed\xda\x0c\xed', re.DOTALL)
_UPLOADS = ("put", "put_bytes", "put_all")
_DELETES = ("delete", "delete_all", "abort_uploads")
_COMMANDS = ("create", "verify", "delete", "pin", "unpin")


def _wrap(patch: pytest.MonkeyPatch, owner: object, name: str, around: Callable) -> None:
    """Replace a function by `around`, whose first argument calls the original."""
    original = getattr(owner, name)

    @functools.wraps(original)
    def wrapper(*arguments, **options):
        return around(lambda: original(*arguments, **options), *arguments, **options)

    patch.setattr(owner, name, wrapper)


class NoClearText:
    """Finds the objects in clear text that no remote without a passphrase can have written."""

    def __init__(self, patch: pytest.MonkeyPatch, folders: Iterable[pathlib.Path]) -> None:
        self._folders = set(folders)
        self._excused: set[pathlib.Path] | None = None  # None until there is a passphrase
        self._clear_archivers: set[ArchiverProcess] = set()
        _wrap(patch, Process, "__init__", self._open_remote)
        _wrap(patch, ArchiverProcess, "__init__", self._start_archiver)
        _wrap(patch, ArchiverProcess, "stop", self._stop_archiver)
        _wrap(patch, Uploader, "put", lambda call, own, *_: self._upload(call, own._remote))
        for name in _UPLOADS:
            _wrap(patch, Remote, name, self._upload)

    def find_violations(self) -> list[str]:
        if self._excused is None or self._clear_archivers:
            return []
        return [f"{path} is in clear text" for path in self._list_clear() - self._excused]

    def _list_clear(self) -> set[pathlib.Path]:
        found = set()
        for path in (path for folder in list(self._folders) for path in folder.rglob("*")):
            with contextlib.suppress(OSError), path.open("rb") as file:
                if _CLEAR_TEXT.match(file.read(32)):
                    found.add(path)
        return found

    def _excuse(self) -> None:
        if self._excused is not None:
            self._excused |= self._list_clear()

    def _open_remote(self, call, _, settings, *__, **___) -> None:
        call()
        if not settings.key:
            return
        folders = map(pathlib.Path, settings.local_folders)
        new = {path for path in folders if not any(map(path.is_relative_to, self._folders))}
        if self._excused is None or new:
            self._folders |= new
            self._excused = self._list_clear()

    def _upload(self, call, remote, *_, **__):
        try:
            return call()
        finally:
            if not remote.settings.key:
                self._excuse()

    def _start_archiver(self, call, archiver, config, *_) -> None:
        call()
        settings = config.storage.read_secrets().remote
        if settings and not settings.key:
            self._clear_archivers.add(archiver)

    def _stop_archiver(self, call, archiver) -> None:
        call()
        if archiver in self._clear_archivers:
            self._clear_archivers.remove(archiver)
            self._excuse()


class NoDeniedWrite(threading.local):
    """Notices a write of a keeper's step or a command after its folder was found another's.

    Each thread has its own `denial`, which is None outside such a step or command.
    """

    denial: str | None = None

    def install(self, patch: pytest.MonkeyPatch) -> list[str]:
        """Start watching, and return the list that receives the violations."""
        violations: list[str] = []

        def write(call, *arguments, **_):
            if self.denial:
                violations.append(f"a write of {arguments!r:.200} although {self.denial}")
            return call()

        def step(call, keeper):
            before = keeper._folder and keeper._folder.assessment
            result = self._act(call, "" if not before or before.is_owner else before.denial)
            after = keeper._folder and keeper._folder.assessment
            if (
                after
                and after.denial
                and keeper._archive.archiver.status
                and not keeper.status.scheduler.error
            ):
                violations.append(f"the archiver runs although {after.denial}")
            return result

        for name in (*_UPLOADS, *_DELETES):
            _wrap(patch, Remote, name, write)
        _wrap(patch, ArchiverProcess, "__init__", write)
        _wrap(patch, write_access, "find_access", self._find_access)
        _wrap(patch, BackupScheduler, "step", step)
        for owner, name in (*((Operations, each) for each in _COMMANDS), (last_writes, "save")):
            _wrap(patch, owner, name, lambda call, *_, **__: self._act(call, ""))
        return violations

    def _act(self, call, denial: str):
        self.denial = denial
        try:
            return call()
        finally:
            self.denial = None

    def _find_access(self, call, *_, secondary: bool = False, **__):
        access = call()
        if self.denial is not None and not secondary:
            self.denial = access.denial
        return access
