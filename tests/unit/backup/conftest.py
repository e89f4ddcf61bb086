"""Fixtures for the tests of backups."""

from __future__ import annotations

import pathlib
import types

import pytest
from msgspec import structs

from backup import worker
from backup.admin import operations
from backup.catalog.listing import Listing
from backup.catalog.owner import RetentionOptions
from support import memory_store
from unit.backup.fixed_catalog import CLAIMANT, Folder
from unit.backup.sample_manifests import NOW


@pytest.fixture
def ours(monkeypatch: pytest.MonkeyPatch):
    folder = Folder(Listing(()))
    monkeypatch.setattr(operations.Operations, "_catalog", lambda *_: folder)
    archived = types.SimpleNamespace(list_segments=tuple)
    monkeypatch.setattr(operations.Operations, "archive", lambda *_: archived)
    monkeypatch.setattr(operations.time, "time", lambda: NOW)
    commands = operations.Operations(
        remote=memory_store.Store(),  # type: ignore[arg-type]
        folder="shared",
        about=None,
        workdir=pathlib.Path("/nowhere"),
        cluster=worker.Cluster((), "", None),  # type: ignore[arg-type]
        claimant=structs.replace(CLAIMANT, retention=RetentionOptions("last=1")),
    )
    return commands, folder
