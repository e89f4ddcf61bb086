"""Backups end to end: take, upload, list, fetch and verify, also with damaged objects."""

import contextlib
import json
import os
import pathlib
import pwd
import re
import socket
import subprocess
import sys
import time
from typing import TYPE_CHECKING

import backup_parts as parts
import pytest
from single_backup import ABOUT, FOLDER, reach, stored, take

import errors
import progress
from backup import create, verify
from backup.admin import operations, output
from backup.catalog import compression
from backup.catalog import manifest as backup_manifest
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import error_map, rclone
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.restore import fetch, peer_transfer
from backup.verify import InconclusiveError, VerificationError, VerificationLimits
from cluster.model.generation import RemoteBackup, SharedFile
from etcd.offline import snapshot
from etcd.storage import snapshot_hash
from machine import files, processes
from support import waiting
from support.any_record import replace
from support.ports import closed_port

if TYPE_CHECKING:
    from collections.abc import Iterator

    from etcd.server.temporary import TemporaryMember
    from functional import signing


@pytest.fixture(scope="module")
def etcd(
    tmp_path_factory: pytest.TempPathFactory, authority: signing.Authority
) -> Iterator[TemporaryMember]:
    """Run a separate etcd, because other modules' data may not be compressible."""
    (started,) = parts.cluster(tmp_path_factory.mktemp("way"), authority)
    yield started
    started.stop()


def fill(etcd, text: str, count: int = 300) -> int:
    with etcd.client() as client:
        revision = 0
        for number in range(count):
            revision = client.put(f"/fill/{number}", text * 100)
        return revision


@pytest.mark.slow
@pytest.mark.needs("zstd")
def test_backup_is_listed_fetched_and_verified(etcd, any_remote, tmp_path):
    revision = fill(etcd, "abc")
    phases: set[str] = set()
    with progress.reporting(lambda report: phases.add(report.phase), 0.01):
        manifest = take(etcd, any_remote, tmp_path)
    backups = Catalog(any_remote, FOLDER, keys=Keys().rotated(time.time()))
    listing = backups.read()
    assert listing.manifests == (manifest,)
    assert listing.problems == ()
    assert manifest.revision >= revision
    assert manifest.highest_revision == ABOUT.highest_revision, (
        "the manifest must keep the generation's first revision"
    )
    assert manifest.compression == "zstd"
    assert manifest.members == ("etcd-0",)
    assert {"Reading the database", "Uploading the backup"} <= phases
    assert list((tmp_path / "work").iterdir()) == []

    fetched = fetch.fetch(stored(manifest), tmp_path / "got", any_remote)
    assert files.sha256(fetched.path) == manifest.sha256
    assert [p.name for p in (tmp_path / "got").iterdir()] == ["snapshot.db"]
    assert snapshot.verify(fetched.path).revision == manifest.revision

    with etcd.client() as client:
        keys = client.count()
        live = client.hash_kv(etcd.endpoint, manifest.revision)
    found = verify.verify_snapshot(fetched.path, tmp_path / "proof", manifest)
    found = verify.compare_hash(fetched.path, found, live)
    assert found.matched is True
    assert found.revision == manifest.revision
    assert found.keys == keys >= 300
    assert not (tmp_path / "proof").exists()
    backups.update_manifest(found.record(manifest, time.time()))
    assert backups.read().protected_backup.id == manifest.id
    assert backups.read().protected_backup.keys == keys


@pytest.mark.slow
def test_gzip_is_used_without_zstd(etcd, local, tmp_path, monkeypatch):
    which = processes.which
    monkeypatch.setattr(processes, "which", lambda name: None if name == "zstd" else which(name))
    fill(etcd, "gzip")
    manifest = take(etcd, local, tmp_path)
    assert manifest.compression == "gzip"
    assert manifest.file.endswith(".db.gz")
    fetch.fetch(stored(manifest), tmp_path / "got", local)


def test_random_data_is_not_compressed(tmp_path):
    (tmp_path / "random").write_bytes(parts.os.urandom(2_000_000))
    assert compression.Compressor(tmp_path / "random").finish() is None
    assert not (tmp_path / "packed").exists()


