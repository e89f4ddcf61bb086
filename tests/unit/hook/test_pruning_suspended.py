"""Nothing expires while the options keep the charm from reconciling."""

from __future__ import annotations

from backup import keeper_files
from hook import failures
from hook.context.settings import SettingsError
from support import keeper_config, state_files


def test_unusable_options_suspend_pruning(tmp_path, monkeypatch):
    config = keeper_config.build(retention="last=30", archive_retention=360.0)
    state_files.store(monkeypatch, tmp_path, keeper_files.CONFIG, config)
    failures.schedule_retry(None, None, None, SettingsError("Invalid extra-settings"))
    found = keeper_files.CONFIG.read()
    assert (found.retention, found.archive_retention) == ("none", 0)
    assert found.keeps_local_snapshots and found.interval == config.interval
