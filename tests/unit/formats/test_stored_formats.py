"""Databags, secrets, state files and remote objects of each released commit must read back whole.

`write_samples.py` made the samples with the code of those commits. Most tests decode a sample,
encode it again and compare. Today's code may add keys, but must keep every stored key and value.
`test_takeover_formats.py`, `test_standby_formats.py` and `test_monitoring_formats.py` read the
samples of those features, and `test_keeper_migration.py` converts those of the keeper's inputs.

If a test fails after a field was renamed, give the codec the old key in `names=`.
"""

from __future__ import annotations

import fcntl
import gzip
import json
import pathlib
import shutil
import time
import types
from typing import Any

import ops
import pytest
from cryptography import fernet
from msgspec import structs
from ops import testing

from backup import archiver_status, keeper_status
from backup.catalog import manifest, owner, pins, signing
from backup.pitr import archive, index, journal
from cluster.access.model import Refusal, Rejection
from cluster.analysis.routing import Pool
from cluster.maintenance.model import Hold, MaintenanceState
from cluster.model.mode import Operation, Stage
from cluster.model.unit_record import Fault
from etcd.admin import drain
from etcd.changelog import segment
from etcd.datadir import retained, stamp
from etcd.faults import fault_reports
from etcd.usage import trend
from hook.access import record as access_record
from hook.backups import manager as backups_manager
from hook.certificates import db_clients, old_ca
from hook.context import (
    client_endpoints,
    config_rollout,
    local_state,
    progress_file,
    repair_log,
)
from hook.lifecycle import admin_command, machine_owner
from hook.migration import options as old_options
from hook.migration import pending
from hook.reconcile import fast_path, load_balancer
from hook.standby import export
from keeper.maintenance import store as maintenance_store
from machine import files
from relations import certificates, db
from relations.etcd_client import EtcdClients
from relations.etcd_client_schema import Answer
from relations.haproxy import Haproxy
from relations.peer import goal_state, schema
from relations.peer.relation import BUNDLED, PACKAGE, Peers
from support import state_files
from tls import ca, certificate, csr, issued, revocation, store
from unit.formats.stored_samples import (
    SAMPLES,
    assert_kept,
    keys_beside,
    load,
    recode,
    rewrite,
    run_hook,
    samples,
)

COMMITS = sorted(path.parent.name for path in SAMPLES.glob("*/databag-cluster-app.json"))
KEY = b"-----BEGIN PRIVATE KEY-----\nPLACEHOLDER\n-----END PRIVATE KEY-----\n"
NAMES = ("etcd-0-1a2b3c4d", ["192.0.2.1", "localhost"])


@pytest.mark.parametrize(
    "written", ['{"a": {"c": 1}}', '{"a": {"b": 0}}', '{"a": {"b": true}}', '{"b": 1}']
)
def test_comparison_detects_a_loss(written):
    with pytest.raises(AssertionError):
        assert_kept('{"a": {"b": 1}}', written)


# Files on a unit, and objects on a remote.

READERS = {
    "archive.json": lambda path: archiver_status.FILE.at(path).load(),
    "heartbeat.json": lambda path: owner.Heartbeat.from_json(path.read_text(), 0.0),
    "owner.json": lambda path: owner.FolderOwner.from_json(path.read_text()),
    "pin.json": lambda path: pins.BackupPin.from_json(path.read_text()),
    "status.json": lambda path: keeper_status.FILE.at(path).load(),
}


@samples(*READERS)
def test_stored_record_file_round_trips(path):
    # The archiver of 2.0 reported these. Each archiver writes a new status when it starts.
    stored = {key: value for key, value in load(path).items() if not key.startswith("backlog_")}
    assert_kept(json.dumps(stored), READERS[path.name](path).to_json())


@samples("stamp.json", "fenced.json")
def test_stored_data_marker_round_trips(path):
    file = stamp.STAMP_FILE if path.name == "stamp.json" else stamp.FENCE_FILE
    assert_kept(path.read_text(), rewrite(file, path))


@samples("admin.json")
def test_stored_admin_config_round_trips(path):
    """The efea249 sample fills every field of a unit, but releases only wrote those in `used`."""
    stored, used = load(path), ("name", "peer_url", "member_id", "zone")
    stored.pop("takeover", None)  # `upgrade-charm` moves it to the mode file.
    for unit in stored.get("units", ()):
        for key in unit.keys() - used:
            del unit[key]
    assert_kept(json.dumps(stored), admin_command.CONFIG_FILE.at(path).load().to_json())


