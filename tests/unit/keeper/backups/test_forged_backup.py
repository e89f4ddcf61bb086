"""Verification never makes a forged backup trusted."""

from __future__ import annotations

import pathlib
import time
from typing import TYPE_CHECKING

import pytest

from backup import verify, worker
from backup.admin import operations
from backup.catalog.listing import Listing
from backup.catalog.signing import Keys
from backup.remote.error_map import RemoteError
from backup.verify import Verification
from keeper.backups.scheduler import BackupScheduler
from support import keeper_config, memory_store

if TYPE_CHECKING:
    from backup.catalog.manifest import Manifest

KEYS = Keys().rotated(time.time())
# The result for a snapshot whose revision the cluster has not reached, or has compacted.
PROOF = Verification(200, 1, 99, -1, matched=None, seconds=1.0, memory=0)


@pytest.fixture
def store(store: memory_store.Store, monkeypatch: pytest.MonkeyPatch) -> memory_store.Store:
    monkeypatch.setattr(worker, "verify_backup", lambda *_: PROOF)
    monkeypatch.setattr(verify, "verify_snapshot", lambda *_, **__: PROOF)
    return store


@pytest.fixture
def keeper(keeper: BackupScheduler, tmp_path: pathlib.Path) -> BackupScheduler:
    """Return the scheduler of a unit that has just taken a backup."""
    (tmp_path / "keys").write_text(KEYS.to_json())
    keeper._config = keeper_config.build(
        folder=tmp_path, interval=3600.0, keys=str(tmp_path / "keys")
    )
    keeper._cluster, keeper._version = 7, "3.5.16"
    return keeper


def poll(keeper: BackupScheduler, store: memory_store.Store) -> Listing:
    """Run any due verification, and return the new listing."""
    assert keeper._config
    keeper._use_listing(memory_store.folder(store, KEYS).read(), time.time())
    keeper._verify_if_due(keeper._config)
    keeper._verifier._task.wait()
    return memory_store.folder(store, KEYS).read()


def forge(store: memory_store.Store) -> Manifest:
    return memory_store.add(store, 0, 200, verified_at=None)


def test_recovery_ignores_forged_backup(keeper, store):
    ours = memory_store.add(store, 0.1, 100, KEYS, verified_at=None)
    forged = forge(store)
    found = poll(keeper, store)
    assert found.newest == forged and found.newest_verified is not None
    assert found.newest_verified.id == ours.id and found.authentic == {ours.id}


def test_forged_backup_does_not_replace_scheduled_backup(keeper, store):
    forge(store)
    assert poll(keeper, store).newest_verified is None
    keeper._update_status(time.time(), revision=200)
    assert not keeper._is_unchanged(time.time())


def test_manual_verification_does_not_sign(store, tmp_path):
    ours, forged = memory_store.add(store, 0.1, 100, KEYS), forge(store)
    asked = operations.Operations(
        store,  # type: ignore[arg-type]
        "here",
        None,
        tmp_path,
        worker.Cluster((), "", None),  # type: ignore[arg-type]
        keys=KEYS,
    )
    assert asked.verify("latest")[0].id == forged.id
    found = memory_store.folder(store, KEYS).read()
    assert found.manifests[0].verified_at and found.authentic == {ours.id}
    asked.verify(ours.id)
    assert memory_store.folder(store, KEYS).read().authentic == {ours.id}


def test_unreadable_keys_prevent_backup(keeper, store, tmp_path):
    """The backup would be unsigned, so `recover-total-loss` would use an older backup."""
    (tmp_path / "keys").unlink()
    with pytest.raises(RemoteError, match="cannot read the backup signing keys"):
        keeper._catalog(keeper._config)
