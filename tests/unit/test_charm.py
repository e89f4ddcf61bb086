"""The charm with no etcd behind it: what it says when what it reads cannot be used."""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import json
import pathlib
import shlex
import types

import charm_context
import pytest
import yaml
from ops import testing

import errors
from backup import create, keeper_files
from cluster import plan
from cluster.model import generation
from cluster.model.generation import Detail, Founder, Generation
from cluster.model.view import Alarm, Disk, DiskFacts, Member, Service, Unit
from cluster.plan import Plan
from cluster.status import reasons
from commands import action_base, backup_actions, etcd_admin, operations, recover_preview, restore
from etcd.admin import compact_defrag
from etcd.admin.compact_defrag import Defragmented
from etcd.datadir.root import Root
from etcd.datadir.stamp import Stamp
from etcd.release import install
from etcd.server import service
from hook import run as hook_run
from hook.backups import restore as backups_restore
from hook.certificates import db_clients
from hook.certificates.manager import Keyring, Trust
from hook.context import local_state
from hook.context.settings import SettingsError
from hook.context.unit import Node
from hook.lifecycle import admin_command
from hook.lifecycle import install as lifecycle_install
from hook.lifecycle.admin_command import Place
from hook.lifecycle.machine_owner import ForeignError
from hook.reconcile import driver, fast_path
from machine import files, juju_exec
from minijuju.model import formats
from relations.peer import goal_state, schema
from relations.peer.databags import LeadLostError
from relations.peer.relation import Peers
from relations.peer.schema import PeerError


@pytest.fixture(autouse=True)
def juju(monkeypatch: pytest.MonkeyPatch):
    """Juju's goal state: three units, none of them leaving."""
    goals = {f"etcd/{number}": "active" for number in range(3)}
    monkeypatch.setattr(goal_state, "goal_state", lambda: goals)
    monkeypatch.setattr(goal_state, "told_ahead", lambda *_: {})
    monkeypatch.setattr(juju_exec, "wake", lambda *_: None)
    monkeypatch.setattr(admin_command, "ensure", lambda *_: False)
    monkeypatch.setattr(
        Keyring,
        "ensure",
        lambda _: Trust(ready=False, message="no certificates"),
    )
    return goals


@pytest.fixture
def context() -> testing.Context:
    """The charm."""
    return charm_context.context()


def state(**changes) -> testing.State:
    """A unit with its peers."""
    relation = testing.PeerRelation(
        "cluster", peers_data={1: {}, 2: {}}, **changes.pop("bags", {})
    )
    return testing.State(relations={relation}, **changes)


def run(context: testing.Context, before: testing.State) -> testing.State:
    return context.run(context.on.update_status(), before)


@pytest.mark.parametrize("record", ["{", "[]", '{"number": 1}', json.dumps({"number": "x"})])
def test_given_a_corrupt_record_when_any_event_comes_then_blocked_and_the_record_stays(
    context: testing.Context, record: str
):
    after = run(context, state(bags={"local_app_data": {"generation": record}}))
    assert isinstance(after.unit_status, testing.BlockedStatus)
    assert "generation record" in after.unit_status.message
    assert "\n" not in after.unit_status.message
    assert after.get_relations("cluster")[0].local_app_data == {"generation": record}


def test_given_a_corrupt_databag_of_our_own_when_any_event_comes_then_blocked_naming_the_unit(
    context: testing.Context,
):
    relation = testing.PeerRelation("cluster", local_unit_data={"unit": "{"})
    after = run(context, testing.State(relations={relation}))
    assert isinstance(after.unit_status, testing.BlockedStatus)
    assert "etcd/0" in after.unit_status.message
    assert keeper_files.reason() == "relation"


def test_given_a_port_when_etcd_has_moved_to_it_then_the_old_one_is_closed(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch
):
    ports = iter([2379])  # before its turn
    monkeypatch.setattr(Node, "port", property(lambda _: next(ports, 4001)))
    monkeypatch.setattr(hook_run, "run", lambda charm, node, *_, **__: node.port and None)
    before = state(
        config={"port": 4001}, opened_ports={testing.TCPPort(2379), testing.TCPPort(4001)}
    )
    assert run(context, before).opened_ports == {testing.TCPPort(4001)}


