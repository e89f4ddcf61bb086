"""The restore command: its sources, its checks, its results, and etcd-admin's side of it."""

from __future__ import annotations

import contextlib
import gzip
import io
import json
import re
import sys
import types

import pytest

import errors
from backup.admin.restore_target import RestoreTarget
from backup.catalog.listing import Listing
from backup.continuity.left_out import Newer
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints
from backup.restore import client_keys, fetch, firewall, peer_transfer
from cluster.access.model import AccessRecord
from cluster.model import generation
from cluster.model.generation import (
    Generation,
    RemoteBackup,
    Rollback,
)
from cluster.model.unit_record import Unit
from commands import actions, etcd_admin
from commands.backups import diff_backup
from commands.framework.action_base import ActionError, ActionHost
from commands.members import alarm_disarm
from commands.recovery import restore, restore_source, restore_wait
from etcd.offline import salvage, snapshot
from etcd.server import service
from etcd.storage.wal_tail import LogProblem, Tail
from hook.backups.sources import ChosenSource
from hook.context.settings import Settings
from hook.lifecycle import admin_command, install
from hook.lifecycle.admin_command import AdminConfig, RestoreProgress
from hook.reconcile import fast_path
from hook.restore import prepare, sharing, space_checks
from hook.restore.space_checks import QuotaError
from machine import juju_exec, waiting
from support import fake_unit
from support.any_record import replace
from support.snapshot_archives import SNAPSHOT, tar
from support.unit_records import change_unit, make_unit
from unit.backup.pitr.sample_archive import base

MIB = 1 << 20
BACKUP_ID = "20261227T120000Z-g1-r7-abcdef"
CURRENT = Generation(1, "one", generation.Source.NEW, (), confirmed=True)
DEFAULTS = {"target": "", "skip-backup": False, "allow-missing-hash": False}
STORED = [{"backup-id": "latest"}, {"time": "10m"}, {"time": "latest"}, {"revision": 7}]


class Peers(fake_unit.Peers):
    tracking_leadership = contextlib.nullcontext


@pytest.fixture
def charm(tmp_path, monkeypatch):
    """The leader of a one-unit cluster, with a backup and an attached snapshot."""
    me = make_unit("etcd/0", peer_url="https://198.18.0.1:2380", token="one")
    online = types.SimpleNamespace(revision=lambda: 9, auth_enabled=lambda: False)
    online.count = lambda prefix="": 0
    settings = Settings(quota_bytes=64 * MIB)
    node = fake_unit.create(
        tmp_path, Peers(record=CURRENT, published=me), online=online, settings=settings
    )
    made = types.SimpleNamespace(build_node=lambda: node, peers=node.peers, model=None)
    made.unit = types.SimpleNamespace()
    made.detail = RemoteBackup(id=BACKUP_ID, revision=7, size=MIB)
    made.target = RestoreTarget(RebuildPlan(7, base(7)), RecoveryPoints(Listing(())), 2)
    made.is_empty = False
    made.build_backups = lambda _: types.SimpleNamespace(
        select=lambda *_, **__: ChosenSource(made.detail, made.target, (), made.is_empty),
        highest_revision=lambda: 9,
        refusal="",
        ownership_note=lambda _: "",
    )
    for module in (restore, restore_source):
        monkeypatch.setattr(module, "RestoreSources", lambda backups: backups)
    made.file = tmp_path / "given.db"
    made.file.write_bytes(SNAPSHOT)
    monkeypatch.setattr(install, "fetch_resource", lambda *_: made.file)
    monkeypatch.setattr(fast_path.FILE, "path", tmp_path / "idle.json")
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    monkeypatch.setattr(snapshot, "_status", lambda _: {})
    return made


def run(charm, params) -> dict[str, str]:
    return restore.run(charm, {**DEFAULTS, **params})


@pytest.mark.parametrize("params", STORED)
def test_result_names_the_backup_and_its_time(charm, params):
    results = run(charm, params)
    assert (results["backup-id"], results["backup-time"]) == (BACKUP_ID, "2026-12-27T12:00:00Z")


