"""The shortcut that skips hooks while a unit waits for the others to prepare a restore."""

from __future__ import annotations

import dataclasses
import json
import os
import subprocess
import sys

import pytest

from cluster.model.generation import Founder, Generation, Source
from cluster.model.view import Failure, Unit
from hook import prepare_wait
from relations.peer import schema

TOKEN = "a" * 32
FOUNDERS = tuple(Founder(f"etcd/{n}", f"https://198.18.0.1{n}:2380") for n in range(3))
PROPOSAL = Generation(2, TOKEN, Source.BACKUP, FOUNDERS)


class HookTools:
    """Hook tools that print the databags and the leadership that a test has set."""

    def __init__(self, folder) -> None:
        self._folder = folder
        (folder / "etcd.units").mkdir()
        last_argument = 'for name; do :; done; name=$(echo "$name" | sed s,/,.units/,)'
        self._install("relation-get", f'{last_argument}; cat "{folder}/$name"')
        self.set_leader(False)
        self.set_proposal(PROPOSAL)
        self.set_unit(1)
        self.set_unit(2)

    def _install(self, tool: str, script: str) -> None:
        (self._folder / tool).write_text(f"#!/bin/sh\n{script}\n")
        (self._folder / tool).chmod(0o755)

    def set_leader(self, leader: bool) -> None:
        self._install("is-leader", f"echo {json.dumps(leader)}")

    def set_proposal(self, record: Generation | None) -> None:
        databag = {"proposal": schema.encode_generation(record)} if record else {}
        (self._folder / "etcd").write_text(json.dumps(databag))

    def set_unit(self, number: int, **state) -> None:
        databag = {"unit": schema.encode_unit(Unit(f"etcd/{number}", **state))}
        (self._folder / "etcd.units" / str(number)).write_text(json.dumps(databag))


@pytest.fixture
def juju(tmp_path, monkeypatch) -> HookTools:
    """The hook tools of etcd/0, which has prepared the proposal."""
    monkeypatch.setattr(prepare_wait, "MARKER", tmp_path / "prepared")
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    monkeypatch.setenv("JUJU_UNIT_NAME", "etcd/0")
    monkeypatch.setenv("JUJU_DISPATCH_PATH", "hooks/cluster-relation-changed")
    monkeypatch.setenv("JUJU_RELATION", "cluster")
    monkeypatch.setenv("JUJU_RELATION_ID", "cluster:0")
    prepare_wait.record(TOKEN)
    return HookTools(tmp_path)


def test_prepared_follower_skips(juju):
    assert prepare_wait.can_skip_hook()


def test_cleared_marker_runs_the_hook(juju):
    prepare_wait.clear()
    assert not prepare_wait.can_skip_hook()


@pytest.mark.parametrize("record", [None, dataclasses.replace(PROPOSAL, token="b" * 32)])
def test_decided_proposal_runs_the_hook(juju, record):
    juju.set_proposal(record)
    assert not prepare_wait.can_skip_hook()


@pytest.mark.parametrize("hook", ["update-status", "cluster-relation-departed", "config-changed"])
def test_other_hooks_always_run(juju, monkeypatch, hook):
    monkeypatch.setenv("JUJU_DISPATCH_PATH", f"hooks/{hook}")
    assert not prepare_wait.can_skip_hook()


def test_leader_skips_until_all_are_prepared(juju):
    juju.set_leader(True)
    juju.set_unit(1, prepared=TOKEN)
    assert prepare_wait.can_skip_hook()
    juju.set_unit(2, prepared=TOKEN)
    assert not prepare_wait.can_skip_hook()


def test_leader_handles_a_failure_at_once(juju):
    juju.set_leader(True)
    juju.set_unit(1, failure=Failure(TOKEN, "the disk is full"))
    assert not prepare_wait.can_skip_hook()


@pytest.mark.parametrize("text", ["", "[1]", '{"unit": "{"}'])
def test_unreadable_databag_runs_the_hook(juju, tmp_path, text):
    juju.set_leader(True)
    (tmp_path / "etcd.units" / "2").write_text(text)
    assert not prepare_wait.can_skip_hook()


def test_skipping_imports_no_large_package():
    code = "import sys, hook.prepare_wait; print(*{'ops', 'grpc'} & {*sys.modules})"
    environment = {"PYTHONPATH": os.pathsep.join(sys.path)}
    assert subprocess.check_output([sys.executable, "-c", code], env=environment) == b"\n"
