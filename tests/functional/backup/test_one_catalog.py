"""Every command that takes a backup, with a real local snapshot, in each state of the remote."""

import contextlib
import functools
import json
import pathlib
import shutil
import time
import types

import backup_parts as parts
import pytest
import yaml

import errors
from backup import create, keeper_files, worker
from backup.catalog import manifest
from backup.local.store import LocalStore
from backup.remote import selection
from backup.remote.selection import Choice, RemoteState
from backup.restore import firewall
from cluster.model import generation
from cluster.model.unit_record import Unit
from commands import actions
from commands.framework import registry
from commands.framework.action_base import ActionHost
from etcd.storage import bbolt
from hook.backups import manager
from hook.backups.manager import Backups
from hook.reconcile import fast_path
from hook.restore import prepare, sharing, space_checks
from machine import files
from support import fake_unit
from support.any_record import replace
from support.ports import closed_port
from support.unit_records import make_unit

ACTIONS = yaml.safe_load((pathlib.Path(__file__).parents[3] / "actions.yaml").read_text())
NO_BACKUP = {"compact"}  # Its revision is the running cluster's.
CASES = [
    (action, selector)
    for action, declared in ACTIONS.items()
    for selector in ("backup-id", "revision", "time")
    if selector in declared.get("params", {}) and action not in NO_BACKUP
]
REFUSALS = {
    "pin-backup": "cannot be pinned",
    "unpin-backup": "is not pinned",
    "preview": "needs the change archive",
}
OTHER_PARAMETERS = {
    "pin-backup": {"label": "keep"},
    "restore": {"dry-run": True},
    "undelete": {"prefix": "/app/"},
}
REMOTES = [state.name for state in RemoteState] + ["FAILING", "WITH_LATER_BACKUP"]
MOSTLY_SLOW = [r if r == "OFF" else pytest.param(r, marks=pytest.mark.slow) for r in REMOTES]
CURRENT = generation.Generation(1, "one", generation.Source.NEW, (), confirmed=True)


class Peers(fake_unit.Peers):
    tracking_leadership = contextlib.nullcontext


def reach(member) -> worker.Cluster:
    return worker.Cluster((member.endpoint,), member.endpoint, member.config.server_tls)


def take_snapshot(member, root):
    origin = create.Origin("etcd/0", root)
    arguments = (reach(member), root / "backup", origin, 0.0, lambda: None, root / "lock", 0.0)
    with member.client() as client, create.stage_snapshot(client, *arguments) as staged:
        packed = create.compress_snapshot(*staged)
        return LocalStore(root).add(*packed, 3600)


@pytest.fixture(scope="module")
def history(tmp_path_factory, authority):
    """A member that has deleted and compacted two keys, and data roots with one snapshot each."""
    folder = tmp_path_factory.mktemp("history")
    (member,) = parts.cluster(folder, authority, heartbeat_ms=50, election_ms=500)
    with member.client(timeout=30.0) as client:
        take_snapshot(member, folder / "new")
        client.put("/app/first", "1")
        client.put("/app/second", "2")
        take_snapshot(member, folder / "full")
        client.put("/etcd-charm/upgrade", "")
        client.delete("/app/first")
        client.delete("/app/second")
        take_snapshot(member, folder / "emptied")
        client.compact(client.put("/later", "3"), physical=True)
        time.sleep(1)  # Later backups must not have the same listed time.
        yield types.SimpleNamespace(member=member, client=client, folder=folder)
    member.stop()


