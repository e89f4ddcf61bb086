"""A fuzz target for each parser of untrusted input, with its seeds and its expected errors."""

from __future__ import annotations

import dataclasses
import functools
import gzip
import hashlib
import io
import json
import pathlib
import subprocess
import tarfile
import tempfile
import types
from typing import TYPE_CHECKING

import errors
from backup import keeper_files, keeper_status
from backup.catalog import compression, listing, manifest, owner, pins
from backup.catalog.manifest import Manifest
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.remote import error_map, rclone
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from backup.restore import unpacker
from etcd.changelog import segment
from etcd.changelog.segment import SegmentWriter
from etcd.client import metrics as etcd_metrics
from etcd.datadir import inspection
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import STAMP_FILE, Stamp
from etcd.offline import compaction, integrity, snapshot
from etcd.release import tarball
from etcd.server import exit_reason, service
from etcd.storage import bbolt, bbolt_writer, wal, wal_tail
from etcd.storage.bbolt import FormatError
from hook.standby import export_file
from hook.standby.export import Export
from hook.standby.export_file import ExportTextError
from machine import processes, untrusted
from machine.untrusted import InputError
from relations import certificates, s3
from relations.peer import goal_state, schema
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from support import keeper_config, kept_text, snapshot_archives, watch_messages
from tls import certificate, old_credentials
from tls.ca import CA, Pair
from tls.generation_uri import GenerationId

if TYPE_CHECKING:
    from collections.abc import Callable

SEEDS = pathlib.Path(__file__).parent / "seeds"


@dataclasses.dataclass(frozen=True)
class Target:
    """One parser to fuzz.

    Attributes:
        read: parses an input, with an empty working directory.
        seeds: returns valid inputs to mutate.
        allowed: the only exception types that `read` may raise.
    """

    read: Callable[[bytes, pathlib.Path], object]
    seeds: Callable[[], list[bytes]]
    allowed: tuple[type[Exception], ...] = ()


def _text(raw: bytes) -> str:
    return raw.decode(errors="replace")


def _owners() -> list[bytes]:
    made = Claimant("etcd", "prod", "01234567-89ab", "token").to_owner(0xABC)
    return [made.to_json().encode()]


def _read_owner(raw: bytes, _: pathlib.Path) -> None:
    owner.FolderOwner.from_json(_text(raw))


def _pins() -> list[bytes]:
    return [pins.BackupPin("before the upgrade", "etcd/0", 1_795_000_000.0).to_json().encode()]


def _read_pin(raw: bytes, _: pathlib.Path) -> None:
    found = pins.BackupPin.from_json(_text(raw))
    assert found.description.isprintable() and found.to_result()


def _keys() -> list[bytes]:
    return [Keys().rotated(0.0).to_json().encode()]


def _read_keys(raw: bytes, _: pathlib.Path) -> None:
    found = Keys.from_json(_text(raw))
    found.verify("manifest", found.sign("manifest", {"id": "a"}, 1e9))


def _manifests() -> list[bytes]:
    found = Manifest(
        id="20261121T020849Z-g1-r7-abcdef",
        file="20261121T020849Z-g1-r7-abcdef.db.zst",
        cluster_id=7, generation=1, token="t", revision=7, raft_index=9, etcd_version="3.5.16",
        storage_version="", size=1000, sha256="ab" * 32, stored_size=900,
        stored_sha256="cd" * 32, compression="zstd", keys=3, members=("etcd-0", "etcd-1"),
        taken_by="etcd/0", taken_at=1_795_000_000.0, duration=1.5, verified_at=1_795_000_100.0,
    )  # fmt: skip
    return [found.to_json().encode()]


def _read_manifest(raw: bytes, _: pathlib.Path) -> None:
    found = Manifest.from_json(_text(raw))
    # Use the manifest as `list-backups` and the keeper do.
    manifest.format_time(found.taken_at)
    manifest.format_time(found.verified_at or 0)
    assert all(part.isprintable() for part in (found.id, found.taken_by, found.etcd_version))
    assert Manifest.from_json(found.to_json()) == found


