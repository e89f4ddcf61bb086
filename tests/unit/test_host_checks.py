"""What the make targets do on hosts that can and cannot start machines."""

from __future__ import annotations

import os
import pathlib
import shutil
import subprocess

import pytest

from support import needs

ROOT = pathlib.Path(__file__).parents[2]
KERNEL_CHECK = "minijuju/src/minijuju/machines/check_host.sh"
RECORD = 'echo "${ELEVATED:+root: }${0##*/} $1" >>calls'
UBUNTU = {
    "os-release": "ID=ubuntu VERSION_ID=24.04",
    KERNEL_CHECK: "",
    "scripts/as-root": 'ELEVATED=1 exec "$@"',
    "scripts/as-owner": 'exec "$@"',
    "scripts/setup": RECORD,
    "demo/demo": RECORD,
    "bin/make": f"shift; {RECORD}",
    "bin/setsid": 'exec "$@"',
    ".venv/bin/python": "",
}
"""Stand-ins for the host and for the slow steps, as on Ubuntu with sudo."""
WITHOUT_MACHINES = {
    "Fedora": {"os-release": "ID=fedora PRETTY_NAME=Fedora"},
    "Jammy": {"os-release": "ID=ubuntu VERSION_ID=22.04 PRETTY_NAME=Jammy"},
    "need root": {"scripts/as-root": "exit 1"},
    "no namespaces": {KERNEL_CHECK: "echo no namespaces; exit 1"},
}


def make(folder: pathlib.Path, host: dict[str, str], *arguments: str) -> tuple[int, str, set[str]]:
    """Run make on a pretended host. Return its exit code, its output and the steps that ran."""
    files = {name: f"#!/bin/bash\n{text}\n" for name, text in (UBUNTU | host).items()}
    for name in ("Makefile", "charmcraft.yaml", "scripts/check-machines", "scripts/test"):
        files[name] = (ROOT / name).read_text().replace("/etc/os-release", "./os-release")
    for name, text in {**files, "calls": ""}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    command = [shutil.which("make"), *arguments]
    env = {"PATH": f"{folder}/bin:{os.environ['PATH']}"}
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=60)
    calls = set((folder / "calls").read_text().splitlines())
    return done.returncode, done.stdout + done.stderr, calls


@pytest.mark.parametrize("complete", ["", "1"])
def test_make_test_runs_everything_where_machines_start(complete, tmp_path):
    code, output, calls = make(tmp_path, {}, "test", f"COMPLETE={complete}")
    suites = {
        f"root: make {name}" for name in ("lint", "unit", "charm-python", "functional", "core")
    }
    assert (code, calls) == (0, {"root: setup tests", "root: setup charm-python", *suites})
    assert "Left out" not in output


@pytest.mark.parametrize("reason", WITHOUT_MACHINES)
def test_make_test_runs_the_rest_without_root(reason, tmp_path):
    code, output, calls = make(tmp_path, WITHOUT_MACHINES[reason], "test")
    checks = {"make lint", "make unit", "make charm-python", "make functional"}
    assert (code, calls) == (0, {"setup tests", "setup charm-python", *checks})
    assert reason in output.partition("Left out: the core tests")[2]


@pytest.mark.parametrize("reason", WITHOUT_MACHINES)
@pytest.mark.parametrize("arguments", ["demo", "core", "test COMPLETE=1"])
def test_target_that_needs_machines_fails_before_any_step(arguments, reason, tmp_path):
    code, output, calls = make(tmp_path, WITHOUT_MACHINES[reason], *arguments.split())
    assert (code, calls) == (2, set())
    assert reason in output


@pytest.mark.parametrize(("complete", "outcome"), [("", pytest.skip), ("1", pytest.fail)])
def test_unmet_need_fails_only_a_complete_run(complete, outcome, monkeypatch):
    monkeypatch.setenv("COMPLETE", complete)
    with pytest.raises((pytest.skip.Exception, pytest.fail.Exception), match="no-such") as caught:
        needs.require("sh", "no-such-program")
    assert caught.type is outcome.Exception