@pytest.mark.parametrize("params", [{}, {"cluster-name": "old"}])
def test_restore_without_source_uses_the_snapshot_resource(charm, params):
    run(charm, params)
    assert charm.peers.proposal().detail.path == str(charm.file)


def test_plain_backup_reports_the_revisions_that_it_leaves_out(charm):
    assert run(charm, {"backup-id": BACKUP_ID})["left-out"] == "2"


@pytest.mark.parametrize("dry_run", [True, False])
def test_restore_stops_if_there_is_newer_data(charm, dry_run):
    charm.target = replace(charm.target, newer=(Newer(9), Newer(12, "local-x", "etcd/2")))
    with pytest.raises(ActionError) as refused:
        run(charm, {"backup-id": "latest", "skip-backup": True, "dry-run": dry_run})
    commands = re.findall(r"`juju run \S+ restore (.*?) --wait=1h`", str(refused.value))
    assert [set(each.split()) for each in commands] == [
        {source, "skip-backup=true", "dry-run=true"}
        for source in ("backup-id=local-x", "time=latest", f"backup-id={base(7).id}")
    ]
    assert charm.peers.proposal() is None


@pytest.mark.parametrize("params", [*STORED, {}])
@pytest.mark.parametrize("cluster", ["has keys", "does not respond", "has no keys", "has no data"])
def test_restore_stops_if_it_would_empty_the_cluster(charm, monkeypatch, params, cluster):
    node = charm.build_node()
    charm.is_empty = True
    monkeypatch.setattr(client_keys, "in_file", lambda _: False)
    node.online.count = lambda prefix="": 1 if prefix or cluster == "has no keys" else 2
    if cluster == "does not respond":
        node.online = None
    if cluster == "has no data":
        node.peers.published = change_unit(node.peers.published, token=None)
    if cluster in ("has keys", "does not respond"):
        with pytest.raises(ActionError, match="allow-empty=true"):
            run(charm, params)
        assert charm.peers.proposal() is None
        params = {**params, "allow-empty": True}
    assert "holds no keys" in run(charm, params)["message"]


@pytest.mark.parametrize("machine_is_up", [True, False])
def test_dry_run_fails_if_only_the_peer_port_is_open(charm, monkeypatch, machine_is_up):
    units = (*charm.peers.units(), Unit("etcd/1", peer_url="https://198.18.0.2:2380"))
    charm.peers.units = lambda: units
    share = types.SimpleNamespace(url="https://198.18.0.1:20000/snapshot.db", start=lambda _: None)
    monkeypatch.setattr(peer_transfer, "free_port", lambda _: 20000)
    monkeypatch.setattr(sharing, "_share", lambda *_: share)
    monkeypatch.setattr(firewall, "_reaches", lambda _, port: machine_is_up and port == 2380)
    if machine_is_up:
        with pytest.raises(ActionError, match="20000 to 29999"):
            run(charm, {"dry-run": True})
    assert ("warning" in run(charm, {})) is machine_is_up


@pytest.mark.parametrize(
    ("params", "exact"),
    [
        ({"time": "latest"}, "time=latest"),
        ({"time": "10m", "cluster-name": "old"}, "cluster-name=old revision=7"),
        ({"backup-id": "latest"}, f"backup-id={BACKUP_ID}"),
    ],
)
def test_dry_run_prints_the_command_that_restores_the_same_data(charm, params, exact):
    charm.app, charm.peers.is_leader = types.SimpleNamespace(name="store"), lambda: True
    results = restore.restore_cluster(
        ActionHost(charm, "restore", {**params, "dry-run": True}, print)
    )
    assert results["run"].replace("'", "").replace('"', "") == (
        f"juju run store/leader restore {exact} --wait=1h"
    )
    assert charm.peers.proposal() is None


def test_two_sources_are_rejected(charm):
    with pytest.raises(ActionError):
        run(charm, {"path": "/a", "backup-id": "latest"})
    assert charm.peers.proposal() is None


