"""Tests for the action handlers, run through the charm without etcd."""

from __future__ import annotations

import contextlib
import pathlib
import shlex

import charm_context
import pytest
import yaml
from charm_context import state
from ops import testing

import errors
from backup import create
from backup.admin.undelete.planner import PlanFindings
from backup.admin.undelete.procedure import UndeleteOutcome
from backup.restore import firewall
from cluster.model import generation
from cluster.model.generation import Generation, InitialMember, RemoteBackup
from cluster.model.mode import Mode
from cluster.model.unit_record import DiskFacts
from cluster.model.view import Alarm, Disk, Member, Service
from commands import etcd_admin
from commands.backups import undelete
from commands.framework import action_base
from commands.recovery import recover, recover_preview, restore_source
from etcd.admin import compact_defrag
from etcd.admin.compact_defrag import DefragResult
from etcd.datadir.root import DataRoot
from etcd.server import service
from hook.context.unit import Node
from hook.lifecycle.admin_command import AdminConfig
from hook.reconcile import fast_path
from hook.restore import propose, sharing
from minijuju.model import formats
from relations.peer import schema
from support.unit_records import make_unit


@pytest.fixture(autouse=True)
def juju(monkeypatch: pytest.MonkeyPatch):
    return charm_context.fake_three_units(monkeypatch)


@pytest.fixture
def context() -> testing.Context:
    """The charm."""
    return charm_context.context()


def test_results_have_no_control_characters():
    value = action_base.sanitize_results({"a\x1b": {"b": "x\x1b[31m\ny"}, "n": 5})
    assert value == {"a\ufffd": {"b": "x\ufffd[31m\ny"}, "n": 5}


@pytest.mark.parametrize("length", [1, 20, 60, 70, 200])
def test_suggested_command_stays_on_one_line(length: int):
    """Juju wraps long results, and a command that is split across lines cannot be pasted.

    `undelete` would lose its `confirm=true`. In the advice of `recover`, the last word of
    `systemctl disable --now etcd-keeper etcd` would run by itself and start another etcd.
    """
    given = [f"juju run etcd/0 undelete prefix=/{'x' * length} confirm=true", "juju scp a ."]
    results = {
        "run": given[0],
        "copy": {"cmd": given[1]},
        "message": f"{'x' * length}: run `{given[1]}`",
    }
    found = action_base.format_results(results)
    lines = [line.removeprefix("run: ").strip() for line in formats.yaml_text(found).split("\n")]
    assert given[0] in lines
    assert any(f"`{given[1]}`" in line for line in lines)
    assert found["run"].strip() == given[0]
    assert found["copy"] == {"cmd": given[1]}


@pytest.mark.parametrize("results", [{"history": "x" * 131_072}, {"a": {"history": "é" * 65_536}}])
def test_oversized_result_fails_with_its_size(results):
    """`action-set` takes results as arguments, and would fail with `Argument list too long`."""
    with pytest.raises(action_base.ActionError, match="The result history is 128 KiB"):
        action_base.format_results(results)


@pytest.mark.parametrize("action", ["restore", "recover"])
def test_non_leader_suggests_the_leader_command(context: testing.Context, action: str):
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
def test_leader_command_keeps_the_parameters(context: testing.Context, params: dict, typed: str):
    """Without the parameters, the suggested command would restore the `snapshot` resource."""
    given = {**params, "target": ""}
    with pytest.raises(testing.ActionFailed) as caught:
        context.run(context.on.action("restore", params=given), state(leader=False))
    assert caught.value.message.endswith(f"juju run etcd/leader restore {typed} --wait=1h")
    read = [word.partition("=") for word in shlex.split(typed)]
    assert {name: yaml.safe_load(value) for name, _, value in read} == params


@pytest.mark.parametrize("prefix", ["/app/", "/app #2", "/app/ ", "it's: ", "12", "no", "/\t"])
def test_undelete_command_keeps_the_prefix(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch, prefix: str
):
    """`juju run` parses values as YAML, which could shorten the prefix and restore more keys."""
    outcome = UndeleteOutcome(5, 0, 1, [], {}, {}, PlanFindings(existed=1))
    monkeypatch.setattr(undelete.procedure, "undelete", lambda *_, **__: outcome)
    given = {"prefix": prefix, "revision": 5, "confirm": False}
    context.run(context.on.action("undelete", params=given), state())
    assert context.action_results is not None
    pairs = [word.partition("=") for word in shlex.split(context.action_results["run"])[4:-1]]
    read = {name: yaml.safe_load(value) for name, _, value in pairs}
    assert read == {**given, "confirm": True}


