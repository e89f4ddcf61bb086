"""Write the samples of a released commit, using that commit's own code.

    git archive COMMIT src config.yaml | tar -x -C DIR
    .venv/bin/python tests/unit/formats/write_samples.py COMMIT DIR/src

Every field gets a value that differs from its default and from the other fields, so that a field
which is later dropped, renamed or swapped makes a test fail. Private keys are placeholders.

Existing samples stand for data on users' machines: do not edit or regenerate them. For a new
release, add a function to `WRITERS`. If an earlier writer still fits, call it and list the changed
Python names in `RENAMED`. Write the new formats in a module such as `added_in_d2d8de25.py`.
"""

from __future__ import annotations

import dataclasses
import functools
import json
import math
import os
import pathlib
import sys
import tempfile
import unittest.mock
from typing import Any

import added_in_1ae645d2
import added_in_6c38938e
import added_in_6d034506
import added_in_68350faf
import added_in_d2d8de25
import added_in_f747e0ea
import ops
import yaml
from ops import testing
from sample_tools import (
    CLIENT_URL,
    CLUSTER_ID,
    CSR,
    KEY,
    MANIFEST,
    MEMBER_ID,
    NOW,
    PEER_URL,
    filled,
    load,
    save,
)

META = {
    "name": "etcd",
    "peers": {"cluster": {"interface": "etcd-cluster"}},
    "requires": {
        "certificates": {"interface": "tls-certificates"},
        "haproxy-route-tcp": {"interface": "haproxy-route-tcp"},
    },
    "provides": {"db": {"interface": "etcd"}, "etcd-client": {"interface": "etcd_client"}},
}
UNIT = {
    "name": "etcd/0",
    "alive": False,
    "peer_url": PEER_URL,
    "client_url": CLIENT_URL,
    "member_id": MEMBER_ID,
    "voters": ("etcd/0", "etcd/1"),
}
REMOTE = {
    "config": "[backup]\ntype = local\n",
    "path": "backup:etcd",
    "bandwidth": "10M",
    "environment": (("AWS_PROFILE", "backup"),),
}
RENAMED = {
    "d2d8de25": {
        "Authorities": "ClusterCAs",
        "Authority": "CA",
        "Founder": "InitialMember",
        "founders": "initial_members",
        "lends": "release_offer",
    },
}
RENAMED["6c38938e"] = RENAMED["d2d8de25"]
RENAMED["6d034506"] = RENAMED["d2d8de25"] | {
    "hook.certificates.ca_migration": "relations.peer.external_cas"
}
RENAMED["68350faf"] = RENAMED["6d034506"]


def renamed(name: str) -> str:
    """Return the released commit's name for a module, a class or a field of d4dee071."""
    return RENAMED.get(COMMIT, {}).get(name, name)


def save_databags(write: Any) -> None:
    """Call `write(charm, db_relation_id)` on the leader, and save the databags and secrets."""
    relations = [
        testing.PeerRelation("cluster", local_unit_data={}),
        testing.Relation("certificates", local_unit_data={}),
        testing.Relation("db", local_unit_data={}),
    ]
    context = testing.Context(ops.CharmBase, meta=META, app_name="etcd")
    state = testing.State(leader=True, relations=relations)
    with context(context.on.update_status(), state) as manager:
        request = load("tls.csr" if COMMIT != "1175b61" else "tls.request").Request(CSR, KEY)
        requirer = load("relations.certificates").Certificates(manager.charm)
        requirer.request("etcd-0-1a2b3c4d", ["192.0.2.1", "localhost"], request)
        write(manager.charm, relations[2].id)
        state = manager.run()
    save("databag-cluster-app.json", dict(state.get_relation(relations[0].id).local_app_data))
    for relation in relations:
        bag = state.get_relation(relation.id).local_unit_data
        save(f"databag-{relation.endpoint}-unit.json", dict(bag))
    for secret in state.secrets:
        save(f"secret-{secret.label}.json", dict(secret.latest_content or {}))


