"""`charm.py` leads to the code that it names, and loads no more than a hook needs."""

from __future__ import annotations

import pathlib
import re
import subprocess
import sys

import charm_context
import pytest
from ops import testing

import charm
from commands import actions
from commands.framework import registry

FILE = pathlib.Path(charm.__file__)


def test_comments_name_existing_modules():
    paths = re.findall(r"[\w/]+\.py", FILE.read_text())
    assert paths
    assert [path for path in paths if not (FILE.parent / path).exists()] == []


@pytest.mark.parametrize("name", ["health", "snapshot", "restore", "generate-client-certificates"])
def test_handler_runs_the_registered_function(monkeypatch, name):
    called, context = [], charm_context.context()
    monkeypatch.setattr(actions, "run_action", lambda *given: called.append(given[-1]))
    context.run(context.on.action(name), testing.State())
    assert called == [registry.load(name)]


@pytest.mark.parametrize(
    ("module", "unwanted"),
    [("hook.process", "ops"), pytest.param("charm", "commands", marks=pytest.mark.slow)],
)
def test_import_leaves_out_slow_packages(module, unwanted):
    code = f"import sys; sys.path = {sys.path}; import {module}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True, timeout=120)
    assert unwanted not in loaded.split()


@pytest.mark.slow
def test_action_loads_no_other_action():
    code = (
        f"import sys; sys.path = {sys.path}; from commands import actions; "
        "actions.registry.load('member-list'); print(*actions.registry.ACTIONS)"
    )
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True, timeout=120)
    assert loaded.split() == ["member-list"]
