"""Hooks that the charm ignores."""

from __future__ import annotations

import pathlib
import subprocess
import sys

import charm_context
import pytest
from ops import testing

SRC = pathlib.Path(__file__).resolve().parents[2] / "src"


@pytest.mark.parametrize(
    "path", ["hooks/cluster-relation-joined", "hooks/leader-settings-changed"]
)
def test_ignored_hook_exits_before_imports(path: str):
    completed = subprocess.run(
        [sys.executable, "-S", str(SRC / "charm.py")],  # without the charm's packages
        env={"JUJU_DISPATCH_PATH": path},
        check=False,
    )
    assert completed.returncode == 0


@pytest.mark.parametrize(("unit", "ignored"), [("app/0", True), ("", False)])
def test_etcd_client_ignores_only_unit_changes(unit: str, ignored: bool):
    completed = subprocess.run(
        [sys.executable, "-S", str(SRC / "charm.py")],
        env={"JUJU_DISPATCH_PATH": "hooks/etcd-client-relation-changed", "JUJU_REMOTE_UNIT": unit},
        capture_output=True,
        check=False,
    )
    assert (completed.returncode == 0) is ignored


def test_ignored_hooks_have_no_observer():
    context = charm_context.context()
    with context(context.on.start(), testing.State()) as manager:
        observed = {kind for _, _, _, kind in manager.charm.framework._observers}
        joined = manager.charm.on["cluster"].relation_joined.event_kind
    assert not observed & {joined, "leader_settings_changed"}
    assert "cluster_relation_changed" in observed