def test_given_a_port_that_is_refused_when_any_event_comes_then_it_is_closed(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(Node, "port", property(lambda _: 2379))
    monkeypatch.setattr(hook_run, "run", lambda *_, **__: None)
    agreed = json.dumps({"options": json.dumps({"port": 2379})})
    before = state(
        bags={"local_app_data": {"state": agreed}},
        config={"port": 2380},  # the peer port
        opened_ports={testing.TCPPort(2379), testing.TCPPort(2380)},
    )
    assert run(context, before).opened_ports == {testing.TCPPort(2379)}


def test_given_a_unit_that_was_blocked_at_its_config_changed_when_it_goes_on_then_its_port_is_open(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch
):
    """As on a machine with a foreign etcd, until somebody sets that aside."""
    monkeypatch.setattr(Node, "port", property(lambda _: 2379))
    monkeypatch.setattr(hook_run, "run", lambda *_, **__: None)
    assert run(context, state()).opened_ports == {testing.TCPPort(2379)}


@pytest.mark.parametrize("moved", [True, False])
def test_given_storage_when_it_is_detached_then_etcd_stops_only_where_the_data_is_on_it(
    context, monkeypatch, tmp_path, moved
):
    """No event follows, and a unit without its etcd is not `active` until Juju's next tick."""
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    (tmp_path / ("kept" if moved else "current")).mkdir()
    stopped: list[bool] = []
    monkeypatch.setattr(service, "stop", lambda: stopped.append(True))
    woken: list[float] = []
    monkeypatch.setattr(juju_exec, "wake", lambda seconds, *_: woken.append(seconds))
    storage = testing.Storage("data", index=7)
    well = testing.ActiveStatus("Healthy with 3 known peers")
    before = state(storages={storage}, unit_status=well)
    after = context.run(context.on.storage_detaching(storage), before)
    assert stopped == [True] * moved
    assert woken == [60] * moved
    assert (after.unit_status == well) is not moved
    assert ("`juju attach-storage etcd/0 data/7`" in after.unit_status.message) is moved


@pytest.mark.parametrize("before", [True, False])
def test_given_storage_that_juju_mounts_late_when_the_machine_has_booted_then_nothing_is_done(
    context, monkeypatch, tmp_path, before
):
    """Juju runs `start` before that: the empty directory in its place is no lost disk."""
    monkeypatch.setattr(local_state, "LOCAL", tmp_path)
    monkeypatch.setattr(local_state, "MOUNT_WAIT", 0)
    monkeypatch.setattr(lifecycle_install, "ensure", lambda *_: None)
    monkeypatch.setattr(lifecycle_install, "problem", lambda: "")
    ran: list[bool] = []
    monkeypatch.setattr(hook_run, "run", lambda *_, **__: ran.append(True))
    woken: list[float] = []
    monkeypatch.setattr(juju_exec, "wake", lambda seconds, *_: woken.append(seconds))
    mounted = before
    monkeypatch.setattr(files, "is_mount", lambda _: mounted)
    with_storage = state(storages={testing.Storage("data")})
    context.run(context.on.config_changed(), with_storage)
    mounted = False
    after = context.run(context.on.start(), with_storage)
    assert ran == ([True] if before else [True, True])
    assert ("is not mounted at" in after.unit_status.message) is before
    assert woken == [60] * before, "no event tells that it is mounted"


@pytest.mark.parametrize(
    ("fault", "again"),
    [
        (errors.ToolError("systemctl show failed"), [60]),
        (errors.UnreadError("a file cannot be read now"), [60]),
        (PeerError("Juju does not say which units there are"), [60]),
        (SettingsError("port is no number"), []),  # an event tells of another value
        (ForeignError("the etcd here is another's"), []),  # that stays as it is
    ],
)
def test_given_what_ends_without_an_event_when_it_ends_a_hook_then_another_one_comes(
    context, monkeypatch, fault, again
):
    """Juju's next tick is minutes away: a restore may be taken back until then."""

    def stumbles(*_: object, **__: object) -> None:
        raise fault

    monkeypatch.setattr(hook_run, "run", stumbles)
    woken: list[float] = []
    monkeypatch.setattr(juju_exec, "wake", lambda seconds, *_: woken.append(seconds))
    after = run(context, state())
    assert after.unit_status == testing.BlockedStatus(str(fault))
    assert woken == again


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
        ("active", RUNS, ForeignError("the etcd here is another's"), False),
    ],
)
def test_given_a_hook_that_ends_early_when_a_unit_is_removed_then_its_member_does_not_stay_behind(
    context, monkeypatch, juju, others, etcd, fault, stays
):
    """On the way from two units to one, a member without its unit takes the quorum along.

    What is in nobody's way goes: the whole application, and a unit that never served.
    """

    def stumbles(*_: object, **__: object) -> None:
        raise fault

    juju |= {"etcd/0": "dying", "etcd/1": others, "etcd/2": others}
    monkeypatch.setattr(hook_run, "run", stumbles)
    monkeypatch.setattr(service, "state", lambda: etcd)
    failed = pytest.raises(testing.errors.UncaughtCharmError, match=str(fault))
    with failed if stays else contextlib.nullcontext():
        context.run(context.on.stop(), state())
    run(context, state())  # a tick holds nothing up