def save_tls_files(csr: Any, work: pathlib.Path) -> None:
    ca = new_ca("sample CA")
    uris = {} if COMMIT == "1175b61" else {"uris": ["urn:etcd-charm:generation:2:0a1b2c3d"]}
    cert = ca.sign("etcd-0", ["192.0.2.1", "localhost"], **uris).cert
    load("tls.store").Store(work, owner=None).publish("peer", cert, KEY, ca.cert)
    for name in ("cert.pem", "ca.pem", "facts.json"):
        save(name, (work / "peer" / name).read_text())
    csr.make = lambda *_: csr.Request(CSR, KEY)
    csr.Requests(work / "request.json").ensure("etcd-0-1a2b3c4d", ["192.0.2.1", "localhost"])
    save("request.json", (work / "request.json").read_text())


def new_ca(name: str) -> Any:
    module = "tls.authority" if COMMIT in ("1175b61", "efea249") else "tls.ca"
    return getattr(load(module), renamed("Authority")).create(name)


def ca_cert(name: str) -> bytes:
    return new_ca(name).cert


def save_segment(segment: Any, cluster: bytes) -> str:
    """Save a segment in which key "k" is set to "v" at revision 78. Return its SHA-256."""
    row = b"\x0a\x01k\x10\x4e\x18\x4e\x20\x01\x2a\x01v"
    event = b"\x12" + bytes([len(row)]) + row
    message = b"\x0a" + bytes([len(cluster)]) + cluster + b"\x5a" + bytes([len(event)]) + event
    writer = segment.Writer(pathlib.Path("segment.seg"), CLUSTER_ID, 77)
    writer.add(int(NOW) * 10**9, message)
    given = {"ended_leases": ("7b",)} if hasattr(segment.Header, "ended_leases") else {}
    return writer.finish(filled(segment.Header, member_id=MEMBER_ID, previous="d" * 64, **given))[
        1
    ]


def write_1175b61(work: pathlib.Path) -> None:
    view, generation, data = load("cluster.view"), load("cluster.generation"), load("etcd.data")
    authority, orders = load("tls.authority"), load("backup.orders")

    def record(source: str, /, **detail: str) -> Any:
        return filled(
            generation.Generation,
            source=generation.Source(source),
            founders=(generation.Founder("etcd/0", PEER_URL),),
            detail=tuple(sorted(detail.items())),
        )

    def write(charm: ops.CharmBase, _: int) -> None:
        peers, db = load("relations.peers").Peers(charm), load("relations.db")
        # `detail` was a free mapping. These are all the keys that this commit put into it.
        texts = ("path", "url", "folder", "id", "sha256", "carries")
        numbers = {"size": "4096", "revision": "77", "bump": "1000", "previous_number": "1"}
        detail = {key: f"{key}-value" for key in (*texts, "previous_token")} | numbers
        peers.set_generation(record("backup", source="remote", unit="etcd/1", **detail))
        peers.set_proposal(record("previous", number="1", failed_token="t2", reason="timeout"))
        peers.set_turn("etcd/1", 5)
        peers.publish(filled(view.Unit, **UNIT, listed="https://192.0.2.9:2380"))
        cas = (authority.Authority(ca_cert(n), KEY, ca_cert(f"{n} 2")) for n in ("peer", "client"))
        peers.set_secret("authorities", authority.Authorities(*cas).to_secret())
        peers.ensure_authorities()
        peers.set_state("withdrawn", "the snapshot is damaged")
        db.Db(charm).publish(filled(db.Credentials))

    save_databags(write)
    save_tls_files(load("tls.request"), work)
    save("stamp.json", filled(data.Stamp, cluster_id=CLUSTER_ID).to_json())
    save("admin.json", filled(load("admin_command").Place).to_json())
    save("keeper.json", filled(orders.Config).to_json())
    save("status.json", filled(orders.Status).to_json())
    save("remote.json", filled(load("backup.destination").Settings, **REMOTE).to_json())
    save("manifest.json", filled(load("backup.catalog").Manifest, **MANIFEST).to_json())

    root = data.Root(work / "data", None)
    root.new_current(filled(data.Stamp))
    save("kept.json", (root.set_aside("replaced by a restore") / "kept.json").read_text())

    module, here = load("node"), pathlib.Path()
    module.LOCAL, module.SINCE, module.JOINS = here, here / "since.json", here / "joins.json"
    node = module.Node("etcd/0", root, None, None, None, work, view.Unit("etcd/0"))
    node._note(begun=3, turn_done=5)
    node.keep_account(view.Account(("etcd/0", "etcd/1"), "token-1"))
    node.remember(("founding",), NOW)
    node.joined()


