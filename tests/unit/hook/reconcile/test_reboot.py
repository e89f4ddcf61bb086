"""What a unit reports about its machine's boot, and how it asks Juju for a reboot."""

from __future__ import annotations

import contextlib
import pathlib
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from ops import hookcmds

import errors
from backup import keeper_status
from cluster.model.unit_record import RebootObstacle
from cluster.model.view import RebootRequest
from etcd.server import service
from hook.context import local_state
from hook.reconcile import reboot
from machine import apt, boot
from support import fake_unit
from support.state_files import redirect

HOLD_LOCK = (
    "import fcntl, sys; file = open(sys.argv[1], 'w'); fcntl.lockf(file, fcntl.LOCK_EX); "
    "print(flush=True); input()"
)


@pytest.fixture
def node(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """A unit in a hook, on an idle machine that a request covers."""
    redirect(monkeypatch, tmp_path, boot._ID, reboot._ASKED, keeper_status.FILE)
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "state")
    monkeypatch.setattr(boot, "REBOOT_REQUIRED", tmp_path / "reboot-required")
    monkeypatch.setattr(boot, "LXD_FOLDERS", (tmp_path / "lxd",))
    monkeypatch.setattr(apt, "_DPKG_JOURNAL", tmp_path / "updates")
    monkeypatch.setattr(apt, "_DPKG_LOCKS", (str(tmp_path / "dpkg"),))
    monkeypatch.setattr(apt, "_UNATTENDED_LOCK", str(tmp_path / "unattended"))
    monkeypatch.setenv("JUJU_VERSION", "3.6.31")
    request = RebootRequest(1, (fake_unit.NAME,), (boot.ensure_id(),), "round")
    peers = fake_unit.Peers(reboots=request, identity=("etcd", "prod", "0123-456789abcdef"))
    unit = fake_unit.create(tmp_path, peers, event=object())
    unit.schedule_reconcile_exactly = lambda _: None
    return unit


@contextlib.contextmanager
def locked(path: pathlib.Path) -> Iterator[None]:
    command = [sys.executable, "-c", HOLD_LOCK, path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout is not None
        other.stdout.readline()
        yield
        other.communicate(b"\n")


@pytest.mark.parametrize(
    ("lock", "obstacle"),
    [("dpkg", RebootObstacle.DPKG), ("unattended", RebootObstacle.UNATTENDED_UPGRADES)],
)
def test_running_update_is_an_obstacle_and_asks_for_no_reboot_yet(node, tmp_path, lock, obstacle):
    boot.REBOOT_REQUIRED.touch()
    with locked(tmp_path / lock):
        during = reboot.observe_boot(node)
    after = reboot.observe_boot(node)  # The lock file stays.
    assert (during.obstacle, during.outdated) == (obstacle, False)
    assert (after.obstacle, after.outdated) == (None, True)


def test_interrupted_dpkg_is_reported_only_during_a_round(node, tmp_path):
    (tmp_path / "updates").mkdir()
    (tmp_path / "updates/0000").touch()
    assert reboot.observe_boot(node).obstacle is RebootObstacle.INTERRUPTED_DPKG
    node.peers.reboots = None
    assert reboot.observe_boot(node).obstacle is None


@pytest.mark.parametrize(
    ("instance", "obstacle"),
    [
        ("containers/juju-abcdef-0-lxd-1", RebootObstacle.CONTAINERS),
        ("virtual-machines/juju-abcdef-0-lxd-2", RebootObstacle.CONTAINERS),
        ("containers/juju-123456-0", None),  # Juju waits only for its own model.
        ("containers/build", None),
    ],
)
def test_containers_of_the_model_rule_out_a_reboot(node, tmp_path, instance, obstacle):
    node.peers.reboots = None
    link = tmp_path / "lxd" / instance
    link.parent.mkdir(parents=True)
    link.symlink_to("/storage-pool/that/is/not/mounted")
    assert reboot.observe_boot(node).obstacle is obstacle


@pytest.mark.parametrize(
    ("version", "reboots"),
    [("3.6.31", True), ("4.0.0", False), ("4.0.11", False), ("4.0.12", True), ("4.1.0", True)],
)
def test_juju_that_cannot_reboot_is_an_obstacle(node, monkeypatch, version, reboots):
    monkeypatch.setenv("JUJU_VERSION", version)
    assert reboot.observe_boot(node).obstacle is (None if reboots else RebootObstacle.OLD_JUJU)


def test_needed_backup_is_reported(node):
    assert not reboot.observe_boot(node).needs_backup
    scheduler = keeper_status.SchedulerStatus(role="holder")
    archive = keeper_status.ArchiveStatus(hole_end=7)
    keeper_status.FILE.write(keeper_status.Status(scheduler=scheduler, archive=archive))
    assert reboot.observe_boot(node).needs_backup


@pytest.mark.parametrize("accepted", [False, True])
def test_attempt_counts_once_and_stops_etcd_only_if_juju_accepts(node, monkeypatch, accepted):
    stops: list[float] = []

    def juju_reboot() -> None:
        if not accepted:
            raise hookcmds.Error(returncode=1, cmd=["juju-reboot"], stderr="connection lost")

    monkeypatch.setattr(hookcmds, "juju_reboot", juju_reboot)
    monkeypatch.setattr(service, "stop_temporarily", lambda seconds, **_: stops.append(seconds))
    with contextlib.nullcontext() if accepted else pytest.raises(errors.ToolError):
        reboot.request_reboot(node)
    assert len(stops) == accepted
    assert reboot.observe_boot(node).obstacle is RebootObstacle.NOT_REBOOTED
    node.peers.reboots = RebootRequest(1, (fake_unit.NAME,), (boot.ensure_id(),), "next")
    assert reboot.observe_boot(node).obstacle is None


def test_action_leaves_the_attempt_to_the_next_hook(node):
    node.event = None
    with pytest.raises(errors.ToolError):
        reboot.request_reboot(node)
    assert reboot.observe_boot(node).obstacle is None
