"""Databags, secrets, state files and remote objects of each released commit must read back whole.

`write_samples.py` made the samples with the code of those commits. Most tests decode a sample,
encode it again and compare. Today's code may add keys, but must keep every stored key and value.

If a test fails after a field was renamed, give the codec the old key in `names=`.
"""

from __future__ import annotations

import dataclasses
import gzip
import json
import pathlib
import shutil
import time
from typing import Any

import ops
import pytest
from ops import testing

from backup import archiver_status, keeper_files
from backup.catalog import manifest, owner, pins, signing
from backup.pitr import archive
from backup.remote import settings
from etcd.changelog import segment
from etcd.datadir import retained, stamp
from hook.certificates import ca_migration, db_clients
from hook.context import local_state
from hook.lifecycle import admin_command, machine_owner
from hook.reconcile import fast_path
from keeper import fencing
from machine.codec import Codec
from relations import certificates, db
from relations.peer import goal_state, schema
from relations.peer.relation import Peers
from tls import ca, certificate, csr, issued, revocation, store

SAMPLES = pathlib.Path(__file__).parent / "samples"
COMMITS = sorted(path.name for path in SAMPLES.iterdir())
KEY = b"-----BEGIN PRIVATE KEY-----\nPLACEHOLDER\n-----END PRIVATE KEY-----\n"
NAMES = ("etcd-0-1a2b3c4d", ["192.0.2.1", "localhost"])
META = {
    "name": "etcd",
    "peers": {"cluster": {"interface": "etcd-cluster"}},
    "requires": {"certificates": {"interface": "tls-certificates"}},
    "provides": {"db": {"interface": "etcd"}},
}


def samples(*names: str) -> Any:
    """Run a test with the `path` of each sample that has one of these names."""
    paths = [path for name in names for path in sorted(SAMPLES.glob(f"*/{name}"))]
    assert {path.name for path in paths} == set(names)
    return pytest.mark.parametrize("path", paths, ids=lambda p: f"{p.parent.name}/{p.name}")


def load(path: pathlib.Path) -> Any:
    return json.loads(path.read_text())


def assert_kept(stored: Any, written: Any, where: str = "") -> None:
    """Assert that `written` has every key and value of `stored`, also inside nested JSON text."""
    if isinstance(stored, str) and stored.startswith(("{", "[{")):
        assert_kept(json.loads(stored), json.loads(written), where)
    elif isinstance(stored, dict):
        for key, value in stored.items():
            assert key in written, f"{where}/{key} was lost"
            assert_kept(value, written[key], f"{where}/{key}")
    elif isinstance(stored, list):
        for index, pair in enumerate(zip(stored, written, strict=True)):
            assert_kept(*pair, f"{where}/{index}")
    else:
        assert (written, type(written)) == (stored, type(stored)), where


def recode(module: Any, text: str) -> str:
    """Decode and encode `text` with the module's only codec, for records that are private."""
    (codec,) = (value for value in vars(module).values() if isinstance(value, Codec))
    return codec.to_json(codec.read_json(text))


def keys_beside(path: pathlib.Path) -> signing.Keys:
    return signing.Keys.from_json(path.with_name("backup-keys.json").read_text())


@pytest.mark.parametrize(
    "written", ['{"a": {"c": 1}}', '{"a": {"b": 0}}', '{"a": {"b": true}}', '{"b": 1}']
)
def test_comparison_detects_a_loss(written):
    with pytest.raises(AssertionError):
        assert_kept('{"a": {"b": 1}}', written)


# Files on a unit, and objects on a remote.

READERS = {
    "admin.json": admin_command.AdminConfig.read,
    "archive.json": archiver_status.Status.read,
    "backup-keys.json": lambda path: signing.Keys.from_json(path.read_text()),
    "fence.json": fencing.KnownPeers.read,
    "fenced.json": lambda path: stamp.Fence.from_json(path.read_text()),
    "keeper.json": keeper_files.Config.read,
    "owner.json": lambda path: owner.Owner.from_json(path.read_text()),
    "pin.json": lambda path: pins.Pin.from_json(path.read_text()),
    "remote.json": lambda path: settings.Settings.from_json(path.read_text()),
    "stamp.json": lambda path: stamp.Stamp.from_json(path.read_text()),
    "status.json": keeper_files.Status.read,
}


@samples(*READERS)
def test_record_file(path):
    assert_kept(path.read_text(), READERS[path.name](path).to_json())


@samples("machine-owner.json")
def test_machine_owner(path):
    assert_kept(path.read_text(), recode(machine_owner, path.read_text()))


@samples("idle.json")
def test_fast_path_cache(path):
    stored = load(path)
    for constant in ("ready", "storage"):  # always true and null
        del stored["place"][constant]
    assert_kept(json.dumps(stored), recode(fast_path, path.read_text()))


@samples("kept.json")
def test_retained_data_label(path):
    kept = retained.read(path.parent)
    assert load(path) == {"at": kept.at, "reason": kept.reason}


