"""Tests for the installation of packages, and the status that reports it."""

from __future__ import annotations

import json
import pathlib
import types

import charm_context
import ops
import pytest
from ops import testing

import charm
import errors
from backup import keeper_files
from etcd.release import install, staging
from etcd.server import service
from hook import run
from hook.lifecycle import install as lifecycle_install
from hook.lifecycle import removal
from hook.reconcile import fast_path
from hook.unit_status import UnitStatus
from keeper import systemd_unit
from machine import apt, juju_exec, procfs, systemd
from relations.peer.relation import Peers
from support import state_files
from support.any_record import replace

BUNDLED = "etcd-3.6.16-0123456789ab.tar.gz"
RELEASED = {"authorities-mark": "some"}
"""The application state of a cluster that was deployed by a charm without bundled releases."""


class Machine:
    """Fakes `etcd.release.install`: an installation is running, complete or failed."""

    def __init__(self) -> None:
        self.busy = False
        self.problem = ""
        self.lately = False
        self.installed = 0
        self.tarballs: list[str | None] = []

    def begin_install(self, tarball: pathlib.Path | None, *_: object) -> None:
        self.tarballs.append(tarball and tarball.name)
        self.busy = True

    def put_off(self, why: str) -> None:
        self.problem = why

    def install(self, tarball: pathlib.Path | None) -> bool:
        self.tarballs.append(tarball and tarball.name)
        self.installed += 1
        self.problem = ""
        return True