def write_efea249(work: pathlib.Path) -> None:
    view, generation = load("cluster.view"), load("cluster.generation")
    authority, seal, stamp = load("tls.authority"), load("backup.seal"), load("etcd.stamp")
    keeper_files, segment = load("backup.keeper_files"), load("etcd.segment")
    keys = seal.Keys((seal.Key("0a1b2c3d", "01" * 32, NOW), seal.Key("4e5f6a7b", "02" * 32, 1.0)))
    unit = filled(
        view.Unit,
        **UNIT,
        registered_peer_url="https://192.0.2.9:2380",
        lends=filled(view.Loan, url="https://192.0.2.1:2383/etcd.tar", sha256="c" * 64),
    )

    def record(source: str) -> Any:
        founders = (generation.Founder("etcd/0", PEER_URL),)
        detail = filled(generation.Detail, unit="etcd/1")
        source = generation.Source(source)
        return filled(generation.Generation, source=source, founders=founders, detail=detail)

    def rotating_ca(domain: str) -> Any:
        new = ca_cert(f"{domain} 2")
        rotation = filled(load("cluster.stages").Rotation, domain=domain)
        return authority.Authority(ca_cert(domain), KEY, new, rotation, authority.Pair(new, KEY))

    def write(charm: ops.CharmBase, db_id: int) -> None:
        peers, db = load("relations.peers").Peers(charm), load("relations.db")
        issued, revocation = load("tls.handed_out"), load("tls.revocation")
        consumers, changeover = load("hook.consumers"), load("hook.changeover")
        peers.set_generation(record("backup"))  # also sets `restored`
        peers.set_proposal(record("survivor"))
        peers.set_turn(view.Turn("etcd/1", 5))
        peers.set_upgrade(filled(load("cluster.upgrade").Upgrade))
        peers.end_overlap(NOW)
        peers.publish(unit)
        peers.tell_reached({"7": "203.0.113.5"})
        peers.tell_certificates(revocation.to_text({"1a": 4_000_000_001}))
        peers.tell_chain(ca_cert("external").decode())
        peers.tell_published_authorities("0a1b2c3d 4e5f6a7b")
        peers.set_issued({"etcd/0": revocation.to_text({"2b": 4_000_000_002})})
        peers.set_revoked(revocation.to_text({"3c": 4_000_000_003, "4d": 4_000_000_004}))
        for publish, serial in ((peers.tell_handed_out, "5e"), (peers.remember_handed_out, "6f")):
            entry = filled(issued.Handed, serial=serial, unit="etcd/0", signer="0a1b2c3d")
            publish(issued.to_text([entry]))
        peers.note_authorities(changeover._RECORD.to_json(filled(changeover._Noted)))
        for key in (consumers._STATE, consumers._HAD):
            peers.set_state(key, consumers._RECORD.to_json(filled(consumers._Record)))
        peers.set_state("withdrawn", "the snapshot is damaged")
        cas = authority.Authorities(rotating_ca("peer"), rotating_ca("client"))
        peers.set_secret("authorities", cas.to_secret())
        peers.ensure_authorities()
        peers.set_secret(seal.SECRET, {"keys": keys.to_json()})
        peers.set_state("backup-keys-mark", keys.mark)
        db.Db(charm).publish(filled(db.Credentials), db_id)

    save_databags(write)
    save_tls_files(load("tls.csr"), work)
    save("stamp.json", filled(stamp.Stamp, cluster_id=CLUSTER_ID).to_json())
    save("fenced.json", filled(stamp.Fence).to_json())
    save("fence.json", filled(load("keeper.fence").Known).to_json())
    # The charm never copied a unit's failures into this file.
    listed = dataclasses.replace(unit, failure=None, refused=None, unfit=None)
    save("admin.json", filled(load("hook.launcher").Place, units=(listed,)).to_json())
    save("machine-owner.json", filled(load("hook.owner").Owner).to_json())
    save("idle.json", load("hook.idle")._NOTED.to_json(filled(load("hook.idle")._Noted)))
    save("keeper.json", filled(keeper_files.Config).to_json())
    save("status.json", filled(keeper_files.Status).to_json())
    save("archive.json", filled(load("backup.archive_status").Status).to_json())
    proxies = (("HTTPS_PROXY", "http://192.0.2.8:3128"),)
    remote = filled(load("backup.remote_settings").Settings, **REMOTE, proxies=proxies)
    save("remote.json", remote.to_json())
    save("backup-keys.json", keys.to_json())
    save("manifest.json", filled(load("backup.manifest").Manifest, **MANIFEST).to_json(keys, NOW))
    save("pin.json", filled(load("backup.pins").Pin).to_json())
    save("owner.json", filled(load("backup.owner").Owner).to_json())
    load("etcd.kept_data").label(pathlib.Path(), None, "replaced by a restore")

    sha256 = save_segment(segment, load("etcd.protowire").fields(CLUSTER_ID))
    name = load("backup.archive").Segment(CLUSTER_ID, 78, 79, NOW, NOW + 1.5, sha256[:32])
    save("segment-name.txt", name.sealed(keys, NOW).name)

    module, here = load("hook.notes"), pathlib.Path()
    module.LOCAL, module.SINCE, module.JOINS = here, here / "since.json", here / "joins.json"
    notes = module.Notes("etcd/0")
    notes.note(begun=3, turn_done=5, restarted=7)
    notes.keep_known_voters(view.KnownVoters(("etcd/0", "etcd/1"), "token-1"))
    notes.remember(("founding",), NOW)
    notes.joined()