def _listings() -> list[bytes]:
    objects = [
        {"Path": f"20261121T020849Z-g1-r7-abcde{n}.{kind}", "Name": "x", "Size": 1000 + n,
         "ModTime": "2026-11-21T02:08:49.123456789Z", "IsDir": False}
        for n in range(3) for kind in ("db", "json")
    ]  # fmt: skip
    lines = ",\n".join(map(json.dumps, objects))
    return [f"[\n{lines}\n]\n".encode(), b"[\n]\n"]


class _FixedOutput(rclone.Remote):
    def __init__(self, output: bytes) -> None:
        super().__init__(RemoteSettings(config="[x]\ntype = local\n", path="x:y"))
        self._output = output

    def _run(self, *_: object, on_line: Callable[[bytes], object], **__: object) -> bytes:
        for line in self._output.split(b"\n"):
            on_line(line)
        return b""


def _read_listing(raw: bytes, _: pathlib.Path) -> None:
    found = listing.build_listing(_FixedOutput(raw).list(), {}, 1_795_000_000.0)
    assert all(problem.isprintable() for problem in found.problems)


def _bags() -> list[bytes]:
    unit = {
        "peer_url": "https://198.18.0.10:2380", "client_url": "https://[fd00::1]:2379",
        "token": "0123456789abcdef", "member_id": "8e9e05c52164694d", "started": True,
        "prepared": None, "failure": ["abc", "it failed"], "stale": False, "begun": 2,
        "facts": {"term": 2, "index": 30, "revision": 9}, "voters": ["etcd/0", "etcd/1"],
        "voters_of": "abc", "joins": 1, "member": "etcd-0", "turn_done": 3,
        "listed": "https://198.18.0.10:2380",
    }  # fmt: skip
    return [json.dumps(unit).encode()]


def _read_bag(raw: bytes, _: pathlib.Path) -> None:
    found = schema.decode_unit("etcd/1", {"unit": _text(raw)})
    texts = (
        found.peer_url,
        found.client_url,
        found.disk.token,
        found.etcd.registered_peer_url,
        found.disk.member,
    )
    assert all(text is None or text.isprintable() for text in texts)


def _records() -> list[bytes]:
    record = {
        "number": 2, "token": "0123456789abcdef", "source": "backup", "confirmed": False,
        "founders": [{"unit": "etcd/0", "peer_url": "https://198.18.0.10:2380"}],
        "detail": {"source": "remote", "folder": "a/b", "sha256": "ab" * 32, "size": "1"},
        "keep": "", "skip_backup": False,
    }  # fmt: skip
    takeover = {
        "phase": "joining",
        "cluster_id": 7,
        "version": "3.5",
        "endpoints": ["https://a:1"],
    }
    return [json.dumps(each).encode() for each in (record, {**record, "takeover": takeover})]


def _read_record(raw: bytes, _: pathlib.Path) -> None:
    bag = {"generation": _text(raw)}
    peers = types.SimpleNamespace(_bags=types.SimpleNamespace(get_app=bag.get))
    Peers._read_record(peers, "generation", schema.decode_generation)


def _goals() -> list[bytes]:
    status = {"status": "active", "since": "2026-11-21 02:08:49Z"}
    return [json.dumps({"units": {f"etcd/{n}": status for n in range(3)}}).encode()]


def _read_goals(raw: bytes, _: pathlib.Path) -> None:
    answer = subprocess.CompletedProcess([], 0, _text(raw), "")
    before, processes.hook_tool = processes.hook_tool, lambda *_, **__: answer
    try:
        goal_state.goal_state()
    finally:
        processes.hook_tool = before


@functools.cache
def _signer() -> tuple[CA, Pair]:
    made = CA.create("fuzz")
    return made, made.sign("etcd-0", ["198.18.0.10"])


def _certificates() -> list[bytes]:
    signer, pair = _signer()
    old = CA.create("other")
    return [signer.cert, pair.cert, signer.cert + old.cert, b"Certificate:\n Data:\n" + pair.cert]