@pytest.mark.parametrize("params", [*STORED, {}])
@pytest.mark.parametrize("enabled", [True, False, None])
def test_authentication_enabled_by_hand_stays_on(charm, params, enabled):
    if enabled is None:
        charm.build_node().online = None
    else:
        charm.build_node().online.auth_enabled = lambda: enabled
    results = run(charm, params)
    assert results["authentication"] == ("on" if enabled else "off") and "warning" not in results
    assert ("authentication" in charm.peers.proposal().detail.extra_state) is bool(enabled)


@pytest.mark.parametrize("enabled", [True, False])
def test_charm_manages_users_only_if_the_restore_turns_authentication_on(charm, enabled):
    records: list[str] = []
    charm.peers.set_client_access = records.append
    charm.build_node().online.auth_enabled = lambda: enabled
    charm.detail = replace(charm.detail, extra_state="authentication,alarms")
    results = run(charm, {"backup-id": "latest"})
    assert results["authentication"] == "on" and "warning" not in results
    assert any(json.loads(each)["managed_since"] for each in records) is not enabled


@pytest.mark.parametrize("params", [*STORED, {}])
@pytest.mark.parametrize(
    ("option", "managed", "after"), [(True, 0, "on"), (None, 1, "on"), (False, 1, "off")]
)
def test_authentication_managed_by_charm_stays_on_after_restore(
    charm, params, option, managed, after
):
    charm.build_node().state.settings = Settings(quota_bytes=64 * MIB, authentication=option)
    charm.peers.client_access = lambda: json.dumps({"managed_since": managed})
    results = run(charm, params)
    assert results["authentication"] == after and "warning" not in results
    assert ("authentication" in charm.peers.proposal().detail.extra_state) is (after == "on")


@pytest.mark.parametrize("params", STORED)
def test_backup_over_quota_is_rejected(charm, params):
    charm.detail = replace(charm.detail, size=78_000_000)
    with pytest.raises(QuotaError):
        run(charm, params)
    assert charm.peers.proposal() is None


def test_quota_check_leaves_room_for_the_largest_request(charm):
    node = charm.build_node()
    space_checks.check_quota(node, 60 * MIB)
    node.state.settings = Settings(quota_bytes=64 * MIB, max_request_bytes=10 * MIB)
    with pytest.raises(QuotaError):
        space_checks.check_quota(node, 60 * MIB)


@pytest.mark.parametrize(
    ("content", "quota"),
    [(SNAPSHOT, MIB), (gzip.compress(SNAPSHOT), 4096)],
    ids=["plain", "packed"],
)
def test_file_over_quota_is_rejected(charm, content, quota):
    charm.file.write_bytes(content)
    charm.build_node().state.settings = Settings(quota_bytes=quota)
    with pytest.raises(QuotaError):
        run(charm, {})
    assert charm.peers.proposal() is None and not charm.build_node().download_dir.exists()


@pytest.mark.parametrize("has_data", [True, False])
def test_prepare_checks_quota_unless_all_data_is_lost(charm, monkeypatch, has_data):
    """The data at a point in time can be larger than its base backup."""
    run(charm, {"revision": 7})
    node, proposal, restored = charm.build_node(), charm.peers.proposal(), []
    node.state.settings = Settings(quota_bytes=MIB)
    node.peers.published = change_unit(node.peers.published, token="one" if has_data else None)
    monkeypatch.setattr(prepare, "_source", lambda *_: fetch.FileSource(str(charm.file)))
    monkeypatch.setattr(prepare.in_place, "restore", lambda *_, **__: restored.append(True))
    with pytest.raises(QuotaError) if has_data else contextlib.nullcontext():
        prepare.prepare(node, proposal, proposal.initial_members[0])
    assert bool(restored) is not has_data


def test_dry_run_proposes_nothing(charm):
    assert run(charm, {"dry-run": True})["generation"] == "2"
    assert charm.peers.proposal() is None


def test_dry_run_warns_about_a_missing_wal(charm):
    charm.file.write_bytes(tar({"member/snap/db": SNAPSHOT[:-32]}))
    results = run(charm, {"dry-run": True})
    assert f"after revision {results['revision']} are lost" in results["warning"]


