"""Nothing expires while the options keep the charm from reconciling."""

from __future__ import annotations

from backup import keeper_files
from hook import failures
from hook.context.settings import SettingsError
from support import keeper_config


def test_unusable_options_suspend_pruning(tmp_path, monkeypatch):
    config = keeper_config.build(retention="last=30", archive_retention=360.0)
    keeper_files.update(keeper_files.INPUTS, optional_config=config)
    failures.schedule_retry(None, None, None, SettingsError("Invalid extra-settings"))
    found = keeper_files.read_config()
    assert (found.retention, found.archive_retention) == ("none", 0)
    assert found.keeps_local_snapshots and found.interval == config.interval