def test_restore_without_source_names_the_snapshot_resource(
    context: testing.Context, tmp_path: pathlib.Path
):
    with pytest.raises(testing.ActionFailed) as caught:
        empty = tmp_path / "snapshot.db"
        empty.touch()
        resource = testing.Resource(name="snapshot", path=empty)
        context.run(context.on.action("restore"), state(leader=True, resources={resource}))
    assert "snapshot resource" in caught.value.message


def test_restore_sets_maintenance_status_at_once(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
):
    """A script that waits for `active` after the action must not see the earlier status."""
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    monkeypatch.setattr(fast_path.FILE, "path", tmp_path / "idle.json")
    fast_path.FILE.path.write_text("the state of the last healthy hook")
    detail = RemoteBackup(first_revision=9, revision=5)
    initial_members = (InitialMember("etcd/0", "https://198.18.0.10:2380"),)
    proposal = Generation(2, "two", generation.Source.BACKUP, initial_members, detail)
    monkeypatch.setattr(
        restore_source, "_stored_source", lambda *_: restore_source.RestoreSource(detail, ())
    )
    monkeypatch.setattr(propose, "build_proposal", lambda *_, **__: proposal)
    monkeypatch.setattr(sharing, "start_share", lambda *_: None)
    before = state(leader=True, unit_status=testing.ActiveStatus("Healthy with 1 known peers"))
    params = {"backup-id": "b", "target": "", "skip-backup": False}
    after = context.run(context.on.action("restore", params=params), before)
    assert context.action_results is not None
    assert after.unit_status == testing.MaintenanceStatus(
        "Preparing the restore: 0 of 1 units ready"
    )
    assert not fast_path.FILE.exists()


@pytest.mark.parametrize(
    ("initial_member", "confirm", "expected"),
    [
        ("etcd/1", False, "already in progress"),
        ("etcd/1", True, "already in progress"),
        ("", True, "from etcd/0 did not start"),
    ],
)
def test_recover_fails_if_it_does_not_start(
    context: testing.Context,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: pathlib.Path,
    initial_member: str,
    confirm: bool,
    expected: str,
):
    """Either a recovery from another unit is in progress, or this unit has no address yet."""
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    monkeypatch.setattr(service, "state", lambda: Service.STOPPED)
    found = Disk("one", facts=DiskFacts(2, 90, 40))
    monkeypatch.setattr(DataRoot, "inspect_disk", lambda *_, **__: found)
    initial_members = (InitialMember(initial_member, "https://198.18.0.11:2380"),)
    proposal = Generation(1, "one", generation.Source.SURVIVOR, initial_members)
    bag = {"proposal": schema.encode_generation(proposal)} if initial_member else {}
    before = state(leader=True, bags={"local_app_data": bag})
    params = {"unit": "etcd/0", "confirm": confirm}
    with pytest.raises(testing.ActionFailed, match=expected):
        context.run(context.on.action("recover", params=params), before)


@pytest.mark.parametrize(
    ("token", "expected"),
    [("one", "may be on etcd/1"), ("", "No unit")],
)
def test_recover_names_leaving_unit_with_data(
    context: testing.Context,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: pathlib.Path,
    juju: dict[str, str],
    token: str,
    expected: str,
):
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    juju["etcd/1"] = "dying"
    initial_members = (InitialMember("etcd/1", "https://198.18.0.11:2380"),)
    record = Generation(1, "one", generation.Source.NEW, initial_members, confirmed=True)
    peer = make_unit("etcd/1", token=token or None, facts=DiskFacts(2, 90, 40))
    relation = testing.PeerRelation(
        "cluster",
        peers_data={1: {"unit": schema.encode_unit(peer)}, 2: {}},
        local_app_data={"generation": schema.encode_generation(record)},
    )
    with pytest.raises(testing.ActionFailed, match=expected):
        context.run(context.on.action("recover"), testing.State(relations={relation}, leader=True))


@pytest.mark.parametrize("other", [{"token": "one"}, {"token": "two", "broken": True}])
def test_recover_skips_replaced_or_damaged_data(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path, other: dict
):
    """Neither data from before a restore nor damaged data is chosen, even if it looks newer.

    A restored cluster starts at the first raft term, so the replaced data would otherwise win.
    """
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    monkeypatch.setattr(recover_preview, "damage_warning", lambda *_: "")
    found = Disk("two", facts=DiskFacts(2, 90, 4000))
    monkeypatch.setattr(DataRoot, "inspect_disk", lambda *_, **__: found)
    initial_members = (InitialMember("etcd/0", "https://198.18.0.10:2380"),)
    record = Generation(2, "two", generation.Source.SURVIVOR, initial_members, confirmed=True)
    peer = make_unit("etcd/1", facts=DiskFacts(7, 9000, 40), **other)
    relation = testing.PeerRelation(
        "cluster",
        peers_data={1: {"unit": schema.encode_unit(peer)}, 2: {}},
        local_app_data={"generation": schema.encode_generation(record)},
    )
    asked = context.on.action("recover", params={"unit": "", "confirm": False})
    context.run(asked, testing.State(relations={relation}, leader=True))
    assert context.action_results is not None
    assert "uses the data of etcd/0" in context.action_results["message"]
    assert context.action_results["run"] == "juju run etcd/0 recover confirm=true"
    assert ("etcd-1" in context.action_results["disks"]) == (other["token"] == "two")


