"""Tests for the per-hook context and the state kept on the machine."""

from __future__ import annotations

import contextlib
import errno
import os
import pathlib
import subprocess
import sys
import time

import pytest

import errors
from cluster.model import generation, steps
from cluster.model.generation import Generation, InitialMember
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.server import service
from hook.context import local_state
from hook.context.configurator import EtcdConfigurator
from hook.context.local_state import LocalState
from hook.context.unit import Node
from hook.lifecycle import admin_command
from hook.reconcile import driver
from machine import procfs
from support import fake_unit
from support.any_record import replace

RESTORED = Generation(
    2, "two", generation.Source.BACKUP, (InitialMember("etcd/0", "https://a:2380"),)
)


def unit(at: pathlib.Path, record: Generation | None) -> Node:
    return fake_unit.create(at, fake_unit.Peers(record=record))


def put(made: Node, token: str, *, closed: bool) -> None:
    made.root.create_current(Stamp(token, 2, None, "etcd-0"), closed=closed)


@pytest.mark.parametrize(
    ("token", "closed", "confirmed", "expected"),
    [
        ("two", True, False, "founder"),
        ("two", True, True, "client"),  # confirmed: other members may accept clients already
        ("two", False, True, "client"),
        ("two", False, False, "client"),  # an operator unblocked clients manually
        ("one", False, False, "founder"),  # this unit has not switched to the restored data yet
        ("", False, False, "founder"),
    ],
)
def test_admin_certificate_changes_while_clients_are_blocked(
    tmp_path, token, closed, confirmed, expected
):
    made = unit(tmp_path, replace(RESTORED, confirmed=confirmed))
    if token:
        put(made, token, closed=closed)
    assert made.current_admin_tls().cert.parent.name == expected
    assert made.admin_tls().cert.parent.name == "client", (
        "`admin_tls` always returns the client certificate"
    )


def test_unreadable_mount_record_raises(tmp_path, monkeypatch):
    """Otherwise a unit whose disk is mounted late would appear to have no data."""
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "notes")
    monkeypatch.setattr(local_state.files, "is_mount", lambda _: True)
    place = tmp_path / "storage"
    assert LocalState("etcd/0").await_storage(place) == place
    monkeypatch.setattr(local_state.files, "is_mount", lambda _: False)

    def stumbles(*_: object) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(local_state.files, "open_file", stumbles)
    with pytest.raises(errors.UnreadableError):
        LocalState("etcd/0").await_storage(place)


def test_only_first_hook_waits_for_storage(tmp_path, monkeypatch):
    """Each wait blocks the other charms on the machine, and the removal of this unit."""
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "notes")
    monkeypatch.setattr(local_state.MISSING_MOUNT_FILE, "path", tmp_path / "missed")
    slept: list[float] = []
    monkeypatch.setattr(time, "sleep", slept.append)
    monkeypatch.setattr(time, "monotonic", lambda: 1000.0 + sum(slept))
    waited: list[float] = []
    for mounted in (True, False, False, True, False):
        slept.clear()
        monkeypatch.setattr(local_state.files, "is_mount", lambda _, now=mounted: now)
        with contextlib.suppress(errors.DataError):
            LocalState("etcd/0").await_storage(tmp_path / "storage")
        waited.append(sum(slept))
    assert waited == [0, local_state.MOUNT_WAIT, 0, 0, local_state.MOUNT_WAIT]


def test_directory_with_retained_data_is_used(tmp_path, monkeypatch):
    """A killed hook may have left both the new data and the data for a rollback there."""
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "notes")
    monkeypatch.setattr(local_state.files, "is_mount", lambda _: False)
    root = DataRoot(tmp_path / "storage", owner=None)
    root.ensure()
    assert LocalState("etcd/0").await_storage(root.path) is None
    root.create_current(Stamp("one", 1, None, "etcd-0"))
    root.move_aside("replaced")
    assert LocalState("etcd/0").await_storage(root.path) == root.path


def test_unreadable_counters_are_not_overwritten(tmp_path, monkeypatch):
    """A unit that forgets its last start could bootstrap again on an empty disk."""
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "notes")
    noted = LocalState("etcd/0")
    assert noted.read_counters() == {}
    noted.update_counters(begun=2)

    def stumbles(*_: object, **__: object) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    with monkeypatch.context() as patched:
        patched.setattr(pathlib.Path, "read_bytes", stumbles)
        with pytest.raises(errors.UnreadableError, match="cannot be read now"):
            noted.update_counters(turn_done=1)
    assert noted.read_counters() == {"begun": 2}


def test_default_admin_certificate_is_used_without_generation(tmp_path):
    assert unit(tmp_path, None).current_admin_tls() == unit(tmp_path, None).admin_tls()


@pytest.mark.parametrize("closed", [True, False])
def test_etcd_admin_certificate_depends_on_data_on_disk(tmp_path, monkeypatch, closed):
    monkeypatch.setattr(service, "UNIT_FILE", tmp_path / "etcd.service")
    monkeypatch.setattr(service, "START_SCRIPT", tmp_path / "etc" / "start.sh")
    made = unit(tmp_path, None)
    put(made, "two", closed=closed)
    (tmp_path / "etcd.service").write_text(f"[Service]\nReadWritePaths={made.root.path}\n")
    found = admin_command.admin_tls()
    assert found.cert.parent.name == ("founder" if closed else "client")


@pytest.mark.parametrize("adopted", [False, True])
def test_etcd_can_still_start_after_adopt_step_is_killed(tmp_path, monkeypatch, adopted):
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "notes")
    made = unit(tmp_path, RESTORED)
    made.root.begin_prepare(Stamp("two", 2, None, "etcd-0"))
    made.root.finish_prepare("two")

    def dies(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(service, "ensure_unit", lambda _: False)
    monkeypatch.setattr(
        EtcdConfigurator, "configure", (lambda *_, **__: False) if adopted else dies
    )
    with contextlib.nullcontext() if adopted else pytest.raises(KeyboardInterrupt):
        fake_unit.executor(made).do(steps.Adopt("two"))
    after = unit(tmp_path, RESTORED)
    driver._load_counters(after)
    assert after.state.me.progress.last_started == (2 if adopted else 1)


@pytest.mark.parametrize(("process_age", "delay"), [(1.0, 15.0), (15.0, 30.0), (100.0, 60)])
def test_slow_hook_leaves_time_for_relation_events(tmp_path, monkeypatch, process_age, delay):
    monkeypatch.setattr(procfs, "own_age", lambda: process_age)
    monkeypatch.setattr(local_state.TIMERS_FILE, "path", tmp_path / "since.json")
    node, scheduled = fake_unit.create(tmp_path), []
    node.schedule_reconcile_exactly = scheduled.append
    node.schedule_reconcile(15.0)
    assert scheduled == [delay]


def test_process_age_includes_start_up():
    code = "import time; time.sleep(0.3); from machine import procfs; print(procfs.own_age())"
    source = pathlib.Path(procfs.__file__).parents[1]
    began = time.monotonic()
    age = float(subprocess.check_output([sys.executable, "-c", code], cwd=source))
    assert 0.3 <= age <= time.monotonic() - began + 0.02
