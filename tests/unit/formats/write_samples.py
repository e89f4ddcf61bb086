"""Write the samples of a released commit, using that commit's own code.

    git archive COMMIT src | tar -x -C DIR
    .venv/bin/python tests/unit/formats/write_samples.py COMMIT DIR/src

Every field gets a value that differs from its default and from the other fields, so that a field
which is later dropped, renamed or swapped makes a test fail. Private keys are placeholders.

Existing samples stand for data on users' machines: do not edit or regenerate them. For a new
release, add a function to `WRITERS`.
"""

from __future__ import annotations

import dataclasses
import enum
import importlib
import itertools
import json
import os
import pathlib
import sys
import tempfile
import types
import typing
from typing import Any

import ops
from ops import testing

NOW = 1_790_000_000.0
KEY = b"-----BEGIN PRIVATE KEY-----\nPLACEHOLDER\n-----END PRIVATE KEY-----\n"
CSR = b"-----BEGIN CERTIFICATE REQUEST-----\nPLACEHOLDER\n-----END CERTIFICATE REQUEST-----\n"
CLUSTER_ID = 0xCDF818194E3A8C32
MEMBER_ID = 0x8E9E05C52164694D
PEER_URL, CLIENT_URL = "https://192.0.2.1:2380", "https://192.0.2.1:2379"
BACKUP_ID = "20260921T141320Z-g2-r77-0a1b2c"
META = {
    "name": "etcd",
    "peers": {"cluster": {"interface": "etcd-cluster"}},
    "requires": {"certificates": {"interface": "tls-certificates"}},
    "provides": {"db": {"interface": "etcd"}},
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
MANIFEST = {
    "id": BACKUP_ID,
    "file": f"{BACKUP_ID}.db.gz",
    "compression": "gzip",
    "cluster_id": CLUSTER_ID,
    "sha256": "a" * 64,
    "stored_sha256": "b" * 64,
    "taken_at": NOW,
}

_numbers = itertools.count(11)


def load(name: str) -> Any:
    """Import a module of the released commit."""
    return importlib.import_module(name)


def filled(kind: Any, **given: Any) -> Any:
    """Return a dataclass instance in which no field has its default value."""
    hints = typing.get_type_hints(kind)
    values = {}
    for field in dataclasses.fields(kind):
        name = field.name
        values[name] = given.pop(name) if name in given else _value(field, hints[name])
        assert values[name] is None or values[name] != field.default, (kind, name)
    assert not given, given
    return kind(**values)


def _value(field: dataclasses.Field[Any], hint: Any) -> Any:
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if origin in (types.UnionType, typing.Union):
        return _value(field, args[0])
    if origin is tuple:
        return tuple(_value(field, args[0] if arg is ... else arg) for arg in args)
    if origin is dict:
        return {_value(field, args[0]): _value(field, args[1])}
    if dataclasses.is_dataclass(hint):
        return filled(hint)
    if issubclass(hint, enum.Enum):
        return list(hint)[-1]
    number = next(_numbers)
    return {
        bool: field.default is not True,
        int: number,
        float: number + 0.5,
        str: f"{field.name}-{number}",
        types.NoneType: None,
    }[hint]


def save(name: str, content: str | dict[str, Any]) -> None:
    if isinstance(content, dict):
        content = json.dumps(content, indent=1, sort_keys=True) + "\n"
    pathlib.Path(name).write_text(content)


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
    authority = load("tls.authority")
    ca = authority.Authority.create("sample CA")
    uris = {} if COMMIT == "1175b61" else {"uris": ["urn:etcd-charm:generation:2:0a1b2c3d"]}
    cert = ca.sign("etcd-0", ["192.0.2.1", "localhost"], **uris).cert
    load("tls.store").Store(work, owner=None).publish("peer", cert, KEY, ca.cert)
    for name in ("cert.pem", "ca.pem", "facts.json"):
        save(name, (work / "peer" / name).read_text())
    csr.make = lambda *_: csr.Request(CSR, KEY)
    csr.Requests(work / "request.json").ensure("etcd-0-1a2b3c4d", ["192.0.2.1", "localhost"])
    save("request.json", (work / "request.json").read_text())


def ca_cert(name: str) -> bytes:
    return load("tls.authority").Authority.create(name).cert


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

    # A watch response with one event: key "k" is set to "v" at revision 78.
    cluster = load("etcd.protowire").fields(CLUSTER_ID)
    row = b"\x0a\x01k\x10\x4e\x18\x4e\x20\x01\x2a\x01v"
    event = b"\x12" + bytes([len(row)]) + row
    message = b"\x0a" + bytes([len(cluster)]) + cluster + b"\x5a" + bytes([len(event)]) + event
    writer = segment.Writer(pathlib.Path("segment.seg"), CLUSTER_ID, 77)
    writer.add(int(NOW) * 10**9, message)
    _, sha256 = writer.finish(filled(segment.Header, member_id=MEMBER_ID, previous="d" * 64))
    name = load("backup.archive").Segment(CLUSTER_ID, 78, 79, NOW, NOW + 1.5, sha256[:32])
    save("segment-name.txt", name.sealed(keys, NOW).name)

    module, here = load("hook.notes"), pathlib.Path()
    module.LOCAL, module.SINCE, module.JOINS = here, here / "since.json", here / "joins.json"
    notes = module.Notes("etcd/0")
    notes.note(begun=3, turn_done=5, restarted=7)
    notes.keep_known_voters(view.KnownVoters(("etcd/0", "etcd/1"), "token-1"))
    notes.remember(("founding",), NOW)
    notes.joined()


WRITERS = {"1175b61": write_1175b61, "efea249": write_efea249}

if __name__ == "__main__":
    COMMIT, source = sys.argv[1:]
    sys.path.insert(0, str(pathlib.Path(source).resolve()))
    target = pathlib.Path(__file__).resolve().parent / "samples" / COMMIT
    target.mkdir(parents=True)
    os.chdir(target)
    with tempfile.TemporaryDirectory() as directory:
        WRITERS[COMMIT](pathlib.Path(directory))
