"""Local snapshots in `health`."""

from __future__ import annotations

from commands.members import health
from support import keeper_config


def test_health_names_the_limit_and_the_last_error(tmp_path):
    config = keeper_config.build(folder=tmp_path, remote="", local_snapshot_interval=60.0)
    text = health.describe_local_snapshots(
        config, keeper_config.status(local_error="too little space"), 0.0
    )
    assert "do not survive" in text and "too little space" in text
    assert not health.describe_local_snapshots(
        keeper_config.build(folder=tmp_path), keeper_config.status(), 0.0
    )