@samples("manifest.json")
def test_manifest(path):
    stored = load(path)
    for key in ("hmac_key", "hmac_sha256"):
        stored.pop(key, None)
    assert_kept(stored, json.loads(manifest.Manifest.from_json(path.read_text()).to_json()))


@samples("backup-keys.json")
def test_manifest_signature(path):
    assert keys_beside(path).verify(manifest.KIND, load(path.with_name("manifest.json")))


@samples("segment.seg")
def test_segment(path, tmp_path):
    with path.open("rb") as file:
        header = segment.read_header(file)
    (record,) = segment.read(path)
    assert [(change.revision, change.key) for change in record.changes] == [(78, b"k")]

    stored_header, _, body = gzip.decompress(path.read_bytes()).partition(b"\n")
    writer = segment.Writer(tmp_path / path.name, header.cluster_id, header.first - 1)
    writer.add(record.at, body[12:])  # after the record's length and time
    writer.finish(header)
    written = gzip.decompress((tmp_path / path.name).read_bytes()).partition(b"\n")
    assert_kept(stored_header.decode(), written[0])
    assert written[2] == body


@samples("segment-name.txt")
def test_segment_name(path):
    found = archive.Segment.parse(path.read_text())
    assert found is not None
    assert found.name == path.read_text()
    assert found.is_authentic(keys_beside(path))


@samples("facts.json")
def test_certificate_facts(path, tmp_path):
    cert, bundle = (path.with_name(name).read_bytes() for name in ("cert.pem", "ca.pem"))
    certs = store.Store(tmp_path, owner=None)
    certs.publish("peer", cert, KEY, bundle)
    assert_kept(path.read_text(), (tmp_path / "peer" / path.name).read_text())
    shutil.copy(path, tmp_path / "peer")
    assert certs.load("peer") == certificate.parse(cert, bundle)


@samples("request.json")
def test_signing_request(path, tmp_path):
    requests = csr.Requests(pathlib.Path(shutil.copy(path, tmp_path)))
    request = requests.ensure(*NAMES, key_type=ca.KeyType.EC)
    assert request == csr.Request(load(path)["csr"].encode(), KEY)


@samples("etcd-0.json")
def test_local_state(path, monkeypatch):
    monkeypatch.setattr(local_state, "STATE_DIR", path.parent)
    state = local_state.LocalState("etcd/0")
    assert state.read_counters() == load(path)
    voters = state.known_voters()
    assert dataclasses.astuple(voters) == (("etcd/0", "etcd/1"), "token-1")


@samples("since.json")
def test_timers(path, monkeypatch):
    stored = load(path)
    boot_time = time.time() - time.monotonic()
    clock_change = boot_time - stored.pop("began", boot_time)
    monkeypatch.setattr(local_state, "TIMERS_FILE", path)
    timers = local_state.LocalState("etcd/0").read_timers()
    assert timers == pytest.approx({k: at + clock_change for k, at in stored.items()}, abs=5)


@samples("joins.json")
def test_join_attempts(path, monkeypatch):
    monkeypatch.setattr(local_state, "JOINS_FILE", path)
    monkeypatch.setattr(time, "time", lambda: load(path)[0] + 1)
    assert local_state.LocalState("etcd/0").count_joins() == 1


# Databags and secrets.


def run_hook(state: testing.State, act: Any) -> tuple[Any, testing.State]:
    """Call `act(charm)` on the leader; return its result and the state after the hook."""
    context = testing.Context(ops.CharmBase, meta=META, app_name="etcd")
    with context(context.on.update_status(), dataclasses.replace(state, leader=True)) as manager:
        return act(manager.charm), manager.run()


# A sample record fills every field of `detail`. A real record has only the fields of
# its kind: these, and the ones that all kinds share. 1175b61 also wrote `failed_token` into a
# rollback record, which no revision has ever read.
SHARED_FIELDS = "size revision high bump previous_token previous_number"
DETAIL_KINDS = {
    "file": ("backup", "", "unit path sha256 carries"),
    "share": ("backup", "share", "unit path url sha256 carries"),
    "remote": ("backup", "remote", "folder id cluster authentic sha256 carries"),
    "moment": ("backup", "moment", "folder id cluster authentic sha256 carries segments"),
    "survivor": ("survivor", "", "unit"),
    "rollback": ("previous", "", "number reason"),
}


def as_kind(text: str, kind: str) -> str:
    """Return a sample generation record, reduced to the fields of one kind of source."""
    source, snapshot_kind, fields = DETAIL_KINDS[kind]
    record = json.loads(text)
    names = f"{SHARED_FIELDS} {fields}".split()
    detail = {name: value for name, value in record["detail"].items() if name in names}
    if snapshot_kind:
        detail["source"] = snapshot_kind
    return json.dumps({**record, "source": source, "detail": detail}, sort_keys=True)


@pytest.mark.parametrize("kind", DETAIL_KINDS)
def test_generation_record_of_each_kind(kind):
    stored = as_kind(load(SAMPLES / "efea249/databag-cluster-app.json")["generation"], kind)
    assert_kept(
        {"record": stored}, {"record": schema.encode_generation(schema.decode_generation(stored))}
    )


