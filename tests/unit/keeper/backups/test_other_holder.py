"""What a keeper tells of backups, once another unit takes them."""

from __future__ import annotations

import io
import time
import types
from typing import TYPE_CHECKING

import pytest

from backup import keeper_files
from backup.catalog.signing import Keys
from keeper.backups.archiver_supervisor import Archiving
from keeper.backups.scheduler import Keeper
from machine import processes
from support import keeper_config, memory_store

if TYPE_CHECKING:
    import pathlib

FAILED = "it holds something else"


class Follower:
    """The holder's key as a unit sees it that does not hold it, and the etcd behind it."""

    place = 0
    cluster_id = 7
    version = "3.5.16"

    def connect(self, *_: object) -> Follower:
        return self

    def elected(self, *_: object) -> tuple[bool, bool]:
        return False, False

    def usurper(self) -> str:
        return ""

    def name(self) -> str:
        return "etcd-1"

    def status(self, _: str) -> Follower:
        return self

    def members(self, **_: object) -> types.SimpleNamespace:
        return types.SimpleNamespace(members=())

    def auth_enabled(self) -> bool:
        return False

    def revision(self) -> int:
        return 30


@pytest.fixture
def keeper(keeper: Keeper, tmp_path: pathlib.Path) -> Keeper:
    """Of a unit that took the backups until now."""
    keeper._config = keeper_config.told(folder=tmp_path, interval=3600.0, retention="last=1")
    keeper._cluster, keeper._holder = 7, Follower()  # type: ignore[assignment]
    keeper._say(time.time(), role="holder", interval=3600.0)
    return keeper


def look(keeper: Keeper) -> keeper_files.Status:
    """Look at etcd and at the remote, and tell."""
    assert keeper._config
    keeper._listed = 0.0
    keeper._attend(keeper._config, time.time())
    return keeper.status


def test_given_a_proof_that_failed_when_somebody_proves_a_newer_backup_then_it_is_over(
    keeper, store
):
    memory_store.add(store, 0.02, 10)
    memory_store.add(store, 0.01, 20, proven_at=None)
    keeper._adopt(memory_store.folder(store).read(), time.time())
    keeper._say(time.time(), proof_error=FAILED)
    keeper._adopt(memory_store.folder(store).read(), time.time())
    assert FAILED in keeper.status.trouble(time.time()), "nobody has proven another one"
    memory_store.add(store, 0.0, 30)
    keeper._adopt(memory_store.folder(store).read(), time.time())
    assert keeper.status.trouble(time.time()) == ""


def test_given_backups_that_stayed_when_another_unit_removes_them_then_it_is_over(keeper, store):
    memory_store.add(store, 0.0, 30)
    keeper._say(time.time(), stays="no permission")
    assert look(keeper).trouble(time.time()) == ""


def test_given_backups_that_the_archive_needs_when_another_unit_archives_then_none_is_overdue(
    keeper, store, monkeypatch
):
    monkeypatch.setattr(keeper_files, "_OVERDUE", -1.0)
    memory_store.add(store, 8, 10)  # from which the oldest moment is reached
    memory_store.add(store, 0.0, 30)
    look(keeper)
    assert "backups stay" not in look(keeper).words(time.time())


def test_given_an_archiver_that_was_just_started_when_asked_then_what_it_needs_is_looked_for(
    tmp_path, monkeypatch
):
    started = types.SimpleNamespace(stdin=io.BytesIO(), poll=lambda: None)
    monkeypatch.setattr(processes, "start", lambda *_, **__: started)
    found = Archiving(tmp_path / "archive.json")
    base = memory_store.add(memory_store.Store(), 0, 30)
    found.follow(keeper_config.told(archive_interval=10.0), base)
    assert found.thins


def test_given_a_newer_backup_when_the_charm_is_woken_then_it_reads_that_all_is_well(
    keeper, store, tmp_path
):
    memory_store.add(store, 1, 10)
    read: list[str] = []
    keeper._wake = lambda: read.append(
        keeper_files.Status.read(tmp_path / "status").trouble(time.time())
    )
    look(keeper)
    memory_store.add(store, 0, 30)
    look(keeper)
    assert read == ["The newest backup is 24 h old", ""]


def test_given_sealed_backups_when_retention_removes_one_then_the_status_can_be_read(
    keeper, store, tmp_path
):
    keys = Keys().renewed(time.time())
    old, newest = (memory_store.add(store, days, 10, keys) for days in (1, 0))
    keeper._adopt(memory_store.folder(store, keys).read().without({old.id}), time.time())
    keeper._say(time.time() + 60)
    told = keeper_files.Status.read(tmp_path / "status")
    assert (told.role, told.newest, told.unsealed) == ("holder", newest.id, 0)


def test_given_a_long_backlog_when_some_of_it_goes_each_time_then_the_store_is_not_blamed(
    keeper, store
):
    now, told = time.time(), "backups stay that backup-retention does not keep"
    backups = [memory_store.add(store, days, 99 - days) for days in range(9)]
    for hour in range(5):
        keeper._adopt(memory_store.folder(store).read(), now + 3600 * hour)
        assert told not in keeper.status.words(now + 3600 * hour + 3500)
        memory_store.folder(store).delete(backups.pop())
    for hour in (5, 6, 7):  # one a round is let go, as where a lock ends after days
        keeper._adopt(memory_store.folder(store).read(), now + 3600 * hour)
        memory_store.add(store, 0, 100 + hour)
        keeper._adopt(memory_store.folder(store).read(), now + 3600 * hour)
        memory_store.folder(store).delete(backups.pop())
    assert told in keeper.status.words(now + 3600 * 7)