@pytest.mark.parametrize("linked", [True, False])
@pytest.mark.parametrize("copied", [True, False])
def test_given_data_on_an_operators_disk_when_that_is_mounted_late_then_it_is_not_taken_for_lost(
    context, monkeypatch, tmp_path, copied, linked
):
    """Else its member is removed, or the cluster counts as lost where all disks are late."""
    root, disk = tmp_path / "machine", tmp_path / ("disk of ours" if linked else "machine")
    disk.mkdir()
    if linked:
        root.symlink_to(disk / "etcd")
    monkeypatch.setattr(local_state, "LOCAL", tmp_path / "notes")
    monkeypatch.setattr(local_state, "MOUNT_WAIT", 0)
    monkeypatch.setattr(service, "DATA_ROOT", root)
    monkeypatch.setattr(lifecycle_install, "ensure", lambda *_: None)
    monkeypatch.setattr(lifecycle_install, "problem", lambda: "")
    ran: list[bool] = []
    monkeypatch.setattr(hook_run, "run", lambda *_, **__: ran.append(True))
    monkeypatch.setattr(files, "_MOUNTS", tmp_path / "mountinfo")
    line, machines = (
        "57 28 8:1 / {} rw - ext4 /dev/sdb rw\n",
        "1 1 8:0 / / rw - ext4 /dev/sda rw\n",
    )
    files._MOUNTS.write_text(machines + line.format(str(disk).replace(" ", "\\040")))
    context.run(context.on.config_changed(), state())
    files._MOUNTS.write_text(machines)
    if copied:  # the operator has given that disk up
        (root.resolve() / "current").mkdir(parents=True)
    after = context.run(context.on.start(), state())
    assert ran == ([True, True] if copied else [True])
    said = f"is not mounted at {disk}" in after.unit_status.message
    assert said is not copied
    way = f"run `juju exec --unit etcd/0 -- mount {disk}`"
    assert (way in after.unit_status.message) is not copied, "Juju has no storage to show"
    if copied:  # a member that is replaced has no data between two hooks
        (root.resolve() / "current").rmdir()
        context.run(context.on.config_changed(), state())
        assert len(ran) == 3


@pytest.mark.parametrize("mounted", [True, False])
def test_given_storage_that_is_attached_when_nothing_is_mounted_there_then_no_data_goes_there(
    context, monkeypatch, tmp_path, mounted
):
    """LXD tells Juju that it is there, and mounts it at the next boot: over the data."""
    monkeypatch.setattr(local_state, "LOCAL", tmp_path)
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path / "machine")
    (tmp_path / "machine" / "current").mkdir(parents=True)
    monkeypatch.setattr(files, "is_mount", lambda _: mounted)
    to: list[pathlib.Path | None] = []
    monkeypatch.setattr(hook_run, "run", lambda _, node, *__, **___: to.append(node.storage))
    storage = testing.Storage("data")
    context.run(context.on.storage_attached(storage), state(storages={storage}))
    assert [where is not None for where in to] == [mounted]


@pytest.mark.parametrize(
    ("version", "removed"), [("3.6.10", []), ("3.6.11", [12]), ("4.0.15", [12])]
)
def test_given_keys_that_were_replaced_when_no_unit_reads_them_then_juju_forgets_them(
    version: str, removed: list[int]
):
    """Juju keeps them for ever otherwise, and removes the present ones as well before 3.6.11."""
    context = charm_context.context(juju_version=version)
    secret = testing.Secret({"key": "new"}, label="authorities", owner="app")
    before = state(secrets={secret}, leader=True)
    context.run(context.on.secret_remove(secret, revision=12), before)
    assert context.removed_secret_revisions == removed