class Leader:
    """The parts of the charm that the actions use."""

    def __init__(self, history, folder, s3_settings) -> None:
        self.s3_settings = s3_settings
        self.history, self.folder, self.remote = history, folder, selection.OFF
        me = make_unit("etcd/0", peer_url="https://127.0.0.1:2380", token="one")
        self.peers = Peers(
            record=CURRENT, published=me, leader=True, address="127.0.0.1", bind="127.0.0.1"
        )
        self.node = fake_unit.create(folder, self.peers, online=history.client)
        self.node.root.ensure()
        self.store = LocalStore(self.node.root.path)
        self.unit = types.SimpleNamespace(name="etcd/0", status=None)
        self.app = types.SimpleNamespace(name="etcd")
        self.model = None  # No option names a secret.

    def build_node(self):
        return self.node

    def build_backups(self, node):
        made, cluster = Backups(node, self.remote, "here"), reach(self.history.member)
        build = made.build_operations
        made.build_operations = lambda: replace(build(), cluster=cluster)
        return made

    def give(self, name: str):
        shutil.copytree(LocalStore(self.history.folder / name).path, self.store.path)
        return self.store.read()[0]

    def give_to_other_unit(self, name: str):
        root, peers = self.history.folder / name, Peers("etcd/1")
        other = fake_unit.create(root, peers, root=types.SimpleNamespace(path=root))
        manager.publish_snapshots(other)
        self.peers.others = (Unit("etcd/1", peer_url=f"https://127.0.0.2:{closed_port()}"),)
        self.peers.unit_extras = peers.unit_extras
        return LocalStore(root).read()[0]

    def use_remote(self, name: str) -> None:
        if name in RemoteState.__members__ and name != "READY":
            self.remote = Choice(
                RemoteState[name], message="" if name == "OFF" else "no usable remote"
            )
            return
        wrong = {"secret_key": "wrong"} if name == "FAILING" else {}
        settings = self.s3_settings(**wrong)
        self.remote = Choice(RemoteState.READY, settings)
        if name == "WITH_LATER_BACKUP":
            self.run("create-backup")

    def run(self, action: str, params=None):
        given = {**OTHER_PARAMETERS.get(action, {}), **(params or {})}
        return actions._run(ActionHost(self, action, given, print), registry.load(action))


@pytest.fixture
def leader(history, tmp_path, s3_server, bucket, monkeypatch) -> Leader:
    monkeypatch.setattr(fast_path.FILE, "path", tmp_path / "idle.json")
    monkeypatch.setattr(keeper_files, "FOLDERS", tmp_path / "folders")
    monkeypatch.setattr(create, "snapshot_lock", lambda *_: contextlib.nullcontext())
    monkeypatch.setattr(actions.progress_status, "reporting", lambda *_: contextlib.nullcontext())
    settings = functools.partial(parts.s3_settings, bucket, s3_server.port, s3_server.ca)
    return Leader(history, tmp_path, settings)


def name_by(selector: str, snapshot) -> dict:
    values = {
        "backup-id": snapshot.id,
        "revision": snapshot.manifest.revision,
        "time": manifest.format_time(snapshot.manifest.taken_at),
    }
    return {selector: values[selector]}


@pytest.mark.parametrize("remote", MOSTLY_SLOW)
@pytest.mark.parametrize(("action", "selector"), CASES)
def test_command_uses_a_local_snapshot_or_says_why_not(leader, action, selector, remote):
    snapshot = leader.give("full")
    leader.use_remote(remote)
    if action in REFUSALS:
        with pytest.raises(errors.Error, match=REFUSALS[action]):
            leader.run(action, name_by(selector, snapshot))
        return
    results = leader.run(action, name_by(selector, snapshot))
    expected = {
        "restore": {"revision": "3", "backup-id": snapshot.id},
        "diff-backup": {"deleted": "2"},
        "undelete": {"restored": "2"},
        "verify-backup": {},
        "delete-backup": {"deleted": snapshot.id},
    }[action]
    assert expected.items() <= results.items() and snapshot.id in str(results)
    is_fallback = remote != "OFF" and selector != "backup-id"
    assert ("a local snapshot is used" in str(results)) == is_fallback
    verified = [bool(each.manifest.verified_at) for each in leader.store.read()]
    assert verified == ([] if action == "delete-backup" else [action == "verify-backup"])


@pytest.mark.parametrize(("action", "selector"), CASES)
def test_only_restore_uses_another_units_snapshot(leader, action, selector):
    snapshot = leader.give_to_other_unit("full")
    if action == "restore":
        assert leader.run(action, name_by(selector, snapshot))["backup-id"] == snapshot.id
        return
    with pytest.raises(errors.Error, match=REFUSALS.get(action, "same command on etcd/1")):
        leader.run(action, name_by(selector, snapshot))