def _read_authorities(raw: bytes, _: pathlib.Path) -> None:
    certificate.checked_ca_bundle(raw)


def _read_pair(raw: bytes, _: pathlib.Path) -> None:
    signer, pair = _signer()
    parts = {"cert": pair.cert, "key": pair.key, "ca": signer.cert}
    for part in parts:
        _check(**{**parts, part: raw})


def _check(cert: bytes, key: bytes, ca: bytes) -> None:
    try:
        certificate.check_pair(cert, key, ca, "etcd-0", ["198.18.0.10"])
    except certificate.CertificateError as error:
        assert "\n" not in str(error)


def _credentials() -> list[bytes]:
    signer, pair = _signer()
    parts = (signer.cert + signer.key,), (signer.cert, pair.cert, pair.key, pair.cert + pair.key)
    return [b"\0".join(each) for each in parts]


def _read_credentials(raw: bytes, _: pathlib.Path) -> None:
    fields = ("ca-crt", "peer-cert", "peer-key", "client-pem", "peer-ca-cert")
    found = old_credentials.parse(dict(zip(fields, _text(raw).split("\0"), strict=False)))
    for signer in found.signers.values():
        signer.sign("etcd-0", ["198.18.0.10"])


def _uris() -> list[bytes]:
    return [GenerationId(3, "0123456789abcdef").uri.encode(), b"urn:other:5\nspiffe://a/b"]


def _read_uris(raw: bytes, _: pathlib.Path) -> None:
    GenerationId.read(_text(raw).splitlines())


def _signed_certificates() -> list[bytes]:
    signer, pair = _signer()
    entry = {
        "certificate_signing_request": "-----BEGIN CERTIFICATE REQUEST-----",
        "certificate": pair.cert.decode(), "ca": signer.cert.decode(),
        "chain": [pair.cert.decode(), signer.cert.decode()], "revoked": False,
    }  # fmt: skip
    return [json.dumps([entry]).encode()]


def _read_signed_certificates(raw: bytes, _: pathlib.Path) -> None:
    for entry in certificates._entries(_text(raw)):
        certificates._chain(entry)


def _buckets() -> list[bytes]:
    signer, _ = _signer()
    given = {
        "bucket": "b", "access-key": "a", "secret-key": "s", "endpoint": "https://s3",
        "path": "p", "s3-uri-style": "path", "tls-ca-chain": json.dumps([signer.cert.decode()]),
    }  # fmt: skip
    return [json.dumps(given).encode()]


def _read_bucket(raw: bytes, _: pathlib.Path) -> None:
    given = {key: str(value) for key, value in untrusted.json_object(raw).items()}
    assert "\n" not in s3.read(given, "provider").message


def _read_chain(raw: bytes, _: pathlib.Path) -> None:
    given = {"bucket": "b", "access-key": "a", "secret-key": "s", "tls-ca-chain": _text(raw)}
    s3.read(given, "provider")


def _configs() -> list[bytes]:
    return [b"[s3]\ntype = s3\naccess_key_id = x\nsecret_access_key = y\n\n[b]\ntype = crypt\n"]


def _read_config(raw: bytes, _: pathlib.Path) -> None:
    remote_settings.from_config("s3:bucket", _text(raw))


def _databases() -> list[bytes]:
    return [gzip.decompress((SEEDS / "snapshot.gz").read_bytes())]


def _read_database(raw: bytes, folder: pathlib.Path) -> None:
    path = folder / "db"
    path.write_bytes(raw)
    with bbolt.File(path) as file:
        for name in (b"key", b"meta", b"alarm", b"cluster"):
            bucket = file.bucket(name)
            file.last(bucket)
            file.get(bucket, b"consistent_index")
            for _ in file.items(bucket):
                pass
        bbolt.revision(file)
        snapshot.read_extra_state(file)


