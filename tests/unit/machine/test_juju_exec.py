"""The command that wakes the charm, as Juju runs it."""

from __future__ import annotations

import signal
import subprocess

import pytest

import errors
from machine import juju_exec, processes


@pytest.mark.parametrize(("fate", "code"), [("exit 0", 0), ("exit 1", -signal.SIGKILL)])
def test_given_a_woken_charm_when_it_fails_then_a_signal_ends_the_shell(tmp_path, fate, code):
    dispatch = tmp_path / "dispatch"
    dispatch.write_text(f"#!/bin/sh\n[ $JUJU_HOOK_NAME = update-status ] && {fate}\n")
    dispatch.chmod(0o755)
    script = tmp_path / "script.sh"
    script.write_text(juju_exec.dispatch_script(tmp_path))
    assert subprocess.run(["/bin/bash", script], check=False).returncode == code


def test_given_a_hook_that_takes_long_when_the_charm_is_asked_then_nobody_hears_that_it_will_not(
    tmp_path, monkeypatch
):
    """Juju runs what was asked once the hook has ended: a restore, after what was done instead."""

    def late(command, timeout, **_):
        raise subprocess.TimeoutExpired(command, timeout)

    monkeypatch.setattr(processes, "run", late)
    with pytest.raises(errors.ToolError, match="may still run the request") as caught:
        juju_exec.run_hook("etcd/0", tmp_path, {})
    assert "could not be run" not in str(caught.value)
