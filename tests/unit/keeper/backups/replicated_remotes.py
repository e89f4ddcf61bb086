"""Two in-memory remotes, with the replicator that copies backups between them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from msgspec import structs

from backup import keeper_files
from keeper.backups.replicator import Replicator
from support import keeper_config, memory_store
from support.scheduled_unit import build_copy_job

if TYPE_CHECKING:
    import pathlib


DAY = memory_store.DAY


class Copied:
    """Two remotes and the replicator between them."""

    def __init__(self, folder: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.first, self.second = memory_store.Store(), memory_store.Store()
        monkeypatch.setattr(keeper_files.Storage, "root", lambda _: self.first)
        monkeypatch.setattr(keeper_files.Storage, "copy_root", lambda _: self.second)
        self.folder = folder
        self.copying = Replicator(folder / "copies")

    def round(self, needed: frozenset[str] = frozenset(), **changes: Any) -> dict[str, Any]:
        """Run one round, and return its status fields."""
        given = {"interval": 3600.0, "copy": "far", "archive_retention": 7 * DAY, **changes}
        config = keeper_config.build(folder=self.folder, **given)
        self.copying._run_round(build_copy_job(config, self.first, needed=needed))
        return structs.asdict(self.copying._status)

    @property
    def revisions(self) -> list[int]:
        """The revisions of the copied backups, newest first."""
        return [m.revision for m in memory_store.folder(self.second).read().manifests]