@pytest.mark.parametrize("remote", MOSTLY_SLOW)
def test_list_shows_local_snapshots_but_never_as_remote_backups(leader, remote):
    own, other = leader.give("full"), leader.give_to_other_unit("emptied")
    leader.use_remote(remote)
    if remote not in ("OFF", "READY", "WITH_LATER_BACKUP"):
        with pytest.raises(errors.Error, match=own.id):
            leader.run("list-backups")
        with pytest.raises(errors.Error, match="needs the change archive"):
            leader.run("history")
        return
    results = leader.run("list-backups", {"format": "json"})
    listed = [(r["id"], r["path"]) for r in json.loads(results["backups"]) if r.get("local")]
    both = [(own.id, str(own.path)), (other.id, str(other.path))]
    assert listed == (both if remote == "OFF" else [])
    results = leader.run("list-backups")
    assert own.id in results["backups"] and other.id in results["backups"]


def test_list_works_on_a_unit_without_a_snapshot(leader):
    assert leader.run("list-backups")["backups"].startswith("no backups")
    other = leader.give_to_other_unit("full")
    assert other.id in leader.run("list-backups")["backups"]
    (record,) = json.loads(leader.run("list-backups", {"format": "json"})["backups"])
    assert (record["id"], record["unit"]) == (other.id, "etcd/1")


@pytest.mark.parametrize("remote", MOSTLY_SLOW)
@pytest.mark.parametrize("selector", ["backup-id", "time"])
def test_latest_is_local_only_without_a_remote(leader, selector, remote):
    snapshot = leader.give("full")
    leader.use_remote(remote)
    if (selector, remote) == ("time", "OFF"):  # The running cluster has later writes.
        with pytest.raises(errors.Error, match=f"running cluster .*backup-id={snapshot.id}"):
            leader.run("restore", {selector: "latest"})
    elif remote in ("OFF", "WITH_LATER_BACKUP"):
        chosen = leader.run("restore", {selector: "latest"})["backup-id"]
        assert (chosen == snapshot.id) == (remote == "OFF")
    else:
        with pytest.raises(errors.Error, match=snapshot.id):
            leader.run("restore", {selector: "latest"})


@pytest.mark.parametrize("serving", [True, False])
@pytest.mark.parametrize("selector", ["backup-id", "time", "ID", "path"])
@pytest.mark.parametrize("name", ["new", "emptied"])
def test_cluster_is_emptied_only_on_request(leader, name, selector, serving):
    snapshot = leader.give(name)
    named = {"ID": {"backup-id": snapshot.id}, "path": {"path": str(snapshot.path)}}
    params = {**named.get(selector, {selector: "latest"}), "dry-run": False}
    leader.node.online = leader.node.online if serving else None
    with pytest.raises(errors.Error, match=r"holds no keys.*allow-empty=true"):
        leader.run("restore", params)
    assert leader.peers.proposal() is None
    if selector == "time":  # That never takes a running cluster back.
        with pytest.raises(errors.Error, match="running cluster"):
            leader.run("restore", {**params, "allow-empty": True})
        return
    results = leader.run("restore", {**params, "allow-empty": True})
    assert "holds no keys" in results["message"] and leader.peers.proposal()


def test_another_units_snapshot_does_not_empty_the_cluster(leader, monkeypatch):
    snapshot = leader.give_to_other_unit("emptied")
    leader.run("restore", {"backup-id": snapshot.id, "dry-run": False})
    # Read the file where it is, instead of fetching it from etcd/1.
    proposal = leader.peers.proposal()
    proposal = replace(proposal, detail=replace(proposal.detail, unit="etcd/0"))
    monkeypatch.setattr(sharing, "await_snapshot", lambda *_: None)
    with pytest.raises(errors.DataError, match="allow-empty=true"):
        prepare.prepare(leader.node, proposal, proposal.initial_members[0])


