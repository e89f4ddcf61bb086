"""Verification never makes a forged backup trusted."""

from __future__ import annotations

import pathlib
from typing import TYPE_CHECKING

import pytest

from backup import verify, worker
from backup.admin import operations
from backup.catalog.signing import Keys
from backup.verify import Verification
from support import keeper_config, memory_store
from support.scheduled_unit import KEYS, Owner

if TYPE_CHECKING:
    from backup.catalog.manifest import Manifest

# The result for a snapshot whose revision the cluster has not reached, or has compacted.
PROOF = Verification(200, 1, 99, -1, matched=None, seconds=1.0, memory=0)


@pytest.fixture
def store(store: memory_store.Store, monkeypatch: pytest.MonkeyPatch) -> memory_store.Store:
    monkeypatch.setattr(worker, "verify_backup", lambda *_: PROOF)
    monkeypatch.setattr(verify, "verify_snapshot", lambda *_, **__: PROOF)
    return store


@pytest.fixture
def unit(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Owner:
    made = Owner(tmp_path, monkeypatch)
    made.configure(interval=3600.0, application="")
    return made


def forge(store: memory_store.Store) -> Manifest:
    return memory_store.add(store, 0, 200, verified_at=None)


def test_recovery_ignores_forged_backup(unit):
    ours = memory_store.add(unit.store, 0.01, 100, KEYS, verified_at=None)
    forged = forge(unit.store)
    unit.advance(120)
    found = memory_store.folder(unit.store, KEYS).read()
    assert found.manifests[0] == forged and found.protected_backup is not None
    assert found.protected_backup.id == ours.id and found.authentic == {ours.id}


def test_forged_backup_does_not_replace_scheduled_backup(unit):
    forged = forge(unit.store)
    unit.etcd.written = forged.revision
    assert unit.advance(1).backups.newest not in ("", forged.id) and not unit.verifications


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


def test_unreadable_keys_prevent_backup(unit, tmp_path):
    """The backup would be unsigned, so `recover-total-loss` would use an older backup."""
    keeper_config.write_secrets(tmp_path, keys=Keys())
    assert "cannot read the backup signing keys" in unit.advance(1).scheduler.error
    assert not unit.backups