@pytest.mark.parametrize("unit", ["etcd/0", "etcd/1"])
def test_recover_preview_says_that_another_chosen_unit_must_run(
    context: testing.Context, monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path, unit: str
):
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    facts = DiskFacts(2, 90, 40)
    monkeypatch.setattr(DataRoot, "inspect_disk", lambda *_, **__: Disk("one", facts=facts))
    record = Generation(1, "one", generation.Source.SURVIVOR, (), confirmed=True)
    relation = testing.PeerRelation(
        "cluster",
        peers_data={
            1: {"unit": schema.encode_unit(make_unit("etcd/1", token="one", facts=facts))}
        },
        local_app_data={"generation": schema.encode_generation(record)},
    )
    asked = context.on.action("recover", params={"unit": unit, "confirm": False})
    context.run(asked, testing.State(relations={relation}, leader=True))
    message = context.action_results["message"]
    assert (f"The machine of {unit} must be running" in message) == (unit == "etcd/1")
    assert f"recover unit={unit} confirm=true" in context.action_results["run"]


def test_recover_does_not_choose_a_dead_units_disk(context, monkeypatch, tmp_path):
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    monkeypatch.setattr(firewall, "_reaches", lambda *_: False)
    monkeypatch.setattr(recover_preview, "check_other_members", lambda *_: ({}, ""))
    own = Disk("one", facts=DiskFacts(2, 90, 40))
    monkeypatch.setattr(DataRoot, "inspect_disk", lambda *_, **__: own)
    dead = make_unit(
        "etcd/1", peer_url="https://127.0.0.2:1", token="one", facts=DiskFacts(2, 95, 45)
    )
    record = Generation(1, "one", generation.Source.SURVIVOR, (), confirmed=True)
    relation = testing.PeerRelation(
        "cluster",
        peers_data={1: {"unit": schema.encode_unit(dead)}},
        local_app_data={"generation": schema.encode_generation(record)},
    )
    before = testing.State(relations={relation}, leader=True)
    context.run(context.on.action("recover"), before)
    assert "unit=etcd/0" in context.action_results["run"]
    assert "5 more revisions" in context.action_results["message"]
    with pytest.raises(testing.ActionFailed, match="newer data"):
        context.run(context.on.action("recover", params={"confirm": True}), before)


@pytest.mark.parametrize(
    ("reach", "damage", "refusal"),
    [(41, "", "restore time=latest"), (0, "torn", "torn"), (40, "", ""), (None, "", "")],
)
def test_recover_stops_before_an_avoidable_loss(
    context, monkeypatch, tmp_path, reach, damage, refusal
):
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    own = Disk("one", facts=DiskFacts(2, 90, 40))
    monkeypatch.setattr(DataRoot, "inspect_disk", lambda *_, **__: own)
    monkeypatch.setattr(recover, "_find_newer_backup", lambda _: reach)
    monkeypatch.setattr(recover_preview, "damage_warning", lambda *_: damage)
    started = []
    monkeypatch.setattr(recover, "_start", lambda _, unit: started.append(unit))
    record = Generation(1, "one", generation.Source.SURVIVOR, (), confirmed=True)
    relation = testing.PeerRelation(
        "cluster", local_app_data={"generation": schema.encode_generation(record)}
    )
    before = testing.State(relations={relation}, leader=True)
    context.run(context.on.action("recover"), before)
    assert ("restore time=latest dry-run=true" in context.action_results["run"]) == (reach == 41)
    # Without unit=, the command checks again. That matters if the backups could not be read.
    assert ("unit=" in context.action_results["run"]) == bool(damage)
    params = {"confirm": True}
    if refusal:
        with pytest.raises(testing.ActionFailed, match=refusal):
            context.run(context.on.action("recover", params=params), before)
        params["unit"] = "etcd/0"
    context.run(context.on.action("recover", params=params), before)
    assert started == ["etcd/0"]