def _copy_pages(raw: bytes, folder: pathlib.Path) -> None:
    (folder / "db").write_bytes(raw)
    (folder / "live").unlink(missing_ok=True)
    size, _ = bbolt_writer.copy_rows(folder / "db", folder / "live")
    assert size <= 4 * len(raw)


def _write_database(raw: bytes, folder: pathlib.Path) -> None:
    path = folder / "db"
    path.write_bytes(raw)
    try:
        bbolt_writer.bump_revision(path, 1_000_000)
        compaction.finish(path)
    finally:
        assert path.stat().st_blocks * 512 < 32 << 20
        path.unlink()


def _read_snapshot(raw: bytes, folder: pathlib.Path) -> None:
    path = folder / "db"
    path.write_bytes(raw)
    before, service.version = service.version, lambda *_: (3, 5, 16)
    try:
        snapshot.check_version(path)
    finally:
        service.version = before


def _logs() -> list[bytes]:
    return [gzip.decompress((SEEDS / "wal.gz").read_bytes())]


def _read_log(raw: bytes, folder: pathlib.Path) -> None:
    place = folder / "member" / "wal"
    place.mkdir(parents=True, exist_ok=True)
    (place / f"{0:016x}-{0:016x}.wal").write_bytes(raw)
    integrity.is_wal_damaged(folder)
    inspection.read_facts(folder)
    wal_tail.read(wal.log_files(folder), applied=1)


@functools.cache
def _segment() -> bytes:
    """Return a valid archive segment with a few writes."""
    rows = [watch_messages.put(2, b"a", b"x" * 50, lease=9), watch_messages.deletion(2, b"b")]
    with tempfile.TemporaryDirectory() as folder:
        path = pathlib.Path(folder) / "segment"
        writer = SegmentWriter(path, 7, 1)
        writer.add(5, watch_messages.response(*rows))
        writer.add(6, watch_messages.response(watch_messages.put(3, b"a")))
        writer.finish(segment.Header(7, 1, "3.5.16", 2, "t", leases={"9": 60}))
        return path.read_bytes()


def _read_segment(raw: bytes, folder: pathlib.Path) -> None:
    path = folder / "segment"
    path.write_bytes(raw)
    for _ in segment.iter_changes([path], 7, 1, 3):
        pass


def _read_unpacked_segment(raw: bytes, folder: pathlib.Path) -> None:
    _read_segment(gzip.compress(raw, 1), folder)


def _releases() -> list[bytes]:
    found = []
    for mode in ("w:gz", "w:"):
        out = io.BytesIO()
        with tarfile.open(fileobj=out, mode=mode) as archive:
            content = b"#" * 600
            digest = hashlib.sha256(content).hexdigest()
            sums = "".join(f"{digest}  x/{name}\n" for name in ("etcd", "etcdctl", "etcdutl"))
            names = ("x/README", "x/etcd", "x/etcdctl", "x/etcdutl", "x/" + "long/" * 40)
            members = {**dict.fromkeys(names, content), "x/SHA256SUMS": sums.encode()}
            for name, data in members.items():
                entry = tarfile.TarInfo(name)
                entry.size = len(data)
                archive.addfile(entry, io.BytesIO(data))
        found.append(out.getvalue())
    return found


def _read_release(raw: bytes, folder: pathlib.Path) -> None:
    path = folder / "release"
    path.write_bytes(raw)
    tarball.unpack(path, folder)


def _packed() -> list[bytes]:
    return [gzip.compress(b"snapshot " * 5000)]


def _read_packed(raw: bytes, folder: pathlib.Path) -> None:
    (folder / "p").write_bytes(raw)
    compression.decompress(folder / "p", folder / "u", "gzip", 45_000)


def _rclone_errors() -> list[bytes]:
    line = {"level": "error", "msg": "Failed to cat: 403 Forbidden", "stats": {"bytes": 5}}
    return [json.dumps(line).encode() + b"\n2026/11/21 02:08:49 ERROR : x: not found\n"]


def _read_rclone_errors(raw: bytes, _: pathlib.Path) -> None:
    error = error_map.to_error("s3:b", 1, _text(raw), ["secret-value"])
    assert str(error).isprintable()