def write_d4dee071(
    work: pathlib.Path, options: dict[str, Any] | None = None, publish_more: Any = None
) -> None:
    """Write the formats of d4dee071. A later commit adds `options` and `publish_more(peers)`."""
    view, signing = load("cluster.model.view"), load("backup.catalog.signing")
    keys = signing.Keys(
        (signing.Key("0a1b2c3d", "01" * 32, NOW), signing.Key("4e5f6a7b", "02" * 32, 1.0))
    )
    offer = filled(view.ReleaseOffer, url="https://192.0.2.1:2383/etcd.tar", sha256="c" * 64)
    given = {"registered_peer_url": "https://192.0.2.9:2380", renamed("lends"): offer}
    unit = filled(view.Unit, **UNIT, **given)

    def publish(charm: ops.CharmBase, db_id: int) -> None:
        publish_d4dee071(charm, db_id, unit, keys, options or {})
        if publish_more:
            publish_more(load("relations.peer.relation").Peers(charm))

    save_databags(publish)
    save_client_relations()
    save_tls_files(load("tls.csr"), work)
    save_keeper_files(work)

    for name, module, kind in (
        ("fenced", "etcd.datadir.stamp", "Fence"),
        ("fence", "keeper.fencing", "KnownPeers"),
        ("machine-owner", "hook.lifecycle.machine_owner", "Owner"),
        ("keeper", "backup.keeper_files", "Config"),
        ("status", "backup.keeper_files", "Status"),
        ("archive", "backup.archiver_status", "Status"),
        ("pin", "backup.catalog.pins", "Pin"),
        ("owner", "backup.catalog.owner", "Owner"),
    ):
        save(f"{name}.json", filled(getattr(load(module), kind)).to_json())
    save("stamp.json", filled(load("etcd.datadir.stamp").Stamp, cluster_id=CLUSTER_ID).to_json())
    listed = view.Unit("etcd/0", peer_url=PEER_URL, member_id=MEMBER_ID, zone="zone-a")
    admin = filled(load("hook.lifecycle.admin_command").AdminConfig, units=(listed,))
    save("admin.json", admin.to_json())
    fast_path = load("hook.reconcile.fast_path")
    save("idle.json", fast_path._CODEC.to_json(filled(fast_path._IdleState)))
    proxies = (("HTTPS_PROXY", "http://192.0.2.8:3128"),)
    remote = filled(load("backup.remote.settings").Settings, **REMOTE, proxies=proxies)
    save("remote.json", remote.to_json())
    save("backup-keys.json", keys.to_json())
    manifest = filled(load("backup.catalog.manifest").Manifest, **MANIFEST)
    save("manifest.json", manifest.to_json(keys, NOW))
    cluster = load("etcd.protowire").encode_ints(CLUSTER_ID)
    sha256 = save_segment(load("etcd.changelog.segment"), cluster)
    name = load("backup.pitr.archive").Segment(CLUSTER_ID, 78, 79, NOW, NOW + 1.5, sha256[:32])
    save("segment-name.txt", name.signed(keys, NOW).name)

    module, here = load("hook.context.local_state"), pathlib.Path()
    load("etcd.datadir.retained").write_metadata(here, None, "replaced by a restore")
    module.STATE_DIR = here
    module.TIMERS_FILE, module.JOINS_FILE = here / "since.json", here / "joins.json"
    state = module.LocalState("etcd/0")
    state.update_counters(begun=3, turn_done=5, restarted=7)
    state.save_known_voters(view.KnownVoters(("etcd/0", "etcd/1"), "token-1"))
    state.update_timers(("founding",), NOW)
    state.record_join()
    hung, progress_file = load("hook.context.local_state"), load("hook.context.progress_file")
    hung.FILE, progress_file.FILE = here / "hung-restarts.json", here / "progress.json"
    hung.record()
    progress_file.write(filled(load("progress").Report))