def test_log_that_shows_lost_writes_stops_the_restore(charm, monkeypatch):
    charm.file.write_bytes(tar({"member/snap/db": SNAPSHOT[:-32]}))
    monkeypatch.setattr(salvage, "read_tail", lambda *_: Tail(problem=LogProblem.GAP, lost=3))
    with pytest.raises(ActionError, match="allow-incomplete-log=true"):
        run(charm, {})
    assert charm.peers.proposal() is None
    run(charm, {"allow-incomplete-log": True})
    assert charm.peers.proposal()


def test_source_changed_after_confirmation_is_rejected(charm):
    confirmed = run(charm, {"backup-id": "latest", admin_command.PREVIEW_KEY: True})["fingerprint"]
    charm.detail = replace(charm.detail, sha256="other")
    with pytest.raises(ActionError):
        run(charm, {"backup-id": "latest", admin_command.CONFIRMED_KEY: confirmed})
    assert charm.peers.proposal() is None


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def admin(charm, monkeypatch):
    """Return a function that runs an etcd-admin command against the charm.

    Its `answer` argument is the text that the operator types at the confirmation prompt.
    With `answer=None`, standard input and output are not a terminal.
    """
    charm.requests, charm.progress = [], RestoreProgress()

    def ask(_unit, _charm_dir, environment, _timeout) -> str:
        charm.requests.append(json.loads(environment[admin_command.REQUEST_VARIABLE]))
        return json.dumps({"results": restore.run(charm, charm.requests[-1])})

    def main(command: str, answer: str | None = None) -> int:
        stream = io.StringIO if answer is None else Terminal
        monkeypatch.setattr(sys, "stdin", stream(answer))
        monkeypatch.setattr(sys, "stdout", stream())
        return etcd_admin.main(command.split())

    monkeypatch.setattr(juju_exec, "run_hook", ask)
    monkeypatch.setattr(service, "blocks_clients", lambda: False)
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig((), progress=charm.progress))
    monkeypatch.setattr(AdminConfig, "client", lambda _: charm.build_node().client())
    return main


PROMPTS = [
    ("", None, True), ("", "y\n", True), ("", "YES\n", True), ("--yes", "", True),
    ("", "n\n", False), ("", "\n", False), ("", "", False),
]  # fmt: skip


@pytest.mark.parametrize(("flag", "answer", "acts"), PROMPTS)
def test_admin_restore_asks_for_confirmation_only_on_a_terminal(charm, admin, flag, answer, acts):
    assert admin(f"b restore latest {flag}", answer) == (0 if acts else 1)
    assert (charm.peers.proposal() is not None) is acts


@pytest.mark.parametrize(("flag", "answer", "acts"), PROMPTS)
def test_admin_compact_asks_for_confirmation_only_on_a_terminal(
    admin, monkeypatch, flag, answer, acts
):
    compacted = []
    monkeypatch.setattr(alarm_disarm.compact_defrag, "compact", lambda *_: compacted.append(True))
    assert admin(f"compact {flag}", answer) == (0 if acts else 1)
    assert bool(compacted) is acts


@pytest.mark.parametrize(
    ("typed", "exact"), [("latest", {"backup-id": BACKUP_ID}), ("--time 10m", {"revision": 7})]
)
def test_admin_restores_exactly_what_was_confirmed(charm, admin, typed, exact):
    assert admin(f"restore {typed}", "y\n") == 0
    assert exact.items() <= charm.requests[-1].items()


@pytest.mark.parametrize(
    ("progress", "code"),
    [
        (RestoreProgress(2, confirmed=True), 0),
        (RestoreProgress(3, rolled_back=True, reason="it did not start"), 1),
        (RestoreProgress(1, confirmed=True, reason="no room"), 1),
        (RestoreProgress(2, confirmed=True, rolled_back=True), 1),
        (RestoreProgress(3, confirmed=True), 1),
    ],
    ids=["confirmed", "rolled back", "cancelled", "overtaken by a rollback", "replaced"],
)
def test_admin_wait_exit_code_reflects_restore_outcome(
    charm, admin, monkeypatch, capsys, progress, code
):
    charm.progress = RestoreProgress(1, confirmed=True, proposed=2)
    later = [RestoreProgress(2), progress]
    monkeypatch.setattr(waiting.time, "sleep", lambda _: setattr(charm, "progress", later.pop(0)))
    assert admin("restore latest --wait") == code
    assert not later and progress.reason in capsys.readouterr().err