@samples("machine-owner.json")
def test_stored_machine_owner_is_read_back(path):
    assert_kept(path.read_text(), rewrite(machine_owner.FILE, path))


@samples("idle.json")
def test_stored_fast_path_cache_is_read_back(path):
    stored = load(path)
    for constant in ("ready", "storage"):  # always true and null in efea249
        stored["place"].pop(constant, None)
    assert_kept(json.dumps(stored), rewrite(fast_path.FILE, path))


@samples("kept.json")
def test_stored_retained_data_label_is_read_back(path):
    kept = retained.read(path.parent)
    assert load(path) == {"at": kept.at, "reason": kept.reason}


@samples("manifest.json")
def test_stored_manifest_is_read_back(path):
    stored = load(path)
    for key in ("hmac_key", "hmac_sha256"):
        stored.pop(key, None)
    assert_kept(stored, json.loads(manifest.Manifest.from_json(path.read_text()).to_json()))


@samples("backup-keys.json")
def test_stored_manifest_signature_is_still_valid(path):
    assert keys_beside(path).verify(manifest.KIND, load(path.with_name("manifest.json")))


@samples("segment.seg")
def test_stored_segment_is_read_back(path, tmp_path):
    with path.open("rb") as file:
        header = segment.read_header(file)
    (record,) = segment.read(path)
    assert [(change.revision, change.key) for change in record.changes] == [(78, b"k")]

    stored_header, _, body = gzip.decompress(path.read_bytes()).partition(b"\n")
    writer = segment.SegmentWriter(tmp_path / path.name, header.cluster_id, header.first - 1)
    writer.add(record.at, body[12:])  # after the record's length and time
    writer.finish(header)
    written = gzip.decompress((tmp_path / path.name).read_bytes()).partition(b"\n")
    assert_kept(stored_header.decode(), written[0])
    assert written[2] == body


@samples("segment-name.txt")
def test_stored_segment_name_is_read_back(path):
    found = archive.Segment.parse(path.read_text())
    assert found is not None
    assert found.name == path.read_text()
    assert found.is_authentic(keys_beside(path))


@samples("index.json")
def test_stored_archive_index_and_journal_are_read_back(path):
    remote = types.SimpleNamespace(peek=lambda name, _: path.with_name(name).read_bytes())
    indexed = index.read(types.SimpleNamespace(remote=remote), path.name, keys_beside(path))
    name = path.with_name("segment-name.txt").read_text()
    for found in (indexed, journal.read(journal.FILE.beside(path).path)):
        assert [(each.name, each.size) for each in found] == [(name, 321)]


@samples("facts.json")
def test_stored_certificate_facts_are_read_back(path, tmp_path):
    cert, bundle = (path.with_name(name).read_bytes() for name in ("cert.pem", "ca.pem"))
    certs = store.Store(tmp_path, owner=None)
    certs.publish("peer", cert, KEY, bundle)
    assert_kept(path.read_text(), (tmp_path / "peer" / path.name).read_text())
    shutil.copy(path, tmp_path / "peer")
    assert certs.load("peer") == certificate.parse(cert, bundle)


@samples("request.json")
def test_stored_signing_request_is_read_back(path, tmp_path):
    requests = csr.Requests(pathlib.Path(shutil.copy(path, tmp_path)))
    request = requests.ensure(*NAMES, key_type=ca.KeyType(load(path).get("key_type", "ec")))
    assert request == csr.SigningRequest(load(path)["csr"].encode(), KEY)


@samples("etcd-0.json")
def test_stored_local_state_is_read_back(path, monkeypatch):
    monkeypatch.setattr(local_state, "STATE_DIR", path.parent)
    state = local_state.LocalState("etcd/0")
    assert state.read_counters() == load(path)
    voters = state.known_voters()
    assert structs.astuple(voters) == (("etcd/0", "etcd/1"), "token-1")


@samples("since.json")
def test_stored_timers_are_read_back(path, monkeypatch):
    stored = load(path)
    boot_time = time.time() - time.monotonic()
    clock_change = boot_time - stored.pop("began", boot_time)
    monkeypatch.setattr(local_state.TIMERS_FILE, "path", path)
    timers = local_state.LocalState("etcd/0").read_timers()
    assert timers == pytest.approx({k: at + clock_change for k, at in stored.items()}, abs=5)


@samples("joins.json")
def test_stored_join_attempts_are_read_back(path, monkeypatch):
    monkeypatch.setattr(local_state.JOINS_FILE, "path", path)
    monkeypatch.setattr(time, "time", lambda: load(path)[0] + 1)
    assert local_state.LocalState("etcd/0").count_joins() == 1


