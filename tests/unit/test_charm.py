"""Tests for the charm's event handling, without etcd."""

from __future__ import annotations

import contextlib
import errno
import json
import pathlib
import types

import charm_context
import ops
import pytest
from charm_context import state
from ops import testing

import errors
from backup import keeper_files
from cluster import plan
from cluster.model.view import Disk, Etcd, Service
from cluster.plan import Plan
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.release import install
from etcd.server import service
from hook import run as hook_run
from hook import unit_status
from hook.certificates import db_clients
from hook.certificates.manager import CertificateStatus, Keyring
from hook.context import local_state
from hook.context.configurator import EtcdConfigurator
from hook.context.settings import SettingsError
from hook.context.unit import Node
from hook.lifecycle import install as lifecycle_install
from hook.lifecycle.machine_owner import ForeignEtcdError
from hook.reconcile.driver import Reconciler
from machine import files, juju_exec, procfs
from relations.peer.databags import LeadershipLostError
from relations.peer.relation import Peers
from relations.peer.schema import PeerError


@pytest.fixture(autouse=True)
def juju(monkeypatch: pytest.MonkeyPatch):
    return charm_context.fake_three_units(monkeypatch)


@pytest.fixture
def context() -> testing.Context:
    """The charm."""
    return charm_context.context()


def run(context: testing.Context, before: testing.State) -> testing.State:
    return context.run(context.on.update_status(), before)


@pytest.mark.parametrize("record", ["{", "[]", '{"number": 1}', json.dumps({"number": "x"})])
def test_corrupt_generation_record_blocks_unit(context: testing.Context, record: str):
    after = run(context, state(bags={"local_app_data": {"generation": record}}))
    assert isinstance(after.unit_status, testing.BlockedStatus)
    assert "generation record" in after.unit_status.message
    assert "\n" not in after.unit_status.message
    assert after.get_relations("cluster")[0].local_app_data == {"generation": record}


def test_own_corrupt_databag_blocks_unit(context: testing.Context):
    relation = testing.PeerRelation("cluster", local_unit_data={"unit": "{"})
    after = run(context, testing.State(relations={relation}))
    assert isinstance(after.unit_status, testing.BlockedStatus)
    assert "etcd/0" in after.unit_status.message
    assert keeper_files.REASON.read() == "relation"


def test_old_port_is_closed_after_restart(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch
):
    ports = iter([2379])  # before the rolling restart
    monkeypatch.setattr(Node, "port", property(lambda _: next(ports, 4001)))
    monkeypatch.setattr(hook_run, "run", lambda charm, node, *_, **__: node.port and None)
    before = state(
        config={"port": 4001}, opened_ports={testing.TCPPort(2379), testing.TCPPort(4001)}
    )
    assert run(context, before).opened_ports == {testing.TCPPort(4001)}


