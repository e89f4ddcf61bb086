"""A wrong `cluster-name` is answered with the folders that have backups."""

import time

import pytest

import errors
from backup.admin import operations
from backup.catalog.repository import Catalog
from support import memory_store, targets

FOLDERS = ("prod-1234abcd/etcd", "staging")


@pytest.fixture
def backups(s3, tmp_path) -> operations.Operations:
    (tmp_path / "snapshot").write_bytes(memory_store.SNAPSHOT)
    for folder in FOLDERS:
        Catalog(s3, folder).publish(memory_store.manifest(time.time(), 7), tmp_path / "snapshot")
    s3.put_bytes("photos/cat.jpg", b"no backup")
    return operations.Operations(s3, "new/etcd", None, tmp_path / "work", None)


def test_every_command_lists_the_folders(backups):
    choices = f"one of {', '.join(FOLDERS)}(\\.|$)"
    for command in (
        lambda: targets.choose(backups, 0, "latest", "prod/etcd"),
        lambda: targets.choose(backups, 0, "latest"),
        lambda: backups.find("latest", "prod/etcd"),
        lambda: targets.choose(backups, 7, "", "prod/etcd"),
    ):
        with pytest.raises(errors.BackupError, match=choices):
            command()
    (problem,) = backups.recovery_points("stagng").listing.problems
    assert problem.endswith("one of staging, prod-1234abcd/etcd")


def test_slashes_around_a_folder_are_accepted(backups):
    assert backups.find("latest", "/staging/")[1].revision == 7