@samples("hung-restarts.json")
def test_stored_hung_restarts_are_read_back(path, monkeypatch):
    monkeypatch.setattr(local_state.HUNG_RESTARTS_FILE, "path", path)
    monkeypatch.setattr(time, "monotonic", lambda: load(path)[0] + 1)
    assert local_state.count_hung_restarts() == 1


@samples("progress.json")
def test_stored_progress_report_is_read_back(path):
    assert_kept(path.read_text(), rewrite(progress_file.FILE, path))


@samples("maintenance-report.json", "revisions.json")
def test_stored_maintenance_file_is_read_back(path, tmp_path):
    kind = path.stem.removeprefix("maintenance-").replace("revisions", "timeline")
    file = getattr(maintenance_store, kind.upper())
    file.at(tmp_path / path.name).write(file.at(path).load())
    assert_kept(load(path), load(tmp_path / path.name))


@samples("fault.json")
def test_stored_fault_report_is_read_back(path, tmp_path):
    fault_reports.DATA.at(tmp_path / path.name).write(fault_reports.DATA.at(path).load())
    assert_kept(load(path), load(tmp_path / path.name))


@samples("enums.json")
def test_stored_enum_values_still_exist(path):
    kinds = {kind.__name__: kind for kind in (Hold, Fault, Stage, Operation)}
    kinds["State"] = MaintenanceState  # its name in the releases that wrote the samples
    for name, values in load(path).items():
        assert set(values) <= {each.value for each in kinds[name]}


@samples("sizes")
def test_stored_size_history_is_read_back(path):
    found = trend.estimate(0xCDF818194E3A8C32, 1_790_003_600.0, path)
    assert found == trend.Trend(rate=2.0, seconds=3600)


@samples("drain.json")
def test_stored_drain_request_and_answer_are_read_back(path, tmp_path, monkeypatch):
    """A process of the earlier revision can be waiting for its answer during a refresh."""
    monkeypatch.setattr(files, "MEMORY", tmp_path)
    state_files.redirect(monkeypatch, tmp_path, drain.ANSWER_FILE)
    stored = load(path)
    drain.record_answer(["etcd-1", "etcd-2"])
    (answer,) = tmp_path.iterdir()
    assert answer.read_text() == stored.pop(answer.name)
    ((name, member),) = stored.items()
    (tmp_path / name).write_text(member)
    with (tmp_path / name).open() as request:
        fcntl.flock(request, fcntl.LOCK_EX)
        assert drain.collect_requests() == ["etcd-1"]


@samples("password-fingerprint.txt")
def test_stored_password_fingerprint_still_matches(path):
    assert access_record.fingerprint_passwords("placeholder", "token-1") == path.read_text()


# Databags and secrets.


# A sample record of efea249 fills every field of `detail`. A real record has only the fields of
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
def test_stored_generation_record_of_each_kind_is_read_back(kind):
    stored = as_kind(load(SAMPLES / "efea249/databag-cluster-app.json")["generation"], kind)
    assert_kept(
        {"record": stored}, {"record": schema.encode_generation(schema.decode_generation(stored))}
    )


@samples("generations.json", "takeovers.json")
def test_stored_generation_records_are_read_back(path):
    stored = load(path)
    written = {k: schema.encode_generation(schema.decode_generation(v)) for k, v in stored.items()}
    if path.parent.name == "68350faf" and "moment" in stored:
        # A restore does without this field. See `test_backup_formats.py`.
        stored["moment"] = json.loads(stored["moment"])
        del stored["moment"]["detail"]["segment_set"]
        stored["moment"] = json.dumps(stored["moment"])
    assert_kept(stored, written)


# Keys of `state` and `extras` that hold plain text, by the module that declares each key.
PLAIN_KEYS = {
    access_record: "client-trust default-common-name",
    backups_manager: "authentication backup-folder standby-export standby-sequence"
    " local-snapshots",
    client_endpoints: "client-urls",
    config_rollout: "refused-options refused-options-by",
    pending: "options",
    load_balancer: "load-balancer drained covers drains client-ip",
    repair_log: "repairs",
}


