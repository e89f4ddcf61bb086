"""A hook whose unit Juju has deleted ends without a traceback, and only a removal cleans up."""

from __future__ import annotations

import subprocess

import ops
import pytest

from hook import failures
from hook.backups import last_writes
from hook.lifecycle import install, machine_owner
from machine import processes

ME = machine_owner.MachineOwner("uuid", "model", "etcd", "etcd/0")
DELETED = 'ERROR unit "etcd/0" not found'


@pytest.fixture
def fail_hook(monkeypatch: pytest.MonkeyPatch, tmp_path):
    """Return a function that fails a hook, and returns what was then done to the machine."""
    done: list[str] = []
    monkeypatch.setattr(machine_owner.FILE, "path", tmp_path / "owner.json")
    monkeypatch.setattr(last_writes, "save_before_removal", lambda *_, **__: done.append("save"))
    monkeypatch.setattr(install, "uninstall", lambda _: done.append("uninstall"))
    monkeypatch.setenv("JUJU_UNIT_NAME", ME.unit)
    monkeypatch.setenv("JUJU_MODEL_UUID", ME.model_uuid)

    def fail(hook: str, goal_state: str, owner: machine_owner.MachineOwner = ME) -> list[str]:
        machine_owner.FILE.write(owner)
        monkeypatch.setenv("JUJU_DISPATCH_PATH", f"hooks/{hook}")
        code = int(goal_state.startswith("ERROR"))
        result = subprocess.CompletedProcess([], code, goal_state, goal_state)
        monkeypatch.setattr(processes, "hook_tool", lambda *_: result)
        with failures.ending_if_deleted():
            raise ops.ModelError("config-get failed")
        return done

    return fail


@pytest.mark.parametrize("goal_state", [DELETED, "ERROR permission denied", '{"units": {}}'])
def test_deletion_during_stop_saves_the_last_writes_and_cleans_up(fail_hook, goal_state):
    assert fail_hook("stop", goal_state) == ["save", "uninstall"]


@pytest.mark.parametrize(
    "goal_state",
    [
        "ERROR connection is shut down",
        'ERROR saas application "db" not found',
        '{"units": {"etcd/0": {"status": "dying"}}}',
    ],
)
def test_other_failure_of_stop_still_fails_the_hook(fail_hook, goal_state):
    with pytest.raises(ops.ModelError):
        fail_hook("stop", goal_state)


def test_deletion_during_another_hook_only_ends_it(fail_hook):
    with pytest.raises(SystemExit, match="deleted etcd/0"):
        fail_hook("config-changed", DELETED)


def test_deleted_unit_leaves_the_etcd_of_another_unit_alone(fail_hook):
    other = machine_owner.MachineOwner("uuid", "model", "other", "other/0")
    assert fail_hook("stop", DELETED, other) == []