def publish_d4dee071(
    charm: ops.CharmBase, db_id: int, unit: Any, keys: Any, changed_options: dict[str, Any]
) -> None:
    """Fill the peer relation, the application's secrets and the `db` relation."""
    peers, db = load("relations.peer.relation").Peers(charm), load("relations.db")
    generation, ca, issued = load("cluster.model.generation"), load("tls.ca"), load("tls.issued")
    db_clients, to_text = load("hook.certificates.db_clients"), load("tls.revocation").to_text

    def record(source: str, kind: str, **given: str) -> Any:
        member = getattr(generation, renamed("Founder"))("etcd/0", PEER_URL)
        fields: dict[str, Any] = {renamed("founders"): (member,)}
        if COMMIT != "d4dee071":
            fields["takeover"] = None  # Only the source `takeover` has this record.
        detail = filled(getattr(generation, kind), **given)
        source = generation.Source(source)
        return filled(generation.Generation, source=source, detail=detail, **fields)

    def rotating_ca(domain: str) -> Any:
        new, links = ca_cert(f"{domain} 2"), ca_cert(f"{domain} link")
        rotation = filled(load("cluster.model.rotation_record").Rotation, domain=domain)
        kind = getattr(ca, renamed("Authority"))
        return kind(ca_cert(domain), KEY, new, rotation, ca.Pair(new, KEY), links)

    records = {
        "file": record("backup", "LocalFile", unit="etcd/1"),
        "share": record("backup", "SharedFile", unit="etcd/1"),
        "remote": record("backup", "RemoteBackup"),
        "moment": record("backup", "PointInTime"),
        "survivor": record("survivor", "Survivor", unit="etcd/1"),
        "rollback": record("previous", "Rollback"),
    }
    encode = load("relations.peer.schema").encode_generation
    save("generations.json", {kind: encode(each) for kind, each in records.items()})
    peers.set_generation(records["remote"])  # also sets `restored`
    peers.set_proposal(records["rollback"])
    peers.set_restart_lock(load("cluster.model.view").RestartLock("etcd/1", 5))
    peers.set_upgrade(filled(load("cluster.model.upgrade_record").Upgrade))
    peers.end_overlap(NOW)
    peers.publish(unit)
    peers.publish_cross_model_addresses({"7": "203.0.113.5"})
    peers.publish_certificates(to_text({"1a": 4_000_000_001}))
    peers.publish_chain(ca_cert("external").decode())
    peers.publish_advertised_cas("0a1b2c3d 4e5f6a7b")
    peers.set_issued({"etcd/0": to_text({"2b": 4_000_000_002})})
    peers.set_revoked(to_text({"3c": 4_000_000_003, "4d": 4_000_000_004}))
    for publish, serial, access in (
        (peers.publish_client_certificates, "5e", issued.Access("/app/", read_only=True)),
        (peers.record_client_certificates, "6f", issued.Access("/web/", gateway=True)),
    ):
        given = {"serial": serial, "unit": "etcd/0", "signer": "0a1b2c3d", "access": access}
        publish(issued.to_text([filled(issued.IssuedCertificate, **given)]))
    migration = load(renamed("hook.certificates.ca_migration"))
    peers.set_external_cas(migration._RECORD.to_json(filled(migration._Record)))
    for key in (db_clients._STATE, db_clients._PREVIOUS):
        peers.set_state(key, db_clients._RECORD.to_json(filled(db_clients._Record)))
    pair = zip(db_clients._secret_keys(7), (ca_cert("client").decode(), KEY.decode()), strict=True)
    peers.set_secret(db_clients.CREDENTIALS, dict(pair))
    cas = getattr(ca, renamed("Authorities"))(rotating_ca("peer"), rotating_ca("client"))
    peers.set_secret("authorities", cas.to_secret())
    peers.ensure_authorities()
    peers.set_secret(load("backup.catalog.signing").SECRET, {"keys": keys.to_json()})
    peers.set_state("backup-keys-mark", keys.fingerprint)
    peers.set_state("withdrawn", "the snapshot is damaged")
    db.Db(charm).publish(filled(db.Credentials), db_id)

    access, passwords = load("hook.access.record"), load("hook.access.record")
    access.write_record(peers, filled(load("cluster.access.model").AccessRecord))
    passwords.write_passwords(peers, {"web": "placeholder"})
    save("password-fingerprint.txt", passwords.fingerprint("placeholder", "token-1"))

    rollout = load("hook.context.config_rollout")
    balancer = load("hook.reconcile.load_balancer")
    declared = yaml.safe_load((SOURCE.parent / "config.yaml").read_text())["options"]
    options = {name: each["default"] for name, each in declared.items() if "default" in each}
    options |= changed_options
    parse = load("hook.context.settings").Settings.parse
    agreed, refused = (parse({**options, "max-txn-ops": number}) for number in (500, 600))
    for key, value in {
        rollout.AGREED: json.dumps(dict(agreed.raw), sort_keys=True),
        rollout.REFUSED: f"{refused.fingerprint} etcd exited (etcd/1)",
        rollout.REFUSED_BY: f"{refused.fingerprint} etcd/1",
        "default-common-name": "client",
        balancer._BALANCED: "true",
        balancer._DRAINED: "etcd-1 etcd-2",
        load("hook.context.client_endpoints").STABLE_URLS: "https://192.0.2.7:2379",
        load("hook.backups.manager").AUTH_KEY: "on",
    }.items():
        peers.set_state(key, value)
    peers.set_extra(access._LOADED, "3")
    peers.set_extra(balancer._COVERS, "192.0.2.7 etcd.example")
    peers.set_extra(balancer._DRAINS, "etcd-1 etcd-2")
    peers.set_extra(balancer._ADDRESS, "192.0.2.1")