def declared(stored: dict[str, str]) -> dict[str, str]:
    """Return the plain entries of `stored` whose key is still a constant of its module."""
    return {
        key: stored[key]
        for module, keys in PLAIN_KEYS.items()
        for key in keys.split()
        if key in stored and key in vars(module).values()
    }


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
        "extras": peers.extras("etcd/0"),
        "access": access_record.read_record(peers),
        "passwords": access_record.read_passwords(peers),
        "db_credentials": peers.secret(db_clients.CREDENTIALS),
        "old_cas": peers.old_cas(),
        "scrapers": peers.scrapers(),
        "export": peers.secret(export.OLD_SECRET),
        "role": peers.role_record(),
        "inherited_ca": peers.secret(old_ca._INHERITED),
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
    peers.set_external_cas(read["external_cas"])
    for key in ("consumers", "consumers-had"):
        peers.set_state(key, recode(db_clients, read["state"][key]))
    if not read["db_credentials"]:
        return  # The samples of efea249 have nothing else.
    pair = {name: read["db_credentials"][name] for name in db_clients._secret_keys(7)}
    peers.set_secret(db_clients.CREDENTIALS, pair)
    access_record.write_record(peers, read["access"])
    access_record.write_passwords(peers, read["passwords"])
    for key, value in declared(read["state"]).items():
        peers.set_state(key, value)
    for key, value in declared(read["extras"]).items():
        peers.set_extra(key, value)
    if not read["export"]:
        return  # The samples of d4dee071 have nothing else.
    peers.set_secret(export.OLD_SECRET, read["export"])
    peers.set_old_cas(*read["old_cas"])
    peers.set_scrapers(read["scrapers"])
    peers.set_unconfirmed_clients(read["overlap"].unconfirmed)
    if not read["inherited_ca"]:
        return  # The samples of d2d8de25 have nothing else.
    peers.set_secret(old_ca._INHERITED, read["inherited_ca"])
    peers.set_role_record(read["role"])


@pytest.mark.parametrize("commit", COMMITS)
def test_stored_peer_relation_is_read_back(commit, monkeypatch):
    monkeypatch.setattr(goal_state, "goal_state", lambda: {"etcd/0": "active"})
    monkeypatch.setattr(time, "time", lambda: 1_790_000_001.0)  # the backup keys are not yet due
    app, unit = (load(SAMPLES / commit / f"databag-cluster-{n}.json") for n in ("app", "unit"))
    if commit in ("1175b61", "efea249"):
        app |= {k: as_kind(app[k], "remote") for k in ("generation", "restored") if k in app}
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
    state = json.loads(app["state"])
    state.pop("inherited-client-trust", None)  # Only `trust-client-authority` grants that trust.
    assert_kept({**app, "state": json.dumps(state)}, relation.local_app_data)
    own = json.loads(unit["unit"])
    own.pop("replay_failed", None)  # A unit names the damaged objects instead.
    assert_kept({**unit, "unit": json.dumps(own)}, relation.local_unit_data)
    assert_kept(secrets, {secret.label: secret.latest_content for secret in written.secrets})


@samples("databag-certificates-unit.json")
def test_certificate_request_is_unchanged(path):
    request = csr.SigningRequest(load(path.with_name("request.json"))["csr"].encode(), KEY)
    state = testing.State(relations=[testing.Relation("certificates", local_unit_data=load(path))])
    changed, _ = run_hook(state, lambda c: certificates.Certificates(c).request(*NAMES, request))
    assert not changed


@samples("databag-db-unit.json")
def test_stored_db_credentials_are_read_back(path):
    relation = testing.Relation("db", local_unit_data=load(path))
    read, _ = run_hook(
        testing.State(relations=[relation]), lambda c: db.Db(c).published(relation.id)
    )
    assert_kept(load(path), read.to_databag())


@pytest.mark.parametrize("commit", COMMITS)
def test_stored_cluster_keeps_its_source_of_etcd(commit):
    """The commits before d2d8de25 record no source. They installed the package."""
    app = load(SAMPLES / commit / "databag-cluster-app.json")
    state = testing.State(relations=[testing.PeerRelation("cluster", local_app_data=app)])
    source, _ = run_hook(state, lambda c: Peers(c).default_source())
    assert source == (PACKAGE if commit in ("1175b61", "efea249", "d4dee071") else BUNDLED)


@samples("source")
def test_stored_installation_source_still_matches(path):
    """Another value would make the next hook install etcd again."""
    assert path.read_text() == BUNDLED