def test_rejected_port_is_closed(context: testing.Context, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(Node, "port", property(lambda _: 2379))
    monkeypatch.setattr(hook_run, "run", lambda *_, **__: None)
    agreed = json.dumps({"options": json.dumps({"port": 2379})})
    before = state(
        bags={"local_app_data": {"state": agreed}},
        config={"port": 2380},
        opened_ports={testing.TCPPort(2379), testing.TCPPort(2380)},
    )
    assert run(context, before).opened_ports == {testing.TCPPort(2379)}


def test_next_leader_converts_the_records_before_its_reconcile(context, monkeypatch):
    """The leader was down during the refresh, so this unit has had its `upgrade-charm`."""
    seen = []
    monkeypatch.setattr(Node, "port", property(lambda _: 2379))
    monkeypatch.setattr(hook_run, "run", lambda _, node, *__: seen.append(node.peers.state()))
    old = {"options": json.dumps({"max-txn-ops": 500})}
    bags = {"local_app_data": {"state": json.dumps(old)}}
    context.run(context.on.config_changed(), state(bags=bags))
    context.run(context.on.leader_elected(), state(bags=bags, leader=True))
    as_follower, as_leader = seen
    assert as_follower == old
    assert "options" not in as_leader
    assert json.loads(as_leader["options-in-force"])["max-txn-ops"] == 500


def test_port_is_opened_after_blocked_hook(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch
):
    """For example, `config-changed` ran while the machine had a foreign etcd."""
    monkeypatch.setattr(Node, "port", property(lambda _: 2379))
    monkeypatch.setattr(hook_run, "run", lambda *_, **__: None)
    assert run(context, state()).opened_ports == {testing.TCPPort(2379)}


@pytest.mark.parametrize("moved", [True, False])
def test_detaching_storage_with_data_stops_etcd(context, monkeypatch, tmp_path, moved):
    """No event follows, so the status must change in this hook."""
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    (tmp_path / ("kept" if moved else "current")).mkdir()
    stopped: list[bool] = []
    monkeypatch.setattr(service, "stop", lambda: stopped.append(True))
    scheduled: list[float] = []
    monkeypatch.setattr(juju_exec, "schedule_hook", lambda seconds, *_: scheduled.append(seconds))
    storage = testing.Storage("data", index=7)
    well = testing.ActiveStatus("Healthy with 3 known peers")
    before = state(storages={storage}, unit_status=well)
    after = context.run(context.on.storage_detaching(storage), before)
    assert stopped == [True] * moved
    assert scheduled == [60] * moved
    assert (after.unit_status == well) is not moved
    assert ("`juju attach-storage etcd/0 data/7`" in after.unit_status.message) is moved


@pytest.mark.parametrize("before", [True, False])
def test_late_mounted_storage_changes_nothing(context, monkeypatch, tmp_path, before):
    """Juju runs `start` before the mount. The empty directory does not mean a lost disk."""
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path)
    monkeypatch.setattr(local_state, "MOUNT_WAIT", 0)
    monkeypatch.setattr(lifecycle_install, "ensure", lambda *_: None)
    monkeypatch.setattr(lifecycle_install, "install_error", lambda: "")
    ran: list[bool] = []
    monkeypatch.setattr(hook_run, "run", lambda *_, **__: ran.append(True))
    scheduled: list[float] = []
    monkeypatch.setattr(juju_exec, "schedule_hook", lambda seconds, *_: scheduled.append(seconds))
    mounted = before
    monkeypatch.setattr(files, "is_mount", lambda _: mounted)
    with_storage = state(storages={testing.Storage("data")})
    context.run(context.on.config_changed(), with_storage)
    mounted = False
    after = context.run(context.on.start(), with_storage)
    assert ran == ([True] if before else [True, True])
    assert ("is not mounted at" in after.unit_status.message) is before
    assert scheduled == [60] * before, "Juju sends no event when the storage is mounted"


@pytest.mark.parametrize(
    ("fault", "again"),
    [
        (errors.ToolError("systemctl show failed"), [60]),
        (errors.UnreadableError("a file cannot be read now"), [60]),
        (PeerError("Juju cannot list the application's units"), [60]),
        (SettingsError("port is no number"), []),  # config-changed will follow
        (ForeignEtcdError("the etcd here is another's"), []),  # the error is permanent
    ],
)
def test_transient_error_schedules_retry(context, monkeypatch, fault, again):
    """The next `update-status` is minutes away, and a restore could time out before then."""

    def fail(*_: object, **__: object) -> None:
        raise fault

    monkeypatch.setattr(hook_run, "run", fail)
    scheduled: list[float] = []
    monkeypatch.setattr(juju_exec, "schedule_hook", lambda seconds, *_: scheduled.append(seconds))
    after = run(context, state())
    assert after.unit_status == testing.BlockedStatus(str(fault))
    assert scheduled == again


STOPPED = Service.STOPPED
RUNS = Service.RUNNING


@pytest.mark.parametrize(
    ("others", "etcd", "fault", "stays"),
    [
        ("active", RUNS, PeerError("the record cannot be read"), True),
        ("active", RUNS, SettingsError("port is no number"), False),
        ("active", RUNS, errors.ToolError("systemctl show failed"), True),
        ("active", STOPPED, errors.ToolError("systemctl show failed"), False),
        ("dying", RUNS, PeerError("the record cannot be read"), False),
        ("active", RUNS, ForeignEtcdError("the etcd here is another's"), False),
    ],
)
def test_error_during_removal_fails_hook(context, monkeypatch, juju, others, etcd, fault, stays):
    """When scaling from two units to one, a member that is left behind costs the quorum.

    The removal continues if the whole application is removed, or if etcd is not running.
    """

    def fail(*_: object, **__: object) -> None:
        raise fault

    juju |= {"etcd/0": "dying", "etcd/1": others, "etcd/2": others}
    monkeypatch.setattr(hook_run, "run", fail)
    monkeypatch.setattr(service, "state", lambda: etcd)
    failed = pytest.raises(testing.errors.UncaughtCharmError, match=str(fault))
    with failed if stays else contextlib.nullcontext():
        context.run(context.on.stop(), state())
    run(context, state())  # update-status never fails