def save_client_relations() -> None:
    """Save both sides of the haproxy relation and of three `etcd-client` relations."""
    model, schema = load("cluster.access.model"), load("relations.etcd_client_schema")
    fields = json.dumps(["username", "uris", "tls", "tls-ca"])
    v0 = {"prefix": "/app/", "requested-secrets": fields}
    v1 = {"version": "v1", "requests": json.dumps([{"resource": "/app/", "salt": "pepper"}])}
    clients = [
        testing.Relation("etcd-client", id=20, remote_app_data=v0),
        testing.Relation("etcd-client", id=21, remote_app_data=v1),
        testing.Relation("etcd-client", id=22, remote_app_data=v1, remote_model_uuid="other"),
    ]
    haproxy = testing.Relation("haproxy-route-tcp", local_unit_data={})
    answer = schema.Answer("/app/", "app", "e" * 64, (CLIENT_URL,), "CA", "3.5.16")
    rejection = model.Rejection(model.Refusal.PREFIX, "bad prefix", "choose another")
    context = testing.Context(ops.CharmBase, meta=META, app_name="etcd")
    state = testing.State(leader=True, relations=[*clients, haproxy])
    digests = {}
    with (
        context(context.on.update_status(), state) as manager,
        unittest.mock.patch("cryptography.fernet.Fernet.generate_key", lambda: b"A" * 43 + b"="),
    ):
        for client in load("relations.etcd_client").EtcdClients(manager.charm).relations():
            # The application in the other model gets only the key to encrypt its certificate.
            answers = [(each, answer) for each in client.requests() if client.id != 22]
            if COMMIT == "d4dee071":
                client.publish(answers, [rejection])
            else:  # The caller stores the digests of the secrets.
                digests[client.id] = client.publish(answers, [rejection], {})
        balancer = load("relations.haproxy").Haproxy(manager.charm)
        balancer.publish_address("192.0.2.1")
        balancer.publish_pool(load("cluster.analysis.routing").Pool(("192.0.2.1",), 2379), 443)
        state = manager.run()
    relations = {
        each.id: {
            "theirs": each.remote_app_data,
            "ours": state.get_relation(each.id).local_app_data,
        }
        for each in clients
    }
    secrets = {s.label: {"id": s.id, "content": s.latest_content} for s in state.secrets}
    stored = {"relations": relations, "secrets": secrets}
    save("etcd-client.json", {**stored, "digests": digests} if digests else stored)
    route = state.get_relation(haproxy.id)
    save("haproxy.json", {"app": route.local_app_data, "unit": route.local_unit_data})


