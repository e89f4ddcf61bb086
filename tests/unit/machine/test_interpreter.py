"""The charm runs on the Python that it was packed for, or says that it is missing."""

from __future__ import annotations

import os
import pathlib
import subprocess
import sys

import pytest

from hook.reconcile import fast_path
from machine import files, interpreter, processes

PROGRAM = """
import pathlib, sys
sys.path.insert(0, sys.argv[1])
from machine import interpreter
interpreter._CHARM = interpreter._PROGRAMS = pathlib.Path(sys.argv[2])
print(interpreter.select())
"""


def select(charm: pathlib.Path, packed_for: str = "python3.9") -> str:
    """Run `select` in a process that has no packages, and return its output."""
    package = charm / "venv" / "lib" / packed_for / "site-packages" / "ops"
    package.mkdir(parents=True)
    (package / "__init__.py").touch()
    sources = pathlib.Path(interpreter.__file__).parents[1]
    command = [sys.executable, "-IS", "-c", PROGRAM, sources, charm]
    return subprocess.check_output(command, text=True, timeout=60).strip()


def test_matching_python_is_accepted(tmp_path):
    assert select(tmp_path, f"python3.{sys.version_info.minor}") == ""


def test_missing_python_is_named(tmp_path):
    assert f"Install {tmp_path}/python3.9" in select(tmp_path)


def test_installed_python_is_used(tmp_path):
    files.write(tmp_path / "python3.9", '#!/bin/sh\necho "switched $1"', 0o755)
    assert select(tmp_path) == "switched -IS"


def test_link_to_the_wrong_python_does_not_loop(tmp_path):
    (tmp_path / "python3.9").symlink_to(sys.executable)
    assert "needs python3.9" in select(tmp_path)


@pytest.mark.parametrize(
    ("hook", "departing", "code"),
    [
        ("start", "", 0),
        ("secret-remove", "", 0),
        ("cluster-relation-departed", "etcd/1", 0),
        ("cluster-relation-departed", "etcd/0", 1),
        ("upgrade-charm", "", 1),
        ("data-storage-detaching", "", 1),
    ],
)
def test_hook_fails_only_if_it_must_be_repeated(tmp_path, monkeypatch, hook, departing, code):
    calls, idle = [], tmp_path / fast_path.FILE.path.name
    idle.touch()
    variables = {"JUJU_UNIT_NAME": "etcd/0", "JUJU_DEPARTING_UNIT": departing}
    monkeypatch.setattr(os, "environ", {**variables, "JUJU_DISPATCH_PATH": f"hooks/{hook}"})
    monkeypatch.setattr(files, "MEMORY", tmp_path)
    monkeypatch.setattr(processes, "hook_tool", lambda command, _: calls.append(command))
    assert interpreter.report_to_juju("problem") == code
    assert calls == [["status-set", "blocked", "problem"]]
    assert not idle.exists()
