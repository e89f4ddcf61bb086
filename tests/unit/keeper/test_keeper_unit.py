"""The keeper's systemd unit."""

from __future__ import annotations

import pathlib

import pytest

from keeper import systemd_unit


def unit_text(**options: int) -> str:
    return systemd_unit.unit_text(pathlib.Path("/unit/charm"), 1 << 30, "/data/backup", **options)


def test_unit_survives_child_killed_for_memory():
    assert "OOMPolicy=continue" in unit_text().splitlines()


def test_unit_sends_sigterm_to_keeper_only():
    assert "KillMode=mixed" in unit_text().splitlines()


@pytest.mark.parametrize(("port", "needed"), [(0, False), (443, True), (1024, False)])
def test_unit_may_bind_privileged_metrics_port(port, needed):
    assert ("CAP_NET_BIND_SERVICE" in unit_text(metrics_port=port)) is needed