def test_given_a_providers_text_when_it_reaches_a_status_then_it_steers_no_terminal(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch
):
    evil = Trust(ready=False, message="the issuer is \x1b[2J\u202e\r\nHealthy")
    monkeypatch.setattr(Keyring, "ensure", lambda _: evil)
    after = run(context, state())
    assert after.unit_status.message.startswith("the issuer is ")
    assert after.unit_status.message.isprintable()


def test_given_results_and_refusals_when_an_action_answers_then_they_steer_no_terminal():
    told = action_base.printable({"a\x1b": {"b": "x\x1b[31m\ny"}, "n": 5})
    assert told == {"a\ufffd": {"b": "x\ufffd[31m\ny"}, "n": 5}


@pytest.mark.parametrize("length", [1, 20, 60, 70, 200])
def test_given_a_command_in_results_when_juju_prints_it_then_it_is_pasted_as_one(length: int):
    """Without `confirm=true`, which came on a line of its own, `undelete` changes nothing.

    Of what `recover` says, the last word of `systemctl disable --now etcd-keeper etcd` alone
    would start another etcd.
    """
    given = [f"juju run etcd/0 undelete prefix=/{'x' * length} confirm=true", "juju scp a ."]
    found: list[dict] = []
    event = types.SimpleNamespace(set_results=found.append)
    results = {
        "run": given[0],
        "copy": {"cmd": given[1]},
        "message": f"{'x' * length}: run `{given[1]}`",
    }
    action_base.answers(lambda *_: results)(None, event)
    lines = [
        line.removeprefix("run: ").strip() for line in formats.yaml_text(found[0]).split("\n")
    ]
    assert given[0] in lines
    assert any(f"`{given[1]}`" in line for line in lines)
    assert found[0]["run"].strip() == given[0]
    assert found[0]["copy"] == {"cmd": given[1]}


@pytest.mark.parametrize("results", [{"history": "x" * 131_072}, {"a": {"history": "é" * 65_536}}])
def test_given_more_than_an_argument_holds_when_an_action_answers_then_it_says_so(results):
    """Juju's tool takes results as arguments: `Argument list too long` helps nobody."""
    refused: list[str] = []
    event = types.SimpleNamespace(fail=refused.append, set_results=refused.append)
    action_base.answers(lambda *_: results)(None, event)
    assert [words.partition(",")[0] for words in refused] == ["history has 128 KiB"]


def test_given_a_corrupt_databag_of_a_peer_when_any_event_comes_then_it_is_not_our_problem(
    context: testing.Context,
):
    relation = testing.PeerRelation("cluster", peers_data={1: {"unit": "{"}, 2: {}})
    after = run(context, testing.State(relations={relation}))
    assert isinstance(after.unit_status, testing.WaitingStatus)


def test_given_timings_that_exclude_each_other_when_any_event_comes_then_blocked(
    context: testing.Context,
):
    after = run(context, state(config={"election-timeout": 100}))
    assert isinstance(after.unit_status, testing.BlockedStatus)
    assert "election-timeout=100" in after.unit_status.message
    assert keeper_files.reason() == "configuration"
    assert keeper_files.reason() in reasons.REASONS


def test_given_no_certificates_when_any_event_comes_then_waiting_for_them(
    context: testing.Context,
):
    after = run(context, state())
    assert after.unit_status == testing.WaitingStatus("no certificates")
    assert keeper_files.reason() == "certificates"


@pytest.mark.parametrize("started", [True, False])
def test_given_an_etcd_that_became_ready_after_its_hook_when_time_passes_then_consumers_hear(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch, started: bool
):
    def look(node: Node, **_: object) -> Plan:
        node.me = dataclasses.replace(node.me, started=started)
        return Plan((), plan.State.HEALTHY, "")

    told: list[Node] = []
    monkeypatch.setattr(Keyring, "is_fresh", lambda _: True)
    monkeypatch.setattr(install, "await_packages", lambda: False)
    monkeypatch.setattr(driver, "reconcile", look)
    monkeypatch.setattr(db_clients, "publish", lambda node, *_, **__: told.append(node))
    run(context, state())
    assert len(told) == started


def test_given_a_hook_in_which_another_may_have_led_when_it_ends_then_it_fails(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch
):
    def lost(_: Peers) -> None:
        raise LeadLostError("another unit may have led")

    monkeypatch.setattr(Peers, "check_lead", lost)
    with pytest.raises(testing.errors.UncaughtCharmError, match="another unit may have led"):
        context.run(context.on.config_changed(), state(leader=True))


