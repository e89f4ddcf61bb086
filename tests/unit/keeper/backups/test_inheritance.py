"""Heartbeats, and the keeper of an application that has restored another one's backup."""

from __future__ import annotations

import pytest

from backup.catalog.owner import FolderOwner, Heartbeat
from support import keeper_config, memory_store
from support.any_record import replace
from support.scheduled_unit import HOUR, Unit
from unit.keeper.backups.replicated_remotes import Copied

IDENTITY = {"application": "second", "model": "test", "model_uuid": "0123"}
PRODUCTION = FolderOwner("etcd", "prod", "7654", "abc", "theirs")


def deploy(tmp_path, monkeypatch, **changes) -> Unit:
    unit = Unit(tmp_path, monkeypatch)
    config = keeper_config.read(tmp_path / "config").config
    changes = {**IDENTITY, "owner_wrote_at": int(unit.now), **changes}
    keeper_config.write(tmp_path / "config", replace(config, **changes))
    return unit


@pytest.fixture
def heir(tmp_path, monkeypatch) -> Unit:
    """Return a unit that has just restored a backup of `PRODUCTION`, which ran until now."""
    unit = deploy(tmp_path, monkeypatch, restored_from=PRODUCTION.cluster_id)
    memory_store.folder(unit.store).write_owner(PRODUCTION)
    memory_store.folder(unit.store).write_heartbeat(Heartbeat(unit.now, 120.0))
    return unit


def test_idle_owner_sends_heartbeats(tmp_path, monkeypatch):
    unit = deploy(tmp_path, monkeypatch)
    unit.advance(1200)
    listing = memory_store.folder(unit.store).read()
    assert len(listing.manifests) == 1
    assert unit.now - listing.heartbeat.at <= listing.heartbeat.period + 1


def test_owner_does_not_download_its_own_heartbeats(tmp_path, monkeypatch):
    unit = deploy(tmp_path, monkeypatch)
    unit.advance(1200)
    assert "owner.json" in unit.store.downloads
    assert "heartbeat.json" not in unit.store.downloads


def test_first_listing_with_a_new_owner_has_its_heartbeat(tmp_path, monkeypatch):
    unit = deploy(tmp_path, monkeypatch)
    unit.advance(600)
    beat = Heartbeat(unit.now, 3600.0)
    memory_store.folder(unit.store).write_owner(PRODUCTION)
    memory_store.folder(unit.store).write_heartbeat(beat)
    folder = unit.keeper._folder
    folder.read(unit.etcd)
    assert folder.assessment.denial and folder.assessment.listing.heartbeat == beat


def test_folder_of_a_lost_owner_is_inherited(heir):
    assert heir.advance(240).folder.write_denial
    assert not heir.advance(180).folder.write_denial
    assert len(heir.backups) == 1
    assert memory_store.folder(heir.store).read().owner.application == "second"


def test_folder_of_a_running_owner_is_never_written(heir):
    heir.advance(120)
    memory_store.folder(heir.store).write_heartbeat(Heartbeat(heir.now, 120.0))
    before = dict(heir.store.objects)
    assert "take-over=true" in heir.advance(2 * HOUR, every=600).folder.write_denial
    assert heir.store.objects == before


@pytest.mark.parametrize("primary_inherited", [True, False])
def test_secondary_folder_is_inherited_only_if_primary_is(
    tmp_path, monkeypatch, primary_inherited
):
    remotes = Copied(tmp_path, monkeypatch)
    for store in (remotes.second, remotes.first)[: 1 + primary_inherited]:
        memory_store.add(store, 0, 10, cluster_id=0xABC, token="theirs")
    heir = FolderOwner(**IDENTITY, cluster_id="7", token="t")
    memory_store.folder(remotes.first).write_owner(heir)
    memory_store.folder(remotes.second).write_owner(PRODUCTION)
    remotes.round(restored_from=PRODUCTION.cluster_id, **IDENTITY)
    assert (memory_store.folder(remotes.second).read().owner != PRODUCTION) == primary_inherited