@pytest.mark.parametrize("commit", sorted(set(COMMITS) - {"1175b61", "efea249"}))
def test_stored_agreed_and_rejected_options_are_read_back(commit, monkeypatch, tmp_path):
    monkeypatch.setattr(config_rollout.CONVERTED, "path", tmp_path / "converted")
    monkeypatch.setattr(goal_state, "goal_state", lambda: {"etcd/0": "active"})
    app = load(SAMPLES / commit / "databag-cluster-app.json")
    agreed = json.loads(json.loads(app["state"])["options"])
    rejected = {**agreed, "max-txn-ops": 600}
    state = testing.State(relations=[testing.PeerRelation("cluster", local_app_data=app)])
    run_hook(state, lambda c: old_options.convert_options(Peers(c), rejected))
    used, _ = run_hook(state, lambda c: config_rollout.read_settings(rejected, Peers(c), "etcd"))
    assert used.raw.items() >= agreed.items()  # Newer options are added with their defaults.
    assert used.rejected.max_txn_ops == 600


@samples("haproxy.json")
def test_haproxy_route_is_compatible(path):
    def republish(charm: ops.CharmBase) -> Pool:
        haproxy = Haproxy(charm)
        pool = haproxy.pool()
        haproxy.publish_pool(Pool(("192.0.2.1",), 2379), 443)
        haproxy.publish_address("192.0.2.1")
        return pool

    stored = load(path)
    old = testing.Relation("haproxy-route-tcp", local_app_data=stored["app"])
    assert run_hook(testing.State(relations=[old]), republish)[0] == Pool(("192.0.2.1",), 2379)
    # Releases up to 1.1 asked for `leastconn`, which favours a hidden member.
    stored["app"] = stored["app"] | {"load_balancing": '{"algorithm": "roundrobin"}'}
    new = testing.Relation("haproxy-route-tcp", local_unit_data={})
    written = run_hook(testing.State(relations=[new]), republish)[1].get_relation(new.id)
    assert {"app": written.local_app_data, "unit": written.local_unit_data} == stored


def client_state(stored: dict[str, Any], number: str, **changes: Any) -> testing.State:
    """Return a state with one of the stored `etcd-client` relations, and all the secrets."""
    bags = stored["relations"][number]
    given = {"remote_app_data": bags["theirs"], "local_app_data": dict(bags["ours"]), **changes}
    secrets = [
        testing.Secret(each["content"], id=each["id"], label=label, owner="app")
        for label, each in stored["secrets"].items()
    ]
    relation = testing.Relation("etcd-client", id=int(number), **given)
    return testing.State(relations=[relation], secrets=secrets)


@samples("etcd-client.json")
@pytest.mark.parametrize("number", ["20", "21"], ids=["v0", "v1"])
def test_etcd_client_answer_is_unchanged(path, number):
    def republish(charm: ops.CharmBase) -> dict[str, str]:
        (client,) = EtcdClients(charm).relations()
        urls, version = client.published_urls(), client.published_version()
        answer = Answer("/app/", "app", "e" * 64, urls, "CA", version)
        rejection = Rejection(Refusal.PREFIX, "bad prefix", "choose another")
        return client.publish([(each, answer) for each in client.requests()], [rejection], {})

    stored = load(path)
    digests, written = run_hook(client_state(stored, number), republish)
    ours = stored["relations"][number]["ours"]
    if path.parent.name == "d4dee071":  # Later commits keep the digests in the access record.
        assert digests == json.loads(ours.pop("content-digests"))
    else:
        assert digests == stored["digests"][number]
    assert written.get_relation(int(number)).local_app_data == ours
    secrets = {s.label: {"id": s.id, "content": s.latest_content} for s in written.secrets}
    assert secrets == stored["secrets"]


@samples("etcd-client.json")
def test_stored_etcd_client_encryption_key_is_read_back(path):
    def read(charm: ops.CharmBase) -> tuple[bytes, dict[str, str]]:
        (client,) = EtcdClients(charm).relations()
        return client.certificate(*client.requests()), client.publish([], [], {})

    stored, label = load(path), "etcd-client.22.encryption.secret"
    token = fernet.Fernet(stored["secrets"][label]["content"]["encryption-key"]).encrypt(b"PEM")
    requests = json.dumps([{"resource": "/app/", "mtls-cert": token.decode()}])
    theirs = {"version": "v1", "requests": requests}
    state = client_state(stored, "22", remote_app_data=theirs, remote_model_uuid="other")
    (pem, in_use), written = run_hook(state, read)
    assert (pem, list(in_use)) == (b"PEM", [label])
    uri = stored["relations"]["22"]["ours"]["encryption-secret"]
    assert written.get_relation(22).local_app_data["encryption-secret"] == uri
