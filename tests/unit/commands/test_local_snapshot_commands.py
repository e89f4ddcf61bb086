"""Local snapshots are shown and restored, but never pass for backups on a remote."""

from __future__ import annotations

import pytest

from backup import keeper_files
from backup.admin.operations import BackupError
from commands.backups import local_snapshots
from commands.framework.result import CommandResult
from etcd.datadir.root import DataRoot
from support import fake_host, keeper_config, local_store


def list_with(root, remote: CommandResult | str) -> CommandResult:
    def list_remote() -> CommandResult:
        if isinstance(remote, str):
            raise BackupError(remote)
        return remote

    return local_snapshots.add_to_listing(fake_host.create(root=DataRoot(root)), list_remote)


def test_listing_without_a_remote_has_local_snapshots(tmp_path):
    with pytest.raises(BackupError):
        list_with(tmp_path, keeper_files.NO_REMOTE)
    added = local_store.add(tmp_path)
    result = list_with(tmp_path, keeper_files.NO_REMOTE)
    assert [(each["id"], each["local"]) for each in result.data] == [(added.id, True)]
    assert added.id in result.as_results()["backups"]


def test_listing_with_a_remote_keeps_them_apart(tmp_path):
    added = local_store.add(tmp_path)
    results = list_with(tmp_path, CommandResult("none", [], {}, "backups")).as_results("json")
    assert results["backups"] == "[]" and added.id in results["local-snapshots"]
    with pytest.raises(BackupError, match="misconfigured"):
        list_with(tmp_path, "misconfigured")


def test_latest_is_local_only_without_a_remote(tmp_path):
    older, newer = local_store.add(tmp_path), local_store.add(tmp_path)
    assert local_snapshots.select(tmp_path, "latest", has_remote=False) == newer
    assert local_snapshots.select(tmp_path, "latest", has_remote=True) is None
    assert local_snapshots.select(tmp_path, "proven", has_remote=False) is None
    assert local_snapshots.select(tmp_path, older.id, has_remote=True) == older
    with pytest.raises(BackupError):
        local_snapshots.select(tmp_path, "local-", has_remote=False)


def test_health_names_the_limit_and_the_last_error(tmp_path, monkeypatch):
    monkeypatch.setattr(keeper_files, "LOCAL_SNAPSHOT_ERROR", tmp_path / "error")
    keeper_files.LOCAL_SNAPSHOT_ERROR.write_text("too little space")
    config = keeper_config.build(folder=tmp_path, remote="", local_snapshot_interval=60.0)
    text = local_snapshots.describe_health(config, keeper_files.Status(), 0.0)
    assert "do not survive" in text and "too little space" in text
    assert not local_snapshots.describe_health(
        keeper_config.build(folder=tmp_path), keeper_files.Status(), 0.0
    )