def _etcd_log() -> list[bytes]:
    lines = [
        {"level": "warn", "msg": "rejected connection", "server-name": "x"},
        {"level": "warn", "msg": "found different hash values from remote peer",
         "remote-peer-endpoints": ["https://a"]},
        {"level": "fatal", "msg": "discovery failed", "error": "found data inconsistency"},
        {"level": "panic", "msg": "tocommit(9) is out of range [lastIndex(3)]"},
    ]  # fmt: skip
    return ["\n".join(json.dumps(line) for line in lines).encode() + b"\npanic: x\n"]


def _read_etcd_log(raw: bytes, _: pathlib.Path) -> None:
    found = exit_reason.parse_failure(_text(raw).splitlines())
    assert found is None or found.message.isprintable()


def _keeper_configs() -> list[bytes]:
    folder = pathlib.Path("/w")
    config = keeper_config.build(folder=folder, interval=60.0, retention="7d")
    return [keeper_files.INPUTS.format.encode(keeper_config.inputs(config))]


def _read_keeper_config(raw: bytes, _: pathlib.Path) -> None:
    keeper_files.INPUTS.format.decode(_text(raw).encode())


def _statuses() -> list[bytes]:
    status = keeper_config.status(
        at=1.0, unit="etcd/0", role="holder", problems=("x",), newest="n"
    )
    return [status.to_json().encode()]


def _read_status(raw: bytes, folder: pathlib.Path) -> None:
    (folder / "s").write_bytes(raw)
    status = keeper_status.FILE.at(folder / "s").read()
    status.problem_message(1e9)
    status.summary(1e9)


def _settings() -> list[bytes]:
    made = RemoteSettings(config="[x]\ntype = local\n", path="x:y", environment=(("AWS_X", "b"),))
    return [made.to_json().encode()]


def _read_settings(raw: bytes, _: pathlib.Path) -> None:
    RemoteSettings.from_json(_text(raw))


def _stamps() -> list[bytes]:
    return [STAMP_FILE.format.encode(Stamp("token", 3, 7, "etcd-0"))]


def _read_stamp(raw: bytes, folder: pathlib.Path) -> None:
    root = DataRoot(folder / "root", owner=None)
    kept = root.kept_dir / "one"
    kept.mkdir(parents=True, exist_ok=True)
    (kept / "kept.json").write_bytes(raw)
    (kept / "stamp.json").write_bytes(raw)
    root.list_retained()
    STAMP_FILE.format.decode(_text(raw).encode())


def _pages() -> list[bytes]:
    name = 'grpc_server_{}_total{{grpc_method="Snapshot",grpc_service="x",grpc_type="y"}} {}\n'
    return ["".join(name.format(kind, 3) for kind in ("started", "handled")).encode()]


def _read_page(raw: bytes, _: pathlib.Path) -> None:
    etcd_metrics.is_handling(_text(raw), "Snapshot")


def _archives() -> list[bytes]:
    """Return snapshot archives. Some are uncompressed, so that mutations reach the headers."""
    entries = {"member/snap/db": snapshot_archives.SNAPSHOT, "member/wal/" + "0" * 120: b"log"}
    tar, zipped = snapshot_archives.tar(entries), snapshot_archives.zip_(entries)
    small = {"db.gz": gzip.compress(snapshot_archives.SNAPSHOT, mtime=0)}
    seeds = [tar, zipped, snapshot_archives.tar({"a.zip": zipped}), snapshot_archives.zip_(small)]
    return seeds + [compress(tar) for compress in snapshot_archives.COMPRESSORS.values()]


def _read_archive(raw: bytes, folder: pathlib.Path) -> None:
    limits = unpacker.UnpackLimits(room=8 << 20, database=4 << 20)
    with tempfile.TemporaryFile() as file, tempfile.TemporaryDirectory(dir=folder) as name:
        file.write(raw)
        file.seek(0)
        found = unpacker.extract("input", [("", file.fileno())], pathlib.Path(name), limits)
        assert [path.name for path in pathlib.Path(name).iterdir()] == [unpacker.DATABASE]
    assert found.name.isprintable()