@pytest.mark.parametrize("deleted", [False, True])
def test_remove_hook_survives_deletion_of_the_unit(context, monkeypatch, deleted):
    def refuse(*_: object) -> None:
        raise ops.ModelError('ERROR unit "etcd/0" not found')

    def uninstall(_: object) -> str:
        if deleted:
            monkeypatch.setattr(ops.Unit, "status", property(fset=refuse))
        return "Removed etcd/0"

    monkeypatch.setattr(lifecycle_install, "uninstall", uninstall)
    after = context.run(context.on.remove(), state())
    assert (after.unit_status == testing.MaintenanceStatus("Removed etcd/0")) is not deleted


@pytest.mark.parametrize("linked", [True, False])
@pytest.mark.parametrize("copied", [True, False])
def test_late_mounted_disk_is_not_data_loss(context, monkeypatch, tmp_path, copied, linked):
    """Otherwise the member would be removed, or the cluster treated as lost."""
    root, disk = tmp_path / "machine", tmp_path / ("disk of ours" if linked else "machine")
    disk.mkdir()
    if linked:
        root.symlink_to(disk / "etcd")
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "notes")
    monkeypatch.setattr(local_state, "MOUNT_WAIT", 0)
    monkeypatch.setattr(service, "DATA_ROOT", root)
    monkeypatch.setattr(lifecycle_install, "ensure", lambda *_: None)
    monkeypatch.setattr(lifecycle_install, "install_error", lambda: "")
    ran: list[bool] = []
    monkeypatch.setattr(hook_run, "run", lambda *_, **__: ran.append(True))
    monkeypatch.setattr(procfs, "_MOUNTS", tmp_path / "mountinfo")
    line, machines = (
        "57 28 8:1 / {} rw - ext4 /dev/sdb rw\n",
        "1 1 8:0 / / rw - ext4 /dev/sda rw\n",
    )
    procfs._MOUNTS.write_text(machines + line.format(str(disk).replace(" ", "\\040")))
    context.run(context.on.config_changed(), state())
    procfs._MOUNTS.write_text(machines)
    if copied:  # The operator moved the data to the root disk.
        (root.resolve() / "current").mkdir(parents=True)
    after = context.run(context.on.start(), state())
    assert ran == ([True, True] if copied else [True])
    reported = f"is not mounted at {disk}" in after.unit_status.message
    assert reported is not copied
    command = f"`juju exec --unit etcd/0 -- mount {disk}`"
    assert (command in after.unit_status.message) is not copied, "the disk is not Juju storage"
    if copied:  # A member has no data while it is being replaced, which must not block the hook.
        files.remove(root.resolve() / "current")
        context.run(context.on.config_changed(), state())
        assert len(ran) == 3


@pytest.mark.parametrize("mounted", [True, False])
def test_unmounted_storage_gets_no_data(context, monkeypatch, tmp_path, mounted):
    """LXD reports the storage as attached, but mounts it over the data at the next boot."""
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path)
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path / "machine")
    (tmp_path / "machine" / "current").mkdir(parents=True)
    monkeypatch.setattr(files, "is_mount", lambda _: mounted)
    to: list[pathlib.Path | None] = []
    monkeypatch.setattr(hook_run, "run", lambda _, node, *__, **___: to.append(node.move_to))
    storage = testing.Storage("data")
    context.run(context.on.storage_attached(storage), state(storages={storage}))
    assert [where is not None for where in to] == [mounted]


@pytest.mark.parametrize(
    ("version", "removed"), [("3.6.10", []), ("3.6.11", [12]), ("4.0.15", [12])]
)
def test_unused_secret_revision_is_removed_only_on_newer_juju(version: str, removed: list[int]):
    """Juju before 3.6.11 would remove the current revision too."""
    context = charm_context.context(juju_version=version)
    secret = testing.Secret({"key": "new"}, label="authorities", owner="app")
    before = state(secrets={secret}, leader=True)
    context.run(context.on.secret_remove(secret, revision=12), before)
    assert context.removed_secret_revisions == removed


