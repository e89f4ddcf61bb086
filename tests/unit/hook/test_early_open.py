"""The shortcut that lets clients into a confirmed restore at the start of a hook."""

from __future__ import annotations

import dataclasses
import json
import os
import subprocess
import sys

import pytest

from cluster.model.generation import Founder, Generation, Source
from etcd.server import config as etcd_config
from etcd.server import hold
from hook import early_open
from machine import juju_exec
from relations.peer import schema

TOKEN = "a" * 32
RESTORED = Generation(2, TOKEN, Source.BACKUP, (Founder("etcd/1", "https://198.18.0.11:2380"),))
CONFIRMED = dataclasses.replace(RESTORED, confirmed=True)


class Unit:
    """A unit whose etcd is on hold, with hook tools that print fixed answers."""

    def __init__(self, folder) -> None:
        self.folder = folder
        self.scheduled: list[float] = []
        self.answer("relation-ids", ["cluster:0"])
        self.answer("is-leader", False)

    def answer(self, tool: str, value: object) -> None:
        (self.folder / f"{tool}.json").write_text(json.dumps(value))
        (self.folder / tool).write_text(f"#!/bin/sh\ncat {self.folder}/{tool}.json\n")
        (self.folder / tool).chmod(0o755)

    def run_hook(self, record: Generation) -> bool:
        self.answer("relation-get", {"generation": schema.encode_generation(record)})
        return early_open.release_if_confirmed()


@pytest.fixture
def unit(tmp_path, monkeypatch) -> Unit:
    made = Unit(tmp_path)
    monkeypatch.setattr(etcd_config, "CRL", tmp_path / "revoked.crl")
    for name in ("REQUEST", "CONFIG", "CRL_LINK"):
        monkeypatch.setattr(hold, name, tmp_path / getattr(hold, name).name)
    monkeypatch.setattr(juju_exec, "schedule_hook", lambda s, *_: made.scheduled.append(s))
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    monkeypatch.setenv("JUJU_UNIT_NAME", "etcd/1")
    monkeypatch.setenv("JUJU_DISPATCH_PATH", "hooks/cluster-relation-changed")
    etcd_config.CRL.touch()
    hold.request(TOKEN)
    hold.CONFIG.touch()
    return made


def test_confirmation_releases_the_hold(unit):
    assert not unit.run_hook(CONFIRMED)
    assert not hold.is_active()


@pytest.mark.parametrize("confirmed", [True, False])
def test_other_generation_keeps_the_hold(unit, confirmed):
    assert not unit.run_hook(dataclasses.replace(RESTORED, token="b" * 32, confirmed=confirmed))
    assert hold.is_active()


def test_waiting_follower_skips_the_hook(unit):
    assert unit.run_hook(RESTORED)
    assert hold.is_active() and unit.scheduled


@pytest.mark.parametrize("case", ["leader", "removal", "etcd-admin", "old hold"])
def test_hook_with_work_is_not_skipped(unit, monkeypatch, case):
    if case == "leader":
        unit.answer("is-leader", True)
    elif case == "removal":
        monkeypatch.setenv("JUJU_DISPATCH_PATH", "hooks/cluster-relation-departed")
    elif case == "etcd-admin":
        from hook.lifecycle import admin_command

        monkeypatch.setenv(admin_command.REQUEST_VARIABLE, "{}")
    else:
        os.utime(hold.REQUEST, (0, 0))
    assert not unit.run_hook(RESTORED)
    assert hold.is_active()


@pytest.mark.parametrize("databag", [None, {}, {"generation": "{"}, {"generation": 1}])
def test_unreadable_record_keeps_the_hold(unit, databag):
    unit.answer("relation-get", databag)
    assert not early_open.release_if_confirmed()
    assert hold.is_active()


def test_shortcut_imports_no_large_package():
    code = "import sys, hook.early_open; print(*{'ops', 'grpc', 'cryptography'} & {*sys.modules})"
    environment = {"PYTHONPATH": os.pathsep.join(sys.path)}
    assert subprocess.check_output([sys.executable, "-c", code], env=environment) == b"\n"