@pytest.fixture
def machine(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    made = Machine()
    (tmp_path / BUNDLED).touch()
    monkeypatch.setattr(staging, "BUNDLED", tmp_path)
    monkeypatch.setattr(lifecycle_install._SOURCE_FILE, "path", tmp_path / "source")
    monkeypatch.setattr(install, "begin_install", made.begin_install)
    monkeypatch.setattr(install, "record_failure", made.put_off)
    monkeypatch.setattr(install, "await_install", lambda: None)
    monkeypatch.setattr(install, "is_installing", lambda: made.busy)
    monkeypatch.setattr(systemd_unit, "install", lambda _: None)
    monkeypatch.setattr(removal, "ensure_services", lambda *_: None)
    monkeypatch.setattr(fast_path.FILE, "path", tmp_path / "idle.json")
    monkeypatch.setattr(install, "install_problem", lambda: made.problem)
    monkeypatch.setattr(install, "install", made.install)
    monkeypatch.setattr(install, "failed_recently", lambda: made.lately)
    monkeypatch.setattr(juju_exec, "ensure_trigger_units", lambda *_: True)
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    return made


@pytest.fixture
def before(tmp_path: pathlib.Path) -> testing.State:
    """No release attached."""
    (tmp_path / "none").touch()
    return testing.State(resources={testing.Resource(name="etcd", path=tmp_path / "none")})


@pytest.fixture
def context() -> testing.Context:
    return charm_context.context()


def test_install_runs_in_background(
    context: testing.Context, machine: Machine, before: testing.State
):
    after = context.run(context.on.install(), before)
    assert machine.busy
    assert not machine.installed
    assert after.unit_status == testing.MaintenanceStatus("Installing etcd")


def test_missing_ca_secret_does_not_stop_install(
    context: testing.Context, machine: Machine, before: testing.State, monkeypatch
):
    """No later hook would install them."""
    monkeypatch.setattr(charm.EtcdCharm, "_reconcile", lambda *_: None)
    app_data = {"state": json.dumps({"authorities-mark": "some"})}
    cluster = testing.PeerRelation("cluster", local_app_data=app_data)
    context.run(context.on.install(), replace(before, leader=True, relations={cluster}))
    assert machine.busy


def test_start_sets_workload_version(
    context: testing.Context, machine: Machine, before: testing.State
):
    after = context.run(context.on.start(), before)
    assert not machine.installed
    assert after.workload_version == "3.5.16"


def test_start_installs_missing_services(
    context: testing.Context, machine: Machine, before: testing.State, monkeypatch
):
    """systemd restarts when its package is upgraded, which is common on a new machine."""
    answers = False
    there: list[object] = []

    def ensure(*of: object) -> bool:
        if not answers:
            raise errors.ToolError("systemctl daemon-reload failed")
        there.append(of)
        return True

    monkeypatch.setattr(juju_exec, "ensure_trigger_units", ensure)
    monkeypatch.setattr(removal, "ensure_services", ensure)
    context.run(context.on.install(), before)
    assert not there
    answers = True
    context.run(context.on.start(), before)
    assert len(there) == 2


def test_interrupted_install_is_repeated(
    context: testing.Context, machine: Machine, before: testing.State
):
    machine.problem = "the installation of etcd was interrupted. The charm will retry"
    after = context.run(context.on.start(), before)
    assert machine.installed == 1
    assert after.workload_version == "3.5.16"


def test_running_install_is_not_duplicated(
    context: testing.Context, machine: Machine, before: testing.State, monkeypatch
):
    """Package upgrades on a new machine can take longer than a hook waits."""

    def missing() -> tuple[int, int, int]:
        raise errors.ToolError("etcd is not installed")

    monkeypatch.setattr(service, "version", missing)
    machine.busy = True
    machine.problem = "the installation of etcd was interrupted. The charm will retry"
    after = context.run(context.on.start(), before)
    assert not machine.installed
    assert not isinstance(after.unit_status, testing.BlockedStatus)


def test_failed_install_blocks_unit(
    context: testing.Context, machine: Machine, before: testing.State
):
    machine.problem = "apt cannot install etcd-server"
    after = context.run(context.on.config_changed(), before)
    assert not machine.installed
    assert after.unit_status == testing.BlockedStatus("apt cannot install etcd-server")


def test_recent_failure_is_not_retried_at_once(
    context: testing.Context, machine: Machine, before: testing.State
):
    """Without a package archive each attempt takes minutes, but a reconcile runs every minute."""
    machine.problem = "apt cannot install rclone"
    machine.lately = True
    for event in (context.on.update_status(), context.on.start()):
        after = context.run(event, before)
        assert not machine.installed
        assert after.unit_status == testing.BlockedStatus(machine.problem)
    machine.lately = False
    context.run(context.on.update_status(), before)
    assert machine.installed == 1


@pytest.mark.parametrize("there", [True, False])
def test_cluster_problem_outranks_packages(
    context: testing.Context, machine: Machine, before: testing.State, monkeypatch, there: bool
):
    machine.problem = "apt cannot install rclone"
    lost = UnitStatus("quorum-lost", "blocked", "no quorum of members answers")
    monkeypatch.setattr(service, "installed", lambda: there)
    monkeypatch.setattr(Peers, "related", True)
    monkeypatch.setattr(
        charm.EtcdCharm, "_reconcile", lambda self, _: setattr(self, "_status", lost)
    )
    after = context.run(context.on.config_changed(), before)
    assert after.unit_status == testing.BlockedStatus(lost.message if there else machine.problem)


def test_rejected_release_stays_in_status(
    context: testing.Context, machine: Machine, before: testing.State, monkeypatch
):
    refused = "the etcd resource is not a release"
    monkeypatch.setattr(install, "install", lambda _: setattr(machine, "problem", refused))
    monkeypatch.setattr(Peers, "related", True)
    monkeypatch.setattr(
        charm.EtcdCharm, "_reconcile", lambda *_: fast_path.FILE.path.write_text("{}")
    )
    after = context.run(context.on.upgrade_charm(), before)
    assert after.unit_status == testing.BlockedStatus(refused)
    assert not fast_path.FILE.exists()


def test_refresh_updates_services_on_failure(
    context: testing.Context, machine: Machine, before: testing.State, monkeypatch
):
    renewed: list[object] = []
    monkeypatch.setattr(install, "install", lambda _: setattr(machine, "problem", "no release"))
    monkeypatch.setattr(removal, "ensure_services", lambda *of: renewed.append(of))
    context.run(context.on.upgrade_charm(), before)
    assert len(renewed) == 1


def test_refresh_installs_new_release(
    context: testing.Context, machine: Machine, before: testing.State
):
    context.run(context.on.upgrade_charm(), before)
    assert machine.installed == 1


@pytest.mark.parametrize("event", ["install", "upgrade_charm"])
def test_unavailable_resource_is_not_replaced(
    context: testing.Context, machine: Machine, monkeypatch: pytest.MonkeyPatch, event: str
):
    def fetch(*_: object) -> pathlib.Path:
        raise ops.ModelError("ERROR could not download resource: failed after retrying: timeout\n")

    monkeypatch.setattr(ops.Resources, "fetch", fetch)
    after = context.run(getattr(context.on, event)(), testing.State())
    assert not machine.busy and not machine.installed
    why = "the etcd resource cannot be downloaded from Juju (failed after retrying: timeout)"
    assert after.unit_status == testing.BlockedStatus(f"{why}. The charm will retry")


def test_no_resource_installs_bundled_release(
    context: testing.Context, machine: Machine, monkeypatch: pytest.MonkeyPatch
):
    def fetch(*_: object) -> pathlib.Path:
        raise ops.ModelError('ERROR could not download resource: resource "etcd" not found\n')

    monkeypatch.setattr(ops.Resources, "fetch", fetch)
    context.run(context.on.upgrade_charm(), testing.State())
    assert machine.tarballs == [BUNDLED]


def deployed(before: testing.State, state: dict[str, str], source: str = "auto") -> testing.State:
    cluster = testing.PeerRelation("cluster", local_app_data={"state": json.dumps(state)})
    return replace(before, relations={cluster}, config={"etcd-source": source})


@pytest.mark.parametrize("event", ["install", "upgrade_charm"])
@pytest.mark.parametrize(
    ("state", "source", "tarball"),
    [
        ({}, "auto", BUNDLED),
        ({}, " Package", None),
        (RELEASED, "auto", None),
        (RELEASED, "bundled", BUNDLED),
        ({**RELEASED, "etcd-source": "bundled"}, "", BUNDLED),
        ({**RELEASED, "etcd-source": "bundled"}, "package", None),
    ],
)
def test_source_follows_option_and_cluster(
    context, machine, before, monkeypatch, event, state, source, tarball
):
    monkeypatch.setattr(charm.EtcdCharm, "_reconcile", lambda *_: None)
    context.run(getattr(context.on, event)(), deployed(before, state, source))
    assert machine.tarballs == [tarball]


def test_resource_outranks_source(context, machine, before, tmp_path):
    (tmp_path / "none").write_bytes(b"a release")
    context.run(context.on.install(), replace(before, config={"etcd-source": "bundled"}))
    assert machine.tarballs == ["none"]


def test_new_deployment_keeps_bundled_source(context, machine, before, monkeypatch):
    monkeypatch.setattr(charm.EtcdCharm, "_reconcile", lambda *_: None)
    after = context.run(context.on.install(), replace(deployed(before, {}), leader=True))
    assert "authorities-mark" in next(iter(after.relations)).local_app_data["state"]
    context.run(context.on.upgrade_charm(), after)
    assert machine.tarballs == [BUNDLED, BUNDLED]


def test_changed_source_is_installed_once(context, machine, before, monkeypatch):
    """A new unit may not see the peer relation in `install`, nor a leaving one in `stop`."""
    monkeypatch.setattr(charm.EtcdCharm, "_reconcile", lambda *_: None)
    context.run(context.on.install(), before)
    for state in (*[deployed(before, RELEASED)] * 2, deployed(before, RELEASED, "typo"), before):
        context.run(context.on.config_changed(), state)
    assert machine.tarballs == [BUNDLED, None]


def test_shared_machine_installs_in_hook(
    context: testing.Context, machine: Machine, before: testing.State, monkeypatch
):
    monkeypatch.setattr(lifecycle_install, "_is_only_unit", lambda _: False)
    context.run(context.on.install(), before)
    assert machine.installed == 1 and not machine.busy


@pytest.mark.parametrize(("others", "alone"), [((), True), (("unit-nrpe-0",), False)])
def test_only_unit_is_detected(tmp_path: pathlib.Path, others: tuple[str, ...], alone: bool):
    for name in ("unit-etcd-0", *others, "machine-0"):
        (tmp_path / name / "charm").mkdir(parents=True)
    unit = types.SimpleNamespace(charm_dir=tmp_path / "unit-etcd-0" / "charm")
    assert lifecycle_install._is_only_unit(unit) is alone


def test_workload_version_follows_upgrade_and_rollback(context, machine, tmp_path, monkeypatch):
    """The release is switched in the middle of a reconcile, not in an installation hook."""
    state_files.redirect(monkeypatch, tmp_path, lifecycle_install._REPORTED_RELEASE)
    monkeypatch.setattr(charm.EtcdCharm, "_reconcile", lambda self, _: self.reconcile(None))
    monkeypatch.setattr(run, "run", lambda *_, **__: None)
    state = testing.State(relations={testing.PeerRelation("cluster")})
    for version in ((3, 5, 16), (3, 6, 4), (3, 5, 16)):
        dotted = ".".join(map(str, version))
        monkeypatch.setattr(service, "version", lambda version=version: version)
        monkeypatch.setattr(staging, "active", lambda dotted=dotted: f"{dotted}-0123456789ab")
        state = context.run(context.on.config_changed(), state)
        assert state.workload_version == dotted


@pytest.mark.parametrize(
    ("replaced", "dpkg_runs", "restarts"),
    [
        ("/usr/lib/x86_64-linux-gnu/libssl.so.3", False, True),
        ("/usr/bin/python3.12", False, True),
        ("/usr/bin/python3.12", True, False),
        ("/var/lib/juju/agents/unit-etcd-0/charm/venv/lib/_rust.so", False, False),
    ],
)
def test_keeper_restarts_after_library_update(
    context, machine, tmp_path, monkeypatch, replaced, dpkg_runs, restarts
):
    restarted: list[str] = []
    monkeypatch.setattr(keeper_files.INPUTS, "path", tmp_path)
    monkeypatch.setattr(fast_path, "status_if_unchanged", lambda: "Healthy")
    monkeypatch.setattr(systemd, "service_pids", lambda _: [1234])
    monkeypatch.setattr(systemd, "restart_service", restarted.append)
    monkeypatch.setattr(procfs, "replaced_code", lambda _: {pathlib.Path(replaced)})
    monkeypatch.setattr(apt, "dpkg_in_progress", lambda: dpkg_runs)
    context.run(context.on.update_status(), testing.State())
    assert restarted == [systemd_unit.UNIT] * restarts


@pytest.mark.parametrize("removed", [False, True])
def test_removed_tool_is_installed_again(context, machine, before, monkeypatch, removed):
    monkeypatch.setattr(install, "lacks_tools", lambda: removed)
    context.run(context.on.update_status(), before)
    assert machine.installed == removed