def test_status_has_no_control_characters(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch
):
    evil = CertificateStatus(ready=False, message="the issuer is \x1b[2J\u202e\r\nHealthy")
    monkeypatch.setattr(Keyring, "ensure", lambda _: evil)
    after = run(context, state())
    assert after.unit_status.message.startswith("the issuer is ")
    assert after.unit_status.message.isprintable()


def test_corrupt_peer_databag_does_not_block(context: testing.Context):
    relation = testing.PeerRelation("cluster", peers_data={1: {"unit": "{"}, 2: {}})
    after = run(context, testing.State(relations={relation}))
    assert isinstance(after.unit_status, testing.WaitingStatus)


def test_refused_option_is_listed_while_another_status_shows(context: testing.Context):
    after = run(context, state(config={"election-timeout": 100}))
    assert after.unit_status == testing.WaitingStatus("no certificates")
    assert "election-timeout=100" in unit_status.FILE.read().advisories[0].message


def test_missing_certificates_set_waiting_status(context: testing.Context):
    after = run(context, state())
    assert after.unit_status == testing.WaitingStatus("no certificates")
    assert keeper_files.REASON.read() == "certificates"


@pytest.mark.parametrize("started", [True, False])
def test_member_started_late_is_published_to_clients(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch, started: bool
):
    def look(reconciler: Reconciler, _: object):
        reconciler._node.state.update_etcd(started=started)
        return Plan((), plan.State.HEALTHY, ""), view

    view = types.SimpleNamespace(etcd=Etcd(), disk=Disk(), generation=None)
    published: list[Node] = []
    monkeypatch.setattr(Keyring, "is_fresh", lambda _: True)
    monkeypatch.setattr(install, "await_packages", lambda: False)
    monkeypatch.setattr(Reconciler, "reconcile", look)
    monkeypatch.setattr(db_clients, "publish", lambda node, *_, **__: published.append(node))
    run(context, state())
    assert len(published) == started


def test_lost_leadership_fails_hook(context: testing.Context, monkeypatch: pytest.MonkeyPatch):
    def lost(_: Peers) -> None:
        raise LeadershipLostError("another unit may have led")

    monkeypatch.setattr(Peers, "check_leadership", lost)
    with pytest.raises(testing.errors.UncaughtCharmError, match="another unit may have led"):
        context.run(context.on.config_changed(), state(leader=True))


def test_full_disk_does_not_fail_hook(context: testing.Context, monkeypatch: pytest.MonkeyPatch):
    def full(_: EtcdConfigurator) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(EtcdConfigurator, "configure", full)
    monkeypatch.setattr(install, "await_install", lambda: None)
    monkeypatch.setattr(DataRoot, "stamp", lambda _: Stamp("one", 1, None, "etcd-0"))
    monkeypatch.setattr(DataRoot, "reclaim_ownership", lambda _: False)
    after = context.run(context.on.config_changed(), state())
    assert after.unit_status == testing.WaitingStatus("no certificates")


def test_keeper_config_has_units_and_port(context: testing.Context):
    with context(context.on.update_status(), state(config={"metrics-port": 9381})) as manager:
        config = manager.charm.build_backups(manager.charm.build_node())._keeper_config("here")
    assert config.identity.units == 3
    assert config.monitoring.metrics_port == 9381
    assert keeper_files.Config.from_json(config.to_json()) == config


@pytest.mark.parametrize(
    ("endpoint", "app", "reconciles"),
    [
        ("etcd-client", "app", False),
        ("etcd-client", f"remote-{'0a' * 16}", True),
        ("db", "app", True),
    ],
)
def test_etcd_client_unit_events_reconcile_only_across_models(
    context, monkeypatch, endpoint, app, reconciles
):
    ran: list[bool] = []
    monkeypatch.setattr(hook_run, "run", lambda *_: ran.append(True))
    relation = testing.Relation(endpoint, remote_app_name=app)
    event = context.on.relation_changed(relation, remote_unit=0)
    context.run(event, testing.State(relations=[relation, testing.PeerRelation("cluster")]))
    assert bool(ran) is reconciles