def test_compression_follows_a_growing_file(tmp_path):
    arriving, piece = tmp_path / "arriving", parts.os.urandom(1000) * 3000
    with arriving.open("wb", buffering=0) as file:
        compressor = compression.Compressor(arriving)
        for _ in range(3):
            file.write(piece)
            compressor.feed()
    whole = snapshot_hash.digest(arriving.rename(tmp_path / "complete"))
    assert compressor.finish().sha256 == files.sha256(compressor.target)
    compression.check(compressor.target, "zstd", whole.size, whole.sha256)


def test_upload_of_a_damaged_compressor_is_removed(etcd, local, tmp_path, monkeypatch):
    fill(etcd, "damaged")
    monkeypatch.setitem(compression._DECOMPRESS, "zstd", ("-q", "-c"))
    with pytest.raises(RemoteError, match="damaged copy"):
        take(etcd, local, tmp_path)
    assert not [path for path in pathlib.Path(local.settings.path).rglob("*") if path.is_file()]


@pytest.mark.slow
def test_failed_upload_leaves_no_listed_backup(etcd, s3_server, proxy, bucket, tmp_path):
    far = rclone.Remote(parts.s3_settings(bucket, proxy.port, s3_server.ca))
    proxy.fault, proxy.after = "cut-up", 1
    with pytest.raises(RemoteError):
        take(etcd, far, tmp_path)
    proxy.fault = ""
    assert Catalog(far, FOLDER).read() == Listing(())
    assert list((tmp_path / "work").iterdir()) == []


def test_defragmentation_blocks_a_backup(etcd, local, tmp_path):
    with create.member_lock(tmp_path / "lock") as alone:
        assert alone
        with pytest.raises(errors.UnreachableError, match="defragmented"):
            take(etcd, local, tmp_path, lock_timeout=0)


def test_concurrent_backup_keeps_its_files(etcd, local, tmp_path):
    work = tmp_path / "work"
    work.mkdir()
    with create.work_directory(work) as living:
        dead = work / "etcd-backup-dead"
        dead.mkdir()
        take(etcd, local, tmp_path)
        assert living.exists() and not dead.exists()


@pytest.mark.slow
def test_clusters_do_not_list_each_others_backups(etcd, local, tmp_path):
    mine = take(etcd, local, tmp_path)
    other = Catalog(local, "another")
    assert other.read().manifests == ()
    assert [m.id for m in Catalog(local, FOLDER).read().manifests] == [mine.id]


@pytest.fixture
def backed(etcd, local, tmp_path) -> tuple[Manifest, pathlib.Path]:
    """Return one backup and its folder."""
    fill(etcd, "damage")
    manifest = take(etcd, local, tmp_path)
    return manifest, tmp_path / "disk" / "backups" / FOLDER / "snapshots"


def problem(local) -> str:
    listing = Catalog(local, FOLDER).read()
    assert listing.manifests == ()
    assert len(listing.problems) == 1
    return listing.problems[0]


@pytest.mark.slow
def test_manifest_without_snapshot_is_reported(backed, local):
    manifest, folder = backed
    (folder / manifest.file).unlink()
    assert f"{manifest.file} is missing" in problem(local)


def test_orphan_snapshot_is_deleted_after_a_day(backed, local):
    manifest, folder = backed
    (folder / f"{manifest.id}.json").unlink()
    assert "no manifest yet" in problem(local)
    old = time.time() - 2 * 86400
    parts.os.utime(folder / manifest.file, (old, old))
    (later := folder / "later").touch()  # a newer object advances the store's time
    backups = Catalog(local, FOLDER)
    backups.delete_leftovers(backups.read().leftovers)
    later.unlink()
    assert backups.read() == Listing(())


def test_truncated_snapshot_is_reported(backed, local, tmp_path):
    manifest, folder = backed
    with (folder / manifest.file).open("r+b") as file:
        file.truncate(manifest.stored_size - 1)
    assert "bytes" in problem(local)
    with pytest.raises(RemoteError):
        fetch.fetch(stored(manifest), tmp_path / "got", local)