def _exports() -> list[bytes]:
    """Return exports in both formats, as people keep them."""
    samples = SEEDS.parents[1] / "unit" / "hook" / "standby_samples"
    texts = [(samples / f"export-{release}.txt").read_text() for release in ("2.1", "2.2")]
    return [change(text).encode() for text in texts for change in kept_text.CHANGES.values()]


def _read_export(raw: bytes, _: pathlib.Path) -> None:
    found = Export.from_text(kept_text.through_juju(raw))
    assert Export.from_text(found.to_text()) == found


def _export_contents() -> list[bytes]:
    return [export_file.read(_text(each)) for each in _exports()[-1:]]


def _read_export_content(raw: bytes, _: pathlib.Path) -> None:
    assert Export.from_text(export_file.write(raw)).primary.to_json()


TARGETS = {
    "manifest": Target(_read_manifest, _manifests, (ValueError,)),
    "owner": Target(_read_owner, _owners, (ValueError,)),
    "pin": Target(_read_pin, _pins, (ValueError,)),
    "keys": Target(_read_keys, _keys, (ValueError,)),
    "export": Target(_read_export, _exports, (ExportTextError,)),
    "export, unpacked": Target(_read_export_content, _export_contents, (ExportTextError,)),
    "listing": Target(_read_listing, _listings, (RemoteError,)),
    "rclone errors": Target(_read_rclone_errors, _rclone_errors),
    "compressed backup": Target(_read_packed, _packed, (RemoteError,)),
    "peer databag": Target(_read_bag, _bags, (PeerError,)),
    "generation record": Target(_read_record, _records, (PeerError,)),
    "goal state": Target(_read_goals, _goals, (PeerError,)),
    "authorities": Target(_read_authorities, _certificates, (certificate.CertificateError,)),
    "certificate": Target(_read_pair, _certificates),
    "takeover credentials": Target(
        _read_credentials, _credentials, (certificate.CertificateError,)
    ),
    "certificate URIs": Target(_read_uris, _uris),
    "signed certificates": Target(
        _read_signed_certificates, _signed_certificates, (certificate.CertificateError,)
    ),
    "s3 relation": Target(_read_bucket, _buckets, (InputError,)),
    "tls-ca-chain": Target(_read_chain, _certificates),
    "rclone-config": Target(_read_config, _configs, (RemoteError,)),
    "bolt": Target(_read_database, _databases, (FormatError,)),
    "bolt writer": Target(_write_database, _databases, (FormatError,)),
    "live pages": Target(_copy_pages, _databases, (FormatError,)),
    "snapshot": Target(_read_snapshot, _databases, (errors.SnapshotError,)),
    "snapshot archive": Target(_read_archive, _archives, (unpacker.UnpackError,)),
    "log": Target(_read_log, _logs, (ValueError, errors.DataError)),
    "segment": Target(_read_segment, lambda: [_segment()], (errors.ArchiveError,)),
    "segment, unpacked": Target(
        _read_unpacked_segment, lambda: [gzip.decompress(_segment())], (errors.ArchiveError,)
    ),
    "release": Target(_read_release, _releases, (errors.InstallError,)),
    "etcd journal": Target(_read_etcd_log, _etcd_log),
    "keeper config": Target(_read_keeper_config, _keeper_configs, (ValueError,)),
    "keeper status": Target(_read_status, _statuses),
    "remote settings": Target(_read_settings, _settings, (RemoteError,)),
    "stamp": Target(_read_stamp, _stamps, (ValueError,)),
    "metrics page": Target(_read_page, _pages),
}


def scratch() -> tempfile.TemporaryDirectory[str]:
    """Return a temporary directory for one input's files, in `/dev/shm` if that exists."""
    shared = pathlib.Path("/dev/shm")
    return tempfile.TemporaryDirectory(dir=shared if shared.is_dir() else None)