def test_given_a_full_disk_when_the_configuration_changes_then_the_hook_goes_on(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch
):
    def full(_: Node) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Node, "configure", full)
    monkeypatch.setattr(install, "await_install", lambda: None)
    monkeypatch.setattr(Root, "stamp", lambda _: Stamp("one", 1, None, "etcd-0"))
    after = context.run(context.on.config_changed(), state())
    assert after.unit_status == testing.WaitingStatus("no certificates")


@pytest.mark.parametrize("action", ["restore", "recover"])
def test_given_a_follower_when_asked_for_what_the_leader_does_then_it_names_the_command(
    context: testing.Context, action: str
):
    with pytest.raises(testing.ActionFailed) as caught:
        context.run(context.on.action(action), state(leader=False))
    assert f"juju run etcd/leader {action}" in caught.value.message


@pytest.mark.parametrize(
    ("params", "typed"),
    [
        ({"backup-id": "20261218T190000Z-g1-r5-ab"}, "backup-id=20261218T190000Z-g1-r5-ab"),
        ({"revision": 5, "skip-backup": True}, "revision=5 skip-backup=true"),
        ({"path": "/srv/my backup #2"}, """'path="/srv/my backup #2"'"""),
        ({"backup-id": "5"}, """'backup-id="5"'"""),
    ],
)
def test_given_a_follower_when_asked_to_restore_then_the_command_that_it_names_restores_the_same(
    context: testing.Context, params: dict, typed: str
):
    """Without its source it would restore whatever snapshot is attached."""
    given = {**params, "cluster-name": "", "target": ""}
    with pytest.raises(testing.ActionFailed) as caught:
        context.run(context.on.action("restore", params=given), state(leader=False))
    assert caught.value.message.endswith(f"juju run etcd/leader restore {typed}")
    read = [word.partition("=") for word in shlex.split(typed)]
    assert {name: yaml.safe_load(value) for name, _, value in read} == params


@pytest.mark.parametrize("prefix", ["/app/", "/app #2", "/app/ ", "it's: ", "12", "no", "\t"])
def test_given_deleted_keys_when_shown_then_the_command_that_follows_brings_back_the_same(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch, prefix: str
):
    """`juju run` reads values as YAML: a shorter prefix would bring back more."""
    answer = operations.Answer("", {}, {"revision": "5"})
    monkeypatch.setattr(operations, "undelete", lambda *_, **__: answer)
    monkeypatch.setattr(backup_actions.BackupActions, "_manual", lambda _: None)
    given = {"prefix": prefix, "revision": 5, "confirm": False}
    context.run(context.on.action("undelete", params=given), state())
    assert context.action_results is not None
    words = [word.partition("=") for word in shlex.split(context.action_results["run"])[4:]]
    read = {name: yaml.safe_load(value) for name, _, value in words}
    assert read == {**given, "confirm": True}


def test_given_nothing_to_restore_when_asked_then_it_says_what_to_give(
    context: testing.Context, tmp_path: pathlib.Path
):
    with pytest.raises(testing.ActionFailed) as caught:
        empty = tmp_path / "snapshot.db"
        empty.touch()
        resource = testing.Resource(name="snapshot", path=empty)
        context.run(context.on.action("restore"), state(leader=True, resources={resource}))
    assert "snapshot resource" in caught.value.message


def test_given_a_restore_when_it_answers_then_the_status_is_not_active_any_more(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
):
    """A script that waits for active after it must not go on too early, whatever comes next."""
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    monkeypatch.setattr(fast_path, "FILE", tmp_path / "idle.json")
    fast_path.FILE.write_text("what was seen while all was well")
    detail = Detail(high=9, revision=5)
    founders = (Founder("etcd/0", "https://198.18.0.10:2380"),)
    proposal = Generation(2, "two", generation.Source.BACKUP, founders, detail)
    monkeypatch.setattr(restore, "_stored_source", lambda *_: restore.Source(detail, ()))
    monkeypatch.setattr(backups_restore, "propose", lambda *_, **__: proposal)
    monkeypatch.setattr(backups_restore, "serve", lambda *_: None)
    before = state(leader=True, unit_status=testing.ActiveStatus("Healthy with 1 known peers"))
    params = {"backup-id": "b", "target": "", "skip-backup": False}
    after = context.run(context.on.action("restore", params=params), before)
    assert context.action_results is not None
    assert after.unit_status == testing.MaintenanceStatus(
        "preparing the restore: 0 of 1 units ready"
    )
    assert not fast_path.FILE.exists()


