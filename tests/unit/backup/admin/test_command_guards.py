"""Commands keep what a restore needs, and write to no other application's folder."""

from __future__ import annotations

import contextlib
import types

import pytest

from backup import create
from backup.admin.operations import Operations
from backup.catalog.owner import FolderOwner, RetentionOptions
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.remote import lsjson
from backup.remote.encryption import Encryption
from backup.remote.error_map import RemoteError
from backup.verify import Verification
from errors import BackupError
from support import memory_store
from support.stored_segments import Line

KEYS = Keys().rotated(1.0)


@pytest.fixture
def commands(tmp_path, monkeypatch) -> Operations:
    """Return the commands of a cluster at revision 100."""
    members = types.SimpleNamespace(cluster_id=7)
    client = types.SimpleNamespace(members=lambda **_: members, revision=lambda: 100)
    cluster = types.SimpleNamespace(client=lambda: contextlib.nullcontext(client), endpoints=())
    claimant = Claimant("etcd", "m", "u", "t", retention=RetentionOptions("none", 86400.0))
    store, origin = memory_store.Store(), create.Origin("etcd/0", tmp_path)
    monkeypatch.setattr(create, "create_backup", lambda *_, **__: memory_store.add(store, 0, 100))
    return Operations(store, "here", origin, tmp_path, cluster, KEYS, claimant)


def test_denied_application_neither_backs_up_nor_records_a_verification(commands, monkeypatch):
    store = commands.remote
    theirs = memory_store.add(store, 0, 5, cluster_id=8, token="other", verified_at=None)
    memory_store.folder(store).write_owner(FolderOwner("other", "m", "u", "8", "other"))
    before = dict(store.objects)
    with pytest.raises(BackupError):
        commands.create(print)
    result = Verification(5, 1, 9, 1, matched=None, seconds=1.0, memory=0)
    monkeypatch.setattr(Operations, "_restore_and_compare", lambda *_: result)
    commands.verify(theirs.id)
    assert store.objects == before


def test_cluster_that_went_back_in_time_is_not_backed_up(commands):
    later = memory_store.add(commands.remote, 0, 200, KEYS)
    with pytest.raises(BackupError):
        commands.create(print)
    assert memory_store.ids(commands.remote) == [later.id]


def test_newest_verified_backup_and_the_base_of_the_archive_are_not_deleted(commands):
    store = commands.remote
    spare, base = (memory_store.add(store, 1, revision, KEYS) for revision in (5, 10))
    Line(store, KEYS, 10).add(20)
    verified = memory_store.add(store, 0, 30, KEYS)
    for backup in (verified, base):
        with pytest.raises(BackupError):
            commands.delete(backup.id)
    commands.delete(spare.id)
    assert memory_store.ids(store) == [verified.id, base.id]


def test_passphrase_that_a_backup_needs_cannot_be_dropped(monkeypatch):
    name = memory_store.manifest(1.0, 5).file
    listed = lsjson.RemoteObject(name, 1, 1.0, key="0ld", encryption=Encryption.UNKNOWN)
    monkeypatch.setattr(memory_store.Store, "list", lambda _: (listed,))
    folder = memory_store.folder(memory_store.Store())
    folder.check_passphrases(["another"])
    with pytest.raises(RemoteError):
        folder.check_passphrases(["0ld"])