def save_keeper_files(work: pathlib.Path) -> None:
    """Save the files for maintenance, the size history, faults and drain requests."""
    store, faults = load("keeper.maintenance.store"), load("etcd.faults.fault_reports")
    here, drain = pathlib.Path(), load("etcd.admin.drain")
    store.write_instructions(filled(store.Instructions), here / "maintenance-instructions.json")
    store.write_report(filled(store.Report), here / "maintenance-report.json")
    store.write_timeline(filled(store.Timeline), here / "revisions.json")
    faults.write(here / "fault.json", filled(faults.Report))
    for hours, size in enumerate((1000, 8200)):
        load("etcd.usage.trend").record(CLUSTER_ID, size, NOW + 3600 * hours, here / "sizes")
    load("machine.files").MEMORY = memory = work / "memory"
    memory.mkdir()
    drain.record_answer(["etcd-1", "etcd-2"])
    with drain._open_request("etcd-1"):
        save("drain.json", {path.name: path.read_text() for path in memory.iterdir()})
    enums = (store.Hold, load("cluster.maintenance.model").State, faults.Fault)
    save("enums.json", {kind.__name__: [each.value for each in kind] for kind in enums})


def write_d2d8de25(work: pathlib.Path) -> None:
    write_d4dee071(work, added_in_d2d8de25.OPTIONS, added_in_d2d8de25.publish)
    added_in_d2d8de25.save_files(work)


def write_6c38938e(work: pathlib.Path) -> None:
    write_d4dee071(work, added_in_d2d8de25.OPTIONS, added_in_6c38938e.publish)
    added_in_d2d8de25.save_files(work)
    added_in_6c38938e.save_files()


def write_6d034506(work: pathlib.Path) -> None:
    write_d4dee071(work, added_in_d2d8de25.OPTIONS, added_in_6d034506.publish)
    added_in_d2d8de25.save_files(work)
    added_in_6c38938e.save_files()
    added_in_6d034506.save_files(work, math.inf, lambda: None)


def write_68350faf(work: pathlib.Path) -> None:
    publish = functools.partial(added_in_68350faf.publish, work=work)
    write_d4dee071(work, added_in_d2d8de25.OPTIONS, publish)
    added_in_d2d8de25.save_files(work)
    added_in_6c38938e.save_files()
    added_in_6d034506.save_files(work)
    added_in_68350faf.save_files()


WRITERS = {
    "1175b61": write_1175b61,
    "efea249": write_efea249,
    "d4dee071": write_d4dee071,
    "d2d8de25": write_d2d8de25,
    "6c38938e": write_6c38938e,
    "6d034506": write_6d034506,
    "68350faf": write_68350faf,
    "f747e0ea": added_in_f747e0ea.save_files,
    "1ae645d2": added_in_1ae645d2.save_files,
}

if __name__ == "__main__":
    COMMIT, source = sys.argv[1:]
    SOURCE = pathlib.Path(source).resolve()
    sys.path.insert(0, str(SOURCE))
    target = pathlib.Path(__file__).resolve().parent / "samples" / COMMIT
    target.mkdir(parents=True)
    os.chdir(target)
    with tempfile.TemporaryDirectory() as directory:
        WRITERS[COMMIT](pathlib.Path(directory))