@pytest.mark.parametrize(
    ("founder", "confirm", "words"),
    [
        ("etcd/1", False, "is under way already, on etcd/1"),
        ("etcd/1", True, "is under way already, on etcd/1"),
        ("", True, "the recovery from etcd/0 did not begin"),
    ],
)
def test_given_a_recovery_that_does_not_begin_when_asked_for_then_it_says_so(
    context: testing.Context,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: pathlib.Path,
    founder: str,
    confirm: bool,
    words: str,
):
    """Another disk is awaited, or this unit has told no address yet."""
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    monkeypatch.setattr(service, "state", lambda: Service.STOPPED)
    found = Disk("one", facts=DiskFacts(2, 90, 40))
    monkeypatch.setattr(Root, "disk", lambda *_, **__: found)
    founders = (Founder(founder, "https://198.18.0.11:2380"),)
    proposal = Generation(1, "one", generation.Source.SURVIVOR, founders)
    bag = {"proposal": schema.record_text(proposal)} if founder else {}
    before = state(leader=True, bags={"local_app_data": bag})
    params = {"unit": "etcd/0", "confirm": confirm}
    with pytest.raises(testing.ActionFailed, match=words):
        context.run(context.on.action("recover", params=params), before)


@pytest.mark.parametrize(
    ("token", "words"),
    [("one", "only etcd/1 may have data of the cluster"), ("", "no unit has told of data")],
)
def test_given_data_on_a_unit_that_leaves_when_a_recovery_is_asked_for_then_it_is_named(
    context: testing.Context,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: pathlib.Path,
    juju: dict[str, str],
    token: str,
    words: str,
):
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    juju["etcd/1"] = "dying"
    founders = (Founder("etcd/1", "https://198.18.0.11:2380"),)
    record = Generation(1, "one", generation.Source.NEW, founders, confirmed=True)
    told = Unit("etcd/1", token=token or None, facts=DiskFacts(2, 90, 40))
    relation = testing.PeerRelation(
        "cluster",
        peers_data={1: {"unit": schema.unit_text(told)}, 2: {}},
        local_app_data={"generation": schema.record_text(record)},
    )
    with pytest.raises(testing.ActionFailed, match=words):
        context.run(context.on.action("recover"), testing.State(relations={relation}, leader=True))


@pytest.mark.parametrize("other", [{"token": "one"}, {"token": "two", "broken": True}])
def test_given_data_from_before_a_restore_when_a_recovery_is_asked_for_then_it_is_not_chosen(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path, other: dict
):
    """A restored cluster begins at the first term: what it replaced would always hold more.

    Nor is data that etcd cannot use, however much it holds.
    """
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    found = Disk("two", facts=DiskFacts(2, 90, 4000))
    monkeypatch.setattr(Root, "disk", lambda *_, **__: found)
    founders = (Founder("etcd/0", "https://198.18.0.10:2380"),)
    record = Generation(2, "two", generation.Source.SURVIVOR, founders, confirmed=True)
    told = Unit("etcd/1", facts=DiskFacts(7, 9000, 40), **other)
    relation = testing.PeerRelation(
        "cluster",
        peers_data={1: {"unit": schema.unit_text(told)}, 2: {}},
        local_app_data={"generation": schema.record_text(record)},
    )
    asked = context.on.action("recover", params={"unit": "", "confirm": False})
    context.run(asked, testing.State(relations={relation}, leader=True))
    assert context.action_results is not None
    assert context.action_results["run"] == "juju run etcd/0 recover unit=etcd/0 confirm=true"
    assert ("etcd-1" in context.action_results["disks"]) == (other["token"] == "two")


def test_given_units_that_did_not_tell_when_a_recovery_is_weighed_then_they_are_named():
    disks = {"etcd/0": DiskFacts(2, 90, 40), "etcd/1": DiskFacts(2, 95, 45)}
    assert recover_preview.loss("etcd/0", disks, []) == (
        "etcd/0 holds up to revision 40, 5 behind the newest disk here; what only the missing "
        "members acknowledged would be lost"
    )
    told = recover_preview.loss("etcd/1", disks, ["etcd/2", "etcd/3"])
    assert "etcd/2, etcd/3 did not report, and may still serve clients" in told
    assert "run `juju remove-unit --force etcd/2 etcd/3` first" in told