def read_peers(charm: ops.CharmBase) -> dict[str, Any]:
    peers = Peers(charm)
    return {
        "generation": peers.generation(),
        "proposal": peers.proposal(),
        "restored": peers.restored(),
        "lock": peers.restart_lock(),
        "upgrade": peers.upgrade(),
        "unit": peers.me(),
        "cas": peers.authorities(),
        "cas_fingerprint": peers.authorities_fingerprint(),
        "rotations": peers.rotations(),
        "overlap": peers.overlap(0.0),
        "keys": peers.ensure_backup_keys(signing.Keys()) if peers.upgrade() else None,
        "addresses": peers.cross_model_addresses("etcd/0"),
        "serials": revocation.parse_unit_serials(peers.certificates()["etcd/0"]),
        "chain": peers.chains()["etcd/0"],
        "advertised": peers.advertised_cas("etcd/0"),
        "issued": peers.issued(),
        "revoked": revocation.parse_revoked_serials(peers.revoked()),
        "clients": [issued.read(text) for text in peers.client_certificates()],
        "external_cas": peers.external_cas(),
        "state": peers.state(),
    }


def write_peers(charm: ops.CharmBase, read: dict[str, Any]) -> None:
    peers = Peers(charm)
    peers.set_generation(read["generation"])
    peers.set_proposal(read["proposal"])
    peers.set_restart_lock(read["lock"])
    peers.publish(read["unit"])
    peers.set_secret("authorities", read["cas"].to_secret())
    peers.ensure_authorities()
    assert peers.authorities_fingerprint() == read["cas_fingerprint"]
    assert peers.rotations() == read["rotations"]
    peers.set_state("withdrawn", read["state"]["withdrawn"])
    if read["upgrade"] is None:
        return  # 1175b61 stored nothing else
    assert peers.restored() == read["restored"]
    peers.set_upgrade(read["upgrade"])
    peers.end_overlap(read["overlap"].ended)
    peers.set_secret(signing.SECRET, {"keys": read["keys"].to_json()})
    peers.ensure_backup_keys(signing.Keys())
    peers.publish_cross_model_addresses(read["addresses"])
    peers.publish_certificates(revocation.to_text(read["serials"]))
    peers.publish_chain(read["chain"])
    peers.publish_advertised_cas(read["advertised"])
    peers.set_issued(read["issued"])
    peers.set_revoked(revocation.to_text(read["revoked"]))
    peers.record_client_certificates(issued.to_text(read["clients"][0]))
    peers.publish_client_certificates(issued.to_text(read["clients"][1]))
    peers.set_external_cas(recode(ca_migration, read["external_cas"]))
    for key in ("consumers", "consumers-had"):
        peers.set_state(key, recode(db_clients, read["state"][key]))


@pytest.mark.parametrize("commit", COMMITS)
def test_peer_relation(commit, monkeypatch):
    monkeypatch.setattr(goal_state, "goal_state", lambda: {"etcd/0": "active"})
    monkeypatch.setattr(time, "time", lambda: 1_790_000_001.0)  # the backup keys are not yet due
    app, unit = (load(SAMPLES / commit / f"databag-cluster-{n}.json") for n in ("app", "unit"))
    app |= {key: as_kind(app[key], "remote") for key in ("generation", "restored") if key in app}
    app["proposal"] = as_kind(app["proposal"], "rollback")
    secrets = {
        path.stem.removeprefix("secret-"): load(path)
        for path in (SAMPLES / commit).glob("secret-*.json")
    }
    stored = testing.State(
        relations=[testing.PeerRelation("cluster", local_app_data=app, local_unit_data=unit)],
        secrets=[testing.Secret(c, label=label, owner="app") for label, c in secrets.items()],
    )
    read, _ = run_hook(stored, read_peers)
    empty = testing.PeerRelation("cluster")
    _, written = run_hook(testing.State(relations=[empty]), lambda c: write_peers(c, read))

    relation = written.get_relation(empty.id)
    assert_kept(app, relation.local_app_data)
    assert_kept(unit, relation.local_unit_data)
    assert_kept(secrets, {secret.label: secret.latest_content for secret in written.secrets})


@samples("databag-certificates-unit.json")
def test_certificate_request_is_unchanged(path):
    request = csr.Request(load(path.with_name("request.json"))["csr"].encode(), KEY)
    state = testing.State(relations=[testing.Relation("certificates", local_unit_data=load(path))])
    changed, _ = run_hook(state, lambda c: certificates.Certificates(c).request(*NAMES, request))
    assert not changed


@samples("databag-db-unit.json")
def test_db_credentials(path):
    relation = testing.Relation("db", local_unit_data=load(path))
    read, _ = run_hook(
        testing.State(relations=[relation]), lambda c: db.Db(c).published(relation.id)
    )
    assert_kept(load(path), read.to_databag())
