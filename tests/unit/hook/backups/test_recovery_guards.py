"""When an application without data must neither recover by itself, nor start empty."""

from __future__ import annotations

import pytest

from backup.catalog.signing import Keys
from backup.remote import selection
from backup.remote.error_map import Kind, RemoteError
from hook.backups.manager import Backups
from hook.backups.sources import RestoreSources
from hook.context.settings import Settings
from support import fake_unit, memory_store
from support.unit_records import make_unit

KEYS = Keys().rotated(1.0)


@pytest.fixture
def store(monkeypatch) -> memory_store.Store:
    made = memory_store.Store()
    monkeypatch.setattr(Backups, "remote", lambda _: made)
    return made


def find_source(folder, *, recover_total_loss: bool = True):
    peers = fake_unit.Peers(published=make_unit("etcd/0"), keys=KEYS)
    settings = Settings(recover_total_loss=recover_total_loss, cluster_name="here")
    node = fake_unit.create(folder, peers, settings=settings)
    chosen = selection.Choice(selection.RemoteState.READY, memory_store.Store.settings)
    return RestoreSources(Backups(node, chosen, "here")).find_recovery_source()


def test_nothing_is_recovered_unless_the_operator_allows_it(store, tmp_path):
    memory_store.add(store, 1, 20, KEYS)
    detail, reason = find_source(tmp_path, recover_total_loss=False)
    assert detail is None and reason


def test_recovery_records_when_the_owner_last_wrote(store, tmp_path):
    backup = memory_store.add(store, 1, 20, KEYS)
    assert find_source(tmp_path)[0].owner_wrote_at >= backup.taken_at


def test_empty_copy_starts_no_empty_cluster_while_the_primary_is_down(
    store, tmp_path, monkeypatch
):
    def fail(*_):
        raise RemoteError(Kind.UNREACHABLE, "the store is down")

    copy = memory_store.Store()
    monkeypatch.setattr(Backups, "secondary_remote", lambda _: copy)
    store.list = fail
    detail, reason = find_source(tmp_path)
    assert detail is None and reason