def test_altered_snapshot_is_rejected(backed, local, tmp_path):
    manifest, folder = backed
    with (folder / manifest.file).open("r+b") as file:
        file.seek(manifest.stored_size // 2)
        byte = file.read(1)
        file.seek(-1, 1)
        file.write(bytes([byte[0] ^ 255]))
    with pytest.raises(RemoteError, match="damaged") as caught:
        fetch.fetch(stored(manifest), tmp_path / "got", local)
    assert caught.value.kind is error_map.Kind.CORRUPT
    assert list((tmp_path / "got").iterdir()) == []


def test_earlier_download_is_reused_if_intact(backed, local, tmp_path):
    manifest, folder = backed
    path = fetch.fetch(stored(manifest), tmp_path / "got", local).path
    content = path.read_bytes()
    path.write_bytes(bytes(len(content)))
    assert fetch.fetch(stored(manifest), tmp_path / "got", local).path.read_bytes() == content
    (folder / manifest.file).write_bytes(bytes(manifest.stored_size))  # corrupt the stored copy
    assert fetch.fetch(stored(manifest), tmp_path / "got", local).path.read_bytes() == content


@pytest.mark.slow
def test_download_restarts_if_partial_file_has_wrong_content(backed, local, tmp_path):
    manifest, _ = backed
    (tmp_path / "got").mkdir()
    (tmp_path / "got" / f"{manifest.file}.part").write_bytes(b"x" * 1000)
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", local)
    assert files.sha256(fetched.path) == manifest.sha256


@pytest.mark.parametrize(
    "text",
    ["", "{", "[]", "{}", '{"format": 99}', json.dumps({"format": 1, "id": "x"}), "\x00\xff"],
)
@pytest.mark.slow
def test_malformed_manifest_is_reported(backed, local, text):
    manifest, folder = backed
    (folder / f"{manifest.id}.json").write_text(text)
    said = problem(local)
    assert manifest.id in said and "\n" not in said
    with pytest.raises(RemoteError):
        Catalog(local, FOLDER).manifest(manifest.id)


def test_listing_ignores_unrelated_objects(backed, local):
    manifest, folder = backed
    (folder / "holiday.jpg").write_bytes(b"x")
    listing = Catalog(local, FOLDER).read()
    assert [m.id for m in listing.manifests] == [manifest.id]
    assert listing.problems == ("holiday.jpg is not part of a backup, and is ignored",)
    assert listing.leftovers == ()


@pytest.mark.slow
def test_stale_listing_entry_does_not_hide_other_backups(etcd, swift, swift_server, tmp_path):
    gone, stays = (fill(etcd, text) and take(etcd, swift, tmp_path) for text in ("a", "b"))
    swift_server.lose(f'"id": "{gone.id}"'.encode())

    listing = Catalog(swift, FOLDER).read()
    assert listing.manifests == (stays,)
    assert f"{gone.id} cannot be used: its manifest cannot be read" in listing.problems
    with pytest.raises(RemoteError, match=gone.id):
        fetch.fetch(stored(gone), tmp_path / "got", swift)
    assert files.sha256(fetch.fetch(stored(stays), tmp_path / "got", swift).path) == stays.sha256


@pytest.mark.slow
def test_full_remote_leaves_no_listed_backup(etcd, full_disk, tmp_path):
    remote = rclone.Remote(remote_settings.from_config(str(full_disk), ""))
    fill(etcd, "x")
    ballast = full_disk / "ballast"
    for pages in range(1, 60):  # eventually only the manifest does not fit
        leave(ballast, pages * 4096)
        try:
            made = take(etcd, remote, tmp_path)
        except RemoteError as error:
            assert error.kind is error_map.Kind.FULL and "\n" not in str(error)
            assert Catalog(remote, FOLDER).read() == Listing(())
        else:
            break
    assert made.stored_size > (pages - 2) * 4096
    assert Catalog(remote, FOLDER).read().manifests == (made,)


def leave(ballast: pathlib.Path, room: int) -> None:
    """Fill a disk, leaving this many bytes free."""
    ballast.unlink(missing_ok=True)
    free = os.statvfs(ballast.parent)
    ballast.write_bytes(bytes(free.f_bavail * free.f_frsize - room))


def test_backup_changed_after_selection_is_rejected(backed, local, tmp_path):
    manifest, _ = backed
    chosen = replace(stored(manifest), sha256="0" * 64)
    with pytest.raises(RemoteError, match="was modified"):
        fetch.fetch(chosen, tmp_path / "got", local)


def test_fetch_reports_a_missing_backup(local, tmp_path):
    source = RemoteBackup(folder=FOLDER, id="20260101T000000Z-g1-r1-abcdef")
    with pytest.raises(RemoteError, match="there is no backup"):
        fetch.fetch(source, tmp_path / "got", local)


def test_verify_rejects_file_that_is_not_a_snapshot(tmp_path):
    (tmp_path / "foreign").write_bytes(b"not a snapshot" * 1000)
    with pytest.raises(errors.EtcdError):
        verify.verify_snapshot(tmp_path / "foreign", tmp_path / "proof")
    assert not (tmp_path / "proof").exists()


def test_verify_rejects_wrong_trailer_that_the_manifest_covers(backed, local, tmp_path):
    good = fetch.fetch(stored(backed[0]), tmp_path / "good", local)
    assert good.trailer_checked
    good.path.write_bytes(good.path.read_bytes()[:-4] + b"flaw")
    sha256 = snapshot_hash.digest(good.path).sha256
    packed = compression.Compressor(good.path).finish()
    manifest = replace(
        backed[0],
        sha256=sha256,
        stored_sha256=packed.sha256,
        stored_size=packed.size,
    )
    Catalog(local, "other").publish(manifest, good.path.with_name("packed"))

    bad = fetch.fetch(fetch.source_of("other", manifest), tmp_path / "bad", local)
    with pytest.raises(VerificationError, match="expected sha256"):
        verify.verify_snapshot(bad.path, tmp_path / "proof", trailer_checked=bad.trailer_checked)


def test_verify_rejects_snapshot_whose_hash_differs_from_cluster(etcd, backed, local, tmp_path):
    manifest, _ = backed
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", local)
    with etcd.client() as client:
        real = client.hash_kv(etcd.endpoint, manifest.revision)
    false = type(real)(real.hash ^ 1, real.compact_revision, real.revision)
    found = verify.verify_snapshot(fetched.path, tmp_path / "proof", manifest)
    with pytest.raises(VerificationError, match="does not match the cluster"):
        verify.compare_hash(fetched.path, found, false)


@pytest.mark.slow
def test_verify_tolerates_an_expiring_lease(etcd, local, tmp_path, leased):
    """If verification is slow, etcd deletes the leased keys and so advances its revision."""
    with etcd.client() as client:
        client.put(leased, "x", client.grant(2))
        manifest, keys = take(etcd, local, tmp_path), client.count()
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", local)
    found = verify.verify_snapshot(fetched.path, tmp_path / "proof", manifest)
    assert (found.revision, found.keys) == (manifest.revision, keys)


def test_verification_is_inconclusive_at_memory_limit(backed, local, tmp_path):
    manifest, _ = backed
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", local)
    with pytest.raises(InconclusiveError, match="memory"):
        verify.verify_snapshot(
            fetched.path, tmp_path / "proof", manifest, limits=VerificationLimits(1 << 20)
        )


def test_verification_is_inconclusive_at_time_limit(backed, local, tmp_path):
    manifest, _ = backed
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", local)
    with pytest.raises(InconclusiveError, match=r"0 s"):
        verify.verify_snapshot(
            fetched.path, tmp_path / "proof", manifest, limits=VerificationLimits(1 << 30, 0.01)
        )


def test_verification_is_inconclusive_on_full_disk(backed, local, tmp_path, full_disk):
    manifest, _ = backed
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", local)
    with pytest.raises(InconclusiveError):
        verify.verify_snapshot(fetched.path, full_disk / "proof", manifest)
    assert not (full_disk / "proof").exists()


@pytest.mark.needs("permission to mount")
def test_verification_is_inconclusive_if_disk_fills_at_etcd_start(backed, local, tmp_path):
    """The data fits, but etcd's preallocated WAL does not."""
    manifest, _ = backed
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", local)
    small = tmp_path / "small"
    small.mkdir()
    size = (manifest.size >> 20) + 8
    mount = ["mount", "-t", "tmpfs", "-o", f"size={size}m", "none", str(small)]
    subprocess.run(mount, check=True, timeout=10)
    try:
        with pytest.raises(InconclusiveError):
            verify.verify_snapshot(fetched.path, small / "proof", manifest)
        assert not (small / "proof").exists()
    finally:
        subprocess.run(["umount", str(small)], check=True, timeout=10)


def provers(folder: pathlib.Path) -> set[int]:
    """Find the user of the temporary etcd in this folder. Other tests run theirs in parallel."""
    found = set()
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            cmdline = (process / "cmdline").read_text(errors="replace")
            place = re.search(r"--config-file\0/proc/self/(fd/\d+)/", cmdline)
            if place and (process / place[1]).readlink().is_relative_to(folder):
                found.add(process.stat().st_uid)
    return found


@pytest.mark.needs("CAP_SYS_PTRACE")
def test_verify_runs_unprivileged_and_cleans_up(backed, local, tmp_path, monkeypatch):
    manifest, _ = backed
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", local)
    seen: set[int] = set()
    # This function is called while the temporary etcd is running.
    monkeypatch.setattr(
        verify, "served_revision", lambda _, revision: seen.update(provers(tmp_path)) or revision
    )
    verify.verify_snapshot(fetched.path, tmp_path / "proof", manifest)
    assert seen == {pwd.getpwnam("nobody").pw_uid}
    assert not (tmp_path / "proof").exists() and provers(tmp_path) == set()


_AS_THE_KEEPER = """
import pathlib
from machine import processes
processes.WORKER, processes.PATH = "nobody", {path!r}
from backup import verify
left = pathlib.Path({folder!r})
found = verify.verify_snapshot(pathlib.Path({snapshot!r}), left)
print(found.revision, found.memory > 0, left.exists())
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can let capabilities go")
def test_verify_works_with_keeper_capabilities(backed, local, tmp_path):
    manifest, _ = backed
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", local)
    source = pathlib.Path(verify.__file__).parent.parent
    os.chown(tmp_path, 0, 0)
    code = _AS_THE_KEEPER.format(
        path=processes.PATH, folder=str(tmp_path / "proof"), snapshot=str(fetched.path)
    )
    done = subprocess.run(
        ["setpriv", "--bounding-set=-all,+setuid,+setgid,+kill", sys.executable, "-c", code],
        env={
            **os.environ,
            "PYTHONPATH": str(source),
            "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python",
        },
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.stdout.split() == [str(manifest.revision), "True", "False"], done.stderr


def test_many_backups_are_listed_in_bulk(local, tmp_path, etcd, monkeypatch):
    manifest = take(etcd, local, tmp_path)
    folder = tmp_path / "disk" / "backups" / FOLDER / "snapshots"
    for number in range(200):
        at = manifest.taken_at - 3600 * (number + 1)
        name = backup_manifest.new_id(at, 3, 100)
        other = replace(manifest, id=name, file=name + ".db", compression="")
        other = replace(other, taken_at=at, stored_size=3)
        (folder / other.file).write_bytes(b"abc")
        (folder / f"{name}.json").write_text(other.to_json())
    started, start = [], processes.start

    def count(command, **options):
        started.append(command)
        return start(command, **options)

    monkeypatch.setattr(processes, "start", count)
    listing = Catalog(local, FOLDER, cache=tmp_path / "cache").read()
    assert 0 < len(started) < 10
    assert len(listing.manifests) == 201
    assert listing.manifests[0] == manifest


def test_shared_snapshot_is_fetched_and_checked(authority, tmp_path):
    (tmp_path / "snap.db").write_bytes(parts.os.urandom(300_000))
    mine = authority.issue("unit-0")
    at = ("127.0.0.1", "127.0.0.1", parts.port())
    served = peer_transfer.Share(tmp_path / "snap.db", *at, mine.cert, mine.key, authority.pem)
    with (tmp_path / "snap.db").open("rb") as file:
        process = subprocess.Popen(served.argv(), stdin=file, stderr=subprocess.DEVNULL)
    try:
        parts.wait_for(served.port, process)
        found = snapshot_hash.digest(tmp_path / "snap.db")
        tls = (mine.cert, mine.key, authority.pem)
        source = SharedFile(url=served.url, sha256=found.sha256, size=found.size)
        assert files.sha256(fetch.fetch(source, tmp_path / "got", tls=tls).path) == found.sha256
        wrong = replace(source, sha256="0" * 64)
        with pytest.raises(RemoteError, match="sha256"):
            fetch.fetch(wrong, tmp_path / "other", tls=tls)
    finally:
        parts.end(process)


def test_download_from_peer_bypasses_the_model_proxy(authority, tmp_path, monkeypatch):
    name = socket.gethostname()
    bind = socket.getaddrinfo(name, 0, type=socket.SOCK_STREAM)[0][4][0]
    for variable in processes.PROXIES[:2]:
        for each in (variable, variable.lower(), f"JUJU_CHARM_{variable}"):
            monkeypatch.setenv(each, f"http://127.0.0.1:{closed_port()}")
    (tmp_path / "snap.db").write_bytes(parts.os.urandom(300_000))
    found = snapshot_hash.digest(tmp_path / "snap.db")
    mine = authority.issue("unit-named", name)
    at = (name, str(bind), parts.port())
    served = peer_transfer.Share(tmp_path / "snap.db", *at, mine.cert, mine.key, authority.pem)
    with (tmp_path / "snap.db").open("rb") as file:
        process = subprocess.Popen(served.argv(), stdin=file, stderr=subprocess.DEVNULL)
    try:
        source = SharedFile(url=served.url, sha256=found.sha256, size=found.size)
        tls = (mine.cert, mine.key, authority.pem)
        assert (
            eventually(lambda: fetch.fetch(source, tmp_path / "got", tls=tls)).path.stat().st_size
            == 300_000
        )
    finally:
        parts.end(process)


def eventually(fetch):
    """Retry a call until the server listens, and return its result."""
    until = time.monotonic() + waiting.TIMEOUT
    while True:
        try:
            return fetch()
        except RemoteError:
            if time.monotonic() > until:
                raise
            time.sleep(0.2)


def by_hand(etcd, remote, tmp_path, *endpoints: str) -> operations.Operations:
    return operations.Operations(remote, FOLDER, ABOUT, tmp_path / "work", reach(etcd, *endpoints))


@pytest.mark.slow
def test_operator_creates_verifies_and_deletes_a_backup(etcd, local, tmp_path):
    fill(etcd, "by hand")
    asked = by_hand(etcd, local, tmp_path, etcd.endpoint)
    first, second = asked.create(print), asked.create(print)
    manifest, found = asked.verify(first.id)
    assert manifest == first and found.matched
    assert [each["id"] for each in output.records(asked.recovery_points().listing)] == [
        second.id,
        first.id,
    ]
    with pytest.raises(errors.BackupError, match="newest verified backup"):
        asked.delete(first.id)
    assert asked.delete("latest")[0] == second
    for wrong in ("nonsense", second.id):
        with pytest.raises(errors.BackupError, match="there is no backup"):
            asked.verify(wrong)
    assert asked.recovery_points("another").listing.manifests == ()
    with pytest.raises(errors.BackupError, match="cluster-name"):
        asked.recovery_points("../else where")
    assert list((tmp_path / "work").iterdir()) == []


def test_verify_works_without_a_cluster(etcd, local, tmp_path):
    made = take(etcd, local, tmp_path)
    _, found = by_hand(etcd, local, tmp_path).verify(made.id)
    assert found.matched is None and found.revision == made.revision  # It is unsigned.