def test_given_members_left_behind_when_a_recovery_is_weighed_then_what_to_do_about_each():
    assert recover_preview.left_behind("etcd/0", [], []) == ""
    told = recover_preview.left_behind("etcd/0", ["etcd/2 at c:2380"], ["etcd/1 at b:2380"])
    assert "etcd/0 cannot reach etcd/1 at b:2380: make sure that these machines are off" in told
    assert "`systemctl disable --now etcd-keeper etcd`" in told
    assert "etcd/2 at c:2380 can be reached: etcd stops there before clients are let in" in told


class Online:
    """An etcd at revision 9, compacted up to 5, with one armed alarm."""

    def revision(self) -> int:
        return 9

    def compact(self, revision: int, physical: bool) -> None:
        assert physical
        if revision <= 5:
            raise errors.CompactedError("compacted", "compacted")

    def alarms(self) -> tuple[Alarm, ...]:
        return (Alarm(10, "NOSPACE"),)

    def disarm(self) -> int:
        return 1


@pytest.fixture
def online(monkeypatch: pytest.MonkeyPatch) -> Online:
    """What actions find when they ask etcd."""
    made = Online()
    monkeypatch.setattr(Node, "client", lambda _: contextlib.nullcontext(made))
    return made


@pytest.mark.parametrize(("params", "answer"), [({"revision": 0}, "9"), ({"revision": 7}, "7")])
def test_given_a_cluster_when_compacted_then_it_answers_with_the_revision(
    context: testing.Context, online: Online, params: dict, answer: str
):
    context.run(context.on.action("compact", params={"physical": True, **params}), state())
    assert context.action_results == {"compacted": answer}


@pytest.mark.parametrize(("revision", "words"), [(10, "newest revision is 9"), (3, "before")])
def test_given_a_revision_that_cannot_be_compacted_when_asked_then_one_sentence(
    context: testing.Context, online: Online, revision: int, words: str
):
    params = {"revision": revision, "physical": True}
    with pytest.raises(testing.ActionFailed) as caught:
        context.run(context.on.action("compact", params=params), state())
    assert words in caught.value.message
    assert "\n" not in caught.value.message


def test_given_a_defragmentation_when_asked_then_the_own_member_is_locked_and_a_table_comes(
    context: testing.Context, online: Online, monkeypatch: pytest.MonkeyPatch, tmp_path
):
    member = Member(10, "etcd-0", (), ())

    def defragment(_, which, alone, say, free):
        with alone(member) as had:
            assert had
            with create.member_alone(tmp_path / "lock") as again:
                assert not again
        say("etcd-0: 9 bytes before, 4 after")
        return (Defragmented(member, 9, 4, 0.5),)

    alone = create.member_alone
    monkeypatch.setattr(create, "member_alone", lambda *_: alone(tmp_path / "lock"))
    monkeypatch.setattr(compact_defrag, "defragment", defragment)
    context.run(context.on.action("defrag", params={"member": "", "format": "table"}), state())
    assert context.action_results is not None
    assert context.action_results["reclaimed"] == "5"
    assert "RECLAIMED" in context.action_results["members"]


def test_given_the_keeper_when_told_then_it_knows_the_units_and_where_to_serve_metrics(
    context: testing.Context,
):
    with context(context.on.update_status(), state(config={"metrics-port": 9381})) as manager:
        told = manager.charm.backups(manager.charm.node())._config()
    assert told.units == 3
    assert told.metrics_port == 9381
    assert keeper_files.Config.from_json(told.to_json()) == told


def test_given_actions_and_their_twins_when_asked_of_alarms_then_the_words_are_the_same(
    context: testing.Context, online: Online, monkeypatch: pytest.MonkeyPatch
):
    context.run(context.on.action("alarm-list"), state())
    monkeypatch.setattr(Place, "read", lambda: Place(()))
    monkeypatch.setattr(Place, "client", lambda _: contextlib.nullcontext(online))
    twin = etcd_admin._answer(etcd_admin.parser().parse_args(["alarm", "list"]))
    assert context.action_results == {"alarms": twin.words}
    assert twin.words == "NOSPACE on a"