@pytest.mark.parametrize("selector", ["backup-id", "time"])
def test_latest_stops_if_another_unit_has_newer_data(leader, selector):
    own, other = leader.give("full"), leader.give_to_other_unit("emptied")
    with pytest.raises(errors.Error, match=f"backup-id={other.id} .*backup-id={own.id} "):
        leader.run("restore", {selector: "latest", "dry-run": False})
    assert leader.peers.proposal() is None
    assert "warning" not in leader.run("restore", {"backup-id": own.id})


@pytest.mark.parametrize("params", [{"time": "0s"}, {"revision": 5}])
def test_later_point_names_the_snapshots_revision(leader, params):
    leader.give("full")
    with pytest.raises(errors.Error, match=r"(pass revision|earlier revision is) 3"):
        leader.run("undelete", params)


def test_restore_cuts_a_snapshot_back_to_a_revision(leader):
    leader.give("full")
    leader.run("restore", {"revision": 2, "dry-run": False})
    proposal = leader.peers.proposal()
    stored = generation.detail_to_json(proposal.detail)
    assert generation.detail_from_json(proposal.source, stored) == proposal.detail
    prepare.prepare(leader.node, proposal, proposal.initial_members[0])
    (database,) = leader.node.root.prepared_dir.glob("*/etcd/member/snap/db")
    with bbolt.File(database) as file:
        rows = b"".join(file.rows(b"key").values())
    assert b"/app/first" in rows and b"/app/second" not in rows


def test_damaged_snapshot_fails_the_dry_run(leader):
    snapshot = leader.give("full")
    snapshot.path.write_bytes(snapshot.path.read_bytes()[::-1])
    with pytest.raises(errors.Error, match="damaged"):
        leader.run("restore", {"backup-id": snapshot.id})


def test_restore_fails_if_the_snapshots_unit_is_down(leader, monkeypatch):
    params = {"backup-id": leader.give_to_other_unit("full").id, "dry-run": False}
    leader.run("restore", params)
    proposal, leader.peers.proposed = leader.peers.proposal(), None
    monkeypatch.setattr(sharing, "_SHARE_WAIT", 0.0)
    with pytest.raises(errors.UnreachableError, match="etcd/1 did not serve"):
        prepare.prepare(leader.node, proposal, proposal.initial_members[0])
    monkeypatch.setattr(firewall, "_reaches", lambda *_: False)
    with pytest.raises(errors.Error, match="cannot be reached"):
        leader.run("restore", params)


def test_restore_never_deletes_its_source_for_space(leader, monkeypatch):
    snapshot = leader.give("full")
    monkeypatch.setattr(files, "free_bytes", lambda _: 0)
    with pytest.raises(errors.TargetError):
        space_checks.check_free_space(leader.node, 1, snapshot.manifest.revision)
    assert leader.store.read() == [snapshot]


@pytest.mark.parametrize(("own", "stays"), [("emptied", True), ("new", False)])
def test_restore_of_another_units_snapshot_deletes_only_older_ones(
    leader, monkeypatch, own, stays
):
    snapshot = leader.give(own)
    leader.run("restore", {"backup-id": leader.give_to_other_unit("full").id, "dry-run": False})
    proposal = leader.peers.proposal()
    almost_enough = 2 * proposal.detail.size + files.SPACE_MARGIN - 1
    monkeypatch.setattr(files, "free_bytes", lambda _: almost_enough)
    monkeypatch.setattr(sharing.peer_transfer, "is_served", lambda _: True)
    with pytest.raises(errors.EtcdError) as failure:  # No server has the snapshot.
        prepare.prepare(leader.node, proposal, proposal.initial_members[0])
    assert leader.store.read() == [snapshot] * stays
    assert isinstance(failure.value, errors.TargetError) is stays


def test_malformed_list_of_another_unit_is_ignored(leader):
    own, _ = leader.give("full"), leader.give_to_other_unit("new")
    leader.peers.unit_extras["etcd/1"]["local-snapshots"] = '{"snapshots": [{"path": 1}]}'
    assert own.id in leader.run("list-backups")["backups"]
