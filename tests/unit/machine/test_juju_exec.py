"""Running the charm through `juju-exec`."""

from __future__ import annotations

import fcntl
import os
import shutil
import signal
import subprocess
import time

import pytest

import errors
from machine import hook_lock, juju_exec, processes
from support import state_files


@pytest.mark.parametrize(("outcome", "code"), [("exit 0", 0), ("exit 1", -signal.SIGKILL)])
def test_dispatch_script_kills_its_shell_if_charm_fails(tmp_path, outcome, code):
    dispatch = tmp_path / "dispatch"
    dispatch.write_text(f"#!/bin/sh\n[ $JUJU_HOOK_NAME = update-status ] && {outcome}\n")
    dispatch.chmod(0o755)
    script = tmp_path / "script.sh"
    script.write_text(juju_exec.dispatch_script(tmp_path))
    assert subprocess.run(["/bin/bash", script], check=False).returncode == code


def test_timeout_warns_that_request_may_still_run(tmp_path, monkeypatch):
    """Juju runs the request after the current hook, so a restore could still happen later."""

    def time_out(command, timeout, **_):
        raise subprocess.TimeoutExpired(command, timeout)

    monkeypatch.setattr(processes, "run", time_out)
    with pytest.raises(errors.ToolError, match="may still run the request") as caught:
        juju_exec.run_hook("etcd/0", tmp_path, {})
    assert "could not be run" not in str(caught.value)


def test_failure_of_juju_exec_names_the_controller(tmp_path, monkeypatch):
    monkeypatch.setattr(juju_exec, "_command", lambda *_: ["false", "etcd/0"])
    with pytest.raises(errors.ToolError, match="controller"):
        juju_exec.run_hook("etcd/0", tmp_path, {})


@pytest.mark.skipif(not shutil.which("flock"), reason="flock is not installed")
@pytest.mark.parametrize(("request_name", "served"), [("WAKE", 0), ("DUE", 0), ("DUE", 1)])
def test_request_waits_for_a_hook_that_may_serve_it(tmp_path, monkeypatch, request_name, served):
    for name in ("WAKE", "DUE"):
        monkeypatch.setattr(getattr(juju_exec, name), "path", tmp_path / name)
    monkeypatch.setattr(hook_lock, "FILE", tmp_path / "lock")
    monkeypatch.setattr(hook_lock, "_GAP", 0)
    (tmp_path / request_name).touch()
    with open(hook_lock.FILE, "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        condition = subprocess.Popen(["sh", "-c", juju_exec.render_condition()])
        with pytest.raises(subprocess.TimeoutExpired):
            condition.wait(0.1)
        if served:
            juju_exec.clear_requests()
    assert condition.wait(60) == served
    assert not (tmp_path / request_name).exists()


@pytest.mark.skipif(not shutil.which("flock"), reason="flock is not installed")
@pytest.mark.parametrize(("startup", "pause"), [(0.1, 0.5), (1.7, 1.7), (60, 4.0)])
def test_pause_after_a_hook_follows_its_startup_time(tmp_path, monkeypatch, startup, pause):
    monkeypatch.setattr(hook_lock, "FILE", tmp_path / "lock")
    hook_lock.FILE.touch()
    hook_lock.record_startup(3.0)
    hook_lock.record_startup(startup)
    script = f'sleep() {{ echo "$@"; }}; {hook_lock.render_wait()}'
    slept = subprocess.check_output(["sh", "-c", script], text=True)
    assert sum(map(float, slept.split())) == pytest.approx(pause)


@pytest.mark.parametrize(("age", "started"), [(5, False), (300, True)])
def test_request_that_was_never_served_starts_its_watcher(tmp_path, monkeypatch, age, started):
    calls: list[tuple[str, ...]] = []
    monkeypatch.setattr(juju_exec.systemd, "systemctl", lambda *words, **_: calls.append(words))
    state_files.redirect(monkeypatch, tmp_path, juju_exec.WAKE, juju_exec.DUE)
    juju_exec.DUE.write("")
    os.utime(juju_exec.DUE.path, (time.time() - age,) * 2)
    juju_exec.clear_requests()
    assert (("start", "--no-block", juju_exec.WAKE_PATH_UNIT) in calls) == started
    assert not juju_exec.DUE.exists()