@pytest.mark.parametrize("full", ["etcd/0", "etcd/1"])
def test_recover_asks_for_space_on_a_full_disk(context, monkeypatch, tmp_path, full):
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path)
    facts = DiskFacts(2, 90, 40)
    own = Disk("one", facts=facts, full="no space" if full == "etcd/0" else "")
    monkeypatch.setattr(DataRoot, "inspect_disk", lambda *_, **__: own)
    other = make_unit("etcd/1", token="one", facts=facts, disk_full=full == "etcd/1")
    record = Generation(1, "one", generation.Source.SURVIVOR, (), confirmed=True)
    relation = testing.PeerRelation(
        "cluster",
        peers_data={1: {"unit": schema.encode_unit(other)}},
        local_app_data={"generation": schema.encode_generation(record)},
    )
    before = testing.State(relations={relation}, leader=True)
    with pytest.raises(testing.ActionFailed, match=f"full on {full}\\."):
        context.run(context.on.action("recover", params={"confirm": True}), before)


def test_recover_preview_names_units_that_have_not_reported():
    disks = {"etcd/0": DiskFacts(2, 90, 40), "etcd/1": DiskFacts(2, 95, 45)}
    message = recover_preview.describe_loss("etcd/0", disks, [])
    assert "revision 40" in message and "5 more revisions" in message
    message = recover_preview.describe_loss("etcd/1", disks, ["etcd/2", "etcd/3"])
    assert "etcd/2, etcd/3 did not report, and may still serve clients" in message
    assert "run `juju remove-unit --force UNIT` first" in message, "one may be a survivor"


def test_recover_without_data_advises_copying_the_whole_directory():
    message = recover_preview.describe_missing_data("store", ["store/1"])
    assert "/var/lib/etcd/current," in message and "allow-missing-hash" not in message
    assert "`juju run store/leader restore path=FOLDER dry-run=true --wait=1h`" in message


def test_recover_preview_advises_on_old_members():
    assert recover_preview.describe_other_members("etcd/0", [], []) == ""
    message = recover_preview.describe_other_members(
        "etcd/0", ["etcd/2 at c:2380"], ["etcd/1 at b:2380"]
    )
    assert "etcd/0 cannot reach etcd/1 at b:2380" in message
    assert "`sudo systemctl disable --now etcd-keeper etcd`" in message
    assert "etcd/2 at c:2380 can be reached" in message


class FakeEtcd:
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
def etcd(monkeypatch: pytest.MonkeyPatch) -> FakeEtcd:
    """A fake etcd, which actions get in place of a client."""
    made = FakeEtcd()
    monkeypatch.setattr(Node, "mode", Mode())
    monkeypatch.setattr(Node, "client", lambda _: contextlib.nullcontext(made))
    return made


@pytest.mark.parametrize(("params", "answer"), [({}, "9"), ({"revision": "7"}, "7")])
def test_compact_returns_the_revision(
    context: testing.Context, etcd: FakeEtcd, params: dict, answer: str
):
    context.run(context.on.action("compact", params={"physical": True, **params}), state())
    assert context.action_results == {
        "compacted": answer,
        "output": f"compacted revision {answer}",
    }


@pytest.mark.parametrize(
    ("revision", "expected"), [("10", "latest revision is 9"), ("3", "already compacted")]
)
def test_compact_rejects_invalid_revision(
    context: testing.Context, etcd: FakeEtcd, revision: str, expected: str
):
    params = {"revision": revision, "physical": True}
    with pytest.raises(testing.ActionFailed) as caught:
        context.run(context.on.action("compact", params=params), state())
    assert expected in caught.value.message
    assert "\n" not in caught.value.message


def test_defrag_locks_member_and_returns_a_table(
    context: testing.Context, etcd: FakeEtcd, monkeypatch: pytest.MonkeyPatch, tmp_path
):
    member = Member(10, "etcd-0", (), ())

    def defragment(_, which, alone, say, free, drained, *_rest):
        with alone(member) as had:
            assert had
            with create.member_lock(tmp_path / "lock") as again:
                assert not again
        say("etcd-0: 9 bytes before, 4 after")
        return (DefragResult(member, 9, 4, 0.5),)

    alone = create.member_lock
    monkeypatch.setattr(create, "member_lock", lambda *_: alone(tmp_path / "lock"))
    monkeypatch.setattr(compact_defrag, "defragment", defragment)
    context.run(context.on.action("defrag", params={"member": "", "format": "table"}), state())
    assert context.action_results is not None
    assert context.action_results["reclaimed"] == "5"
    assert "RECLAIMED" in context.action_results["members"]
    assert context.action_results["output"] == "Finished defragmenting etcd member[etcd-0]"


def test_alarm_list_matches_etcd_admin(
    context: testing.Context, etcd: FakeEtcd, monkeypatch: pytest.MonkeyPatch
):
    context.run(context.on.action("alarm-list"), state())
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    monkeypatch.setattr(AdminConfig, "client", lambda _: contextlib.nullcontext(etcd))
    admin = etcd_admin._run_command(etcd_admin.build_parser().parse_args(["alarm", "list"]))
    assert context.action_results == {"alarms": admin.text, "output": "memberID:10 alarm:NOSPACE"}
    assert admin.text == "NOSPACE on a"