def test_wait_times_out(charm, admin):
    charm.progress = RestoreProgress(2)
    with pytest.raises(restore_wait.WaitTimeoutError):
        restore_wait.wait(2, timeout=0)


def test_rollback_reason_is_read_back_from_admin_config_file(charm, tmp_path):
    detail = Rollback(reason="etcd/1: it did not\nstart")
    charm.peers.record = Generation(3, "one", generation.Source.PREVIOUS, (), detail)
    place = AdminConfig((), progress=RestoreProgress.from_node(charm.build_node()))
    (tmp_path / "admin.json").write_text(place.to_json())
    with pytest.raises(restore_wait.NotRestoredError, match="etcd/1"):
        restore_wait.is_confirmed(admin_command.CONFIG_FILE.inside(tmp_path).load().progress, 2)


@pytest.mark.parametrize(
    "typed",
    ["-o json backup list", "backup -o json list", "backup list -o JSON", "-o json snapshot save"],
)
def test_output_option_is_accepted_anywhere(typed):
    assert etcd_admin.build_parser().parse_args(typed.split()).output == "json"


@pytest.mark.parametrize(
    "given", [{"path": ""}, {"path": "/new", "revision": 5}, {"path": "/new", "time": "10m"}]
)
def test_diff_needs_one_thing_to_compare_with(given):
    with pytest.raises(errors.BackupError, match="save-to"):
        diff_backup.diff_backup(None, prefix="", count=1, save_to="", **given)


def test_preview_is_short_with_the_warning_first_and_the_command_last(charm, monkeypatch):
    monkeypatch.setattr(restore, "_describe_firewall", lambda _: "")
    backups = charm.build_backups(None)
    backups.select = lambda *_, **__: ChosenSource(charm.detail, charm.target, ("old",), False)
    charm.build_backups = lambda _: backups
    charm.app = types.SimpleNamespace(name="etcd")
    monkeypatch.setattr(ActionHost, "require_leader", lambda _: None)
    monkeypatch.setattr(actions.registry, "check_mode", lambda *_: "")
    host = ActionHost(charm, "restore", {"time": "latest", "dry-run": True}, print)
    results = actions._run(host, restore.restore_cluster)
    lines = results["message"].splitlines()
    assert (lines[0], lines[-1]) == ("WARNING: old", results["run"])
    assert results["message"].count("old") == 1
    assert len(lines) < 10 and max(map(len, lines)) < 100


@pytest.mark.parametrize(
    ("stored", "more", "advice"),
    [
        (AccessRecord(managed_since=1.0), "", []),
        (AccessRecord(managed_since=1.0, passwords={"pg": "f"}), "", ["with a password: pg"]),
        (AccessRecord(), "", ["with a password"]),
        (AccessRecord(), ",no-passwords", []),
    ],
)
def test_preview_advises_only_clients_that_may_exist(charm, monkeypatch, stored, more, advice):
    monkeypatch.setattr(restore.record, "read_record", lambda _: stored)
    charm.detail = replace(charm.detail, extra_state=f"authentication{more}")
    lines = run(charm, {"time": "latest", "dry-run": True})["message"].splitlines()
    assert [line.partition("logs in ")[2] for line in lines if "restart" in line] == advice


@pytest.mark.parametrize(("token", "noted"), [("t", False), ("later", True)])
def test_preview_says_that_writes_since_a_restore_are_left_out(charm, token, noted):
    charm.peers.record = replace(CURRENT, source=generation.Source.BACKUP, token=token)
    message = run(charm, {"backup-id": BACKUP_ID, "dry-run": True})["message"]
    assert ("since the last restore" in message) is noted


def test_preview_repeats_no_warning_and_no_command():
    results = {"message": "Warning: old.\nRun `this`", "run": "this", "warning": "old"}
    assert actions._complete_preview(results) == results["message"]
