"""Real members' data directories: inspection, snapshots, restores, salvage and exit reasons."""

import contextlib
import pathlib
import random
import shutil
import signal
import subprocess
import time

import etcd_cluster
import pytest

import errors
from cluster.analysis import revision_bump
from cluster.model import generation
from cluster.model.generation import Generation, SourceDetail
from etcd import proto
from etcd.datadir import inspection
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.offline import integrity, salvage, snapshot
from etcd.server import exit_reason, service
from etcd.server.config import InitialClusterState
from etcd.server.exit_reason import ExitReason, FailureKind
from etcd.storage import bbolt
from etcd.storage import wal as storage_wal
from support import waiting

BAD_WAL = FailureKind.BAD_WAL


@pytest.fixture
def one(cluster):
    """A one-member cluster with 30 keys."""
    cluster.bootstrap(1)
    client = cluster.client()
    for number in range(30):
        client.put(f"key-{number:02}", f"value-{number}")
    return cluster


def taken(cluster) -> pathlib.Path:
    path = cluster.folder / "taken.db"
    cluster.client().snapshot(path)
    return path


def restarted(cluster, directory, token="t-2", at="again", **options):
    node = etcd_cluster.Node("etcd-0", cluster.folder / at, cluster.tls)
    cluster.nodes.append(node)
    snapshot.restore(
        directory, node.data_dir, "etcd-0", f"etcd-0={node.peer_url}", token, node.peer_url,
        **options,
    )  # fmt: skip
    node.start(initial_cluster=f"etcd-0={node.peer_url}", token=token)
    cluster.await_healthy(nodes=[node])
    return cluster.client(node), node


def test_facts_read_from_disk_match_member_status(one):
    client = one.client()
    status, revision = client.status(), client.revision()
    membership = client.members()
    one.nodes[0].stop()
    facts = inspection.read_facts(one.nodes[0].data_dir)
    assert facts is not None
    assert facts.revision == revision
    assert facts.term >= status.raft_term and facts.index >= status.raft_index
    assert facts.index <= status.raft_index + 3
    assert storage_wal.member_ids(one.nodes[0].data_dir) == (
        membership.members[0].id,
        membership.cluster_id,
    )


def test_reading_data_directory_does_not_disturb_running_member(one):
    facts = inspection.read_facts(one.nodes[0].data_dir)
    assert facts is not None and facts.index > 30
    one.client().put("still", "there")


def test_only_complete_records_count_in_partly_written_wal(one):
    one.nodes[0].stop(signal.SIGKILL)
    log = sorted((one.nodes[0].data_dir / "member" / "wal").glob("*.wal"))[-1]
    before = inspection.read_facts(one.nodes[0].data_dir)
    content = log.read_bytes()
    end = len(content.rstrip(b"\0"))
    with log.open("r+b") as file:
        file.truncate(end - 5)
    after = inspection.read_facts(one.nodes[0].data_dir)
    assert before is not None and after is not None
    assert before.index - 2 <= after.index <= before.index


def test_data_of_lagging_follower_ranks_below_the_others(cluster):
    cluster.bootstrap(3)
    cluster.nodes[2].stop()
    client = cluster.client(*cluster.nodes[:2])
    for number in range(20):
        client.put(f"{number}", "x")
    for node in cluster.nodes[:2]:
        node.stop()
    facts = [inspection.read_facts(node.data_dir) for node in cluster.nodes]
    assert facts[2] < min(facts[0], facts[1])  # type: ignore[operator,type-var]


def test_missing_data_directory_gives_no_facts(tmp_path):
    assert inspection.read_facts(tmp_path) is None
    assert storage_wal.member_ids(tmp_path) is None
    assert not inspection.has_data(tmp_path)


def test_verify_describes_snapshot(one):
    client = one.client()
    download = client.snapshot(one.folder / "taken.db")
    info = snapshot.verify(download.path)
    assert (info.size, info.sha256) == (download.size, download.sha256)
    assert info.revision == client.revision() == 31
    assert info.hashed and not info.extra_state


def test_restored_cluster_has_the_keys(one):
    path = taken(one)
    client = one.client()
    old = client.members().cluster_id
    client.put("later", "lost")
    restored, node = restarted(one, path, bump=1000)
    assert restored.get("later") is None
    assert restored.get("key-07").value == b"value-7"
    assert restored.members().cluster_id != old
    assert restored.revision() == 1031
    with pytest.raises(errors.CompactedError):
        online_at(restored, 20)
    with pytest.raises(errors.CompactedError):
        online_at(restored, 1030)
    assert restored.put("after", "x") == 1032
    with pytest.raises(errors.TargetError, match="not empty"):
        snapshot.restore(path, node.data_dir, "etcd-0", "etcd-0=https://127.0.0.1:1", "t", "x")


def online_at(client, revision):
    request = proto.RangeRequest(key=b"key-01", revision=revision)
    return client.transport.call("KV/Range", request)


def test_restored_members_form_one_cluster(one):
    path = taken(one)
    initial_members = [
        etcd_cluster.Node(f"etcd-{i}", one.folder / f"new-{i}", one.tls) for i in range(2)
    ]
    one.nodes += initial_members
    listed = ",".join(f"{n.name}={n.peer_url}" for n in initial_members)
    for node in initial_members:
        snapshot.restore(path, node.data_dir, node.name, listed, "t-9", node.peer_url)
        node.start(initial_cluster=listed, token="t-9")
    one.await_healthy(nodes=initial_members)
    client = one.client(*initial_members)
    assert len(client.members().members) == 2
    hashes = {client.hash_kv(n.client_url, client.revision()).hash for n in initial_members}
    assert len(hashes) == 1


def flip(path: pathlib.Path, at: int) -> None:
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)
        file.seek(at)
        file.write(bytes([byte[0] ^ 0xFF]))


def cut(path: pathlib.Path, size: int) -> None:
    with path.open("r+b") as file:
        file.truncate(size)


def test_verify_error_describes_the_damage(one):
    good = taken(one)
    size = good.stat().st_size

    def copy() -> pathlib.Path:
        return pathlib.Path(shutil.copy(good, one.folder / "bad.db"))

    with pytest.raises(errors.SnapshotError, match="does not exist"):
        snapshot.verify(one.folder / "none")
    with pytest.raises(errors.SnapshotError, match="not a file"):
        snapshot.verify(one.folder)
    bad = copy()
    cut(bad, size - 10)
    with pytest.raises(errors.SnapshotError, match="truncated"):
        snapshot.verify(bad)
    bad = copy()
    cut(bad, size // 2)
    with pytest.raises(errors.SnapshotError, match="truncated"):
        snapshot.verify(bad)
    bad = copy()
    cut(bad, size - 32)
    with pytest.raises(errors.BadHashError, match="allow-missing-hash"):
        snapshot.verify(bad)
    assert snapshot.verify(bad, allow_missing_hash=True).revision == 31
    bad = copy()
    flip(bad, size - 5000)
    with pytest.raises(errors.BadHashError, match="does not match"):
        snapshot.verify(bad)
    bad.write_bytes(b"")
    with pytest.raises(errors.SnapshotError, match="empty"):
        snapshot.verify(bad)
    bad.write_bytes(b"\x1f\x8b" + b"x" * 100)
    with pytest.raises(errors.ForeignFileError):
        snapshot.verify(bad)
    bad.write_bytes(b"not a snapshot" * 4000)
    with pytest.raises(errors.ForeignFileError, match="not an etcd snapshot"):
        snapshot.verify(bad)
    road = r"taken from etcd 3\.\d.*but etcd 3\.3\.0 .* `upgrade`"
    with pytest.raises(errors.SnapshotError, match=road):
        snapshot.verify(good, (3, 3, 0))


def test_verify_raises_only_charm_errors(one, monkeypatch):
    good = taken(one).read_bytes()[:-32]
    monkeypatch.setattr(snapshot, "_status", lambda _: {})
    dice = random.Random(7)
    bad = one.folder / "bad.db"
    for _ in range(400):
        content = bytearray(good)
        for _ in range(dice.choice((1, 3, 20))):
            content[dice.randrange(len(content))] = dice.randrange(256)
        if dice.random() < 0.3:
            del content[dice.randrange(len(content)) :]
        bad.write_bytes(content)
        with contextlib.suppress(errors.SnapshotError):
            snapshot.verify(bad, allow_missing_hash=True)


def test_verify_finds_damaged_tree(one):
    content = bytearray(taken(one).read_bytes()[:-32])
    with bbolt.File(one.folder / "taken.db") as file:
        leaf = content.index(file.bucket(b"key") or b"none")
    content[leaf + 8 : leaf + 10] = b"\x10\x00"
    bad = one.folder / "bad.db"
    bad.write_bytes(content)
    with pytest.raises(errors.SnapshotError, match="damaged"):
        snapshot.verify(bad, allow_missing_hash=True)


@pytest.mark.parametrize("allowed", [False, True])
def test_partly_written_database_is_always_rejected(one, allowed):
    content = bytearray(taken(one).read_bytes()[:-32])
    with bbolt.File(one.folder / "taken.db") as file:
        root, size = file.meta.root, file.meta.page_size
    torn = one.folder / "torn.db"
    for page in (bytes(size), content[:size]):  # a page from another transaction replaces the root
        content[root * size : (root + 1) * size] = page
        torn.write_bytes(content)
        with pytest.raises(errors.BadHashError, match="copied while etcd") as caught:
            snapshot.verify(torn, allow_missing_hash=allowed)
        assert "allow-missing-hash" not in str(caught.value)


def test_database_file_of_a_member_is_restored_only_if_allowed(one):
    one.nodes[0].stop()
    copy = shutil.copy(one.nodes[0].data_dir / "member" / "snap" / "db", one.folder / "db")
    with pytest.raises(errors.BadHashError, match="copy of a member's database"):
        snapshot.verify(pathlib.Path(copy))
    info = snapshot.verify(pathlib.Path(copy), allow_missing_hash=True)
    assert not info.hashed and info.revision == 31
    restored, _ = restarted(one, pathlib.Path(copy), skip_hash_check=True)
    assert restored.get("key-29").value == b"value-29"


def test_salvage_keeps_acknowledged_writes(cluster):
    cluster.bootstrap(3)
    client = cluster.client()
    for number in range(50):
        client.put(f"{number}", "x")
    for node in cluster.nodes:
        node.stop(signal.SIGKILL)
    survivor = max(cluster.nodes, key=lambda n: inspection.read_facts(n.data_dir))  # type: ignore[arg-type,return-value]
    before = sorted(p.stat().st_mtime_ns for p in survivor.data_dir.rglob("*"))
    info = salvage.salvage(survivor.data_dir, cluster.folder / "work")
    assert sorted(p.stat().st_mtime_ns for p in survivor.data_dir.rglob("*")) == before
    assert info.revision == 51
    assert [p.name for p in (cluster.folder / "work").iterdir()] == ["salvage.db"]
    restored, _ = restarted(cluster, info.path)
    assert restored.get("49") is not None
    assert [m.name for m in restored.members().members] == ["etcd-0"]


def test_salvage_reports_damaged_database(one):
    one.nodes[0].stop()
    database = one.nodes[0].data_dir / "member" / "snap" / "db"
    database.write_bytes(b"\0" * database.stat().st_size)
    with pytest.raises(errors.DataError, match="database file cannot be used"):
        salvage.salvage(one.nodes[0].data_dir, one.folder / "work")
    with pytest.raises(errors.DataError, match="cannot be read"):
        inspection.read_facts(one.nodes[0].data_dir)


def test_restored_alarms_can_be_disarmed(cluster):
    cluster.bootstrap(1, quota_bytes=16 * 1024 * 1024)
    client = cluster.client()
    with pytest.raises(errors.NoSpaceError):
        for _ in range(40):
            client.put("big", b"x" * 1_000_000)
    path = taken(cluster)
    assert snapshot.verify(path).extra_state == "alarms"
    restored, _ = restarted(cluster, path)
    assert restored.alarms()
    restored.disarm()
    restored.put("a", "b")


def test_bbolt_reader_agrees_with_etcd(one):
    path = taken(one)
    with bbolt.File(path) as file:
        rows = list(file.items(file.bucket(b"key")))
        assert len(rows) == 30
        assert file.last(file.bucket(b"key")) == rows[-1]
        for key, value in rows:
            assert file.get(file.bucket(b"key"), key) == value
        assert file.get(file.bucket(b"key"), b"none") is None
        assert file.bucket(b"none") is None


def test_exit_caused_by_member_removal_is_recognised(cluster):
    cluster.bootstrap(2)
    joined = cluster.join()
    client = cluster.client(*cluster.nodes[:2])
    member = next(m for m in client.members().members if m.name == joined.name)
    joined.stop()
    client.remove(member.id)
    joined.start()
    found = exit_reason.parse_failure(joined.wait_end())
    assert found is not None and found.kind is FailureKind.REMOVED
    listed = {m.id for m in client.members().members}
    assert integrity.confirm_failure(found, joined.data_dir, listed)
    assert not integrity.confirm_failure(found, joined.data_dir, listed | {member.id})
    assert not integrity.confirm_failure(found, joined.data_dir, None)


def test_exit_caused_by_damaged_data_is_recognised(one):
    node = one.nodes[0]
    node.stop()
    wal = sorted((node.data_dir / "member" / "wal").glob("*.wal"))[-1]
    good = wal.read_bytes()
    flip(wal, good.index(b"value-7"))
    failure = ended(node)
    assert failure.kind is FailureKind.BAD_WAL, failure
    assert integrity.confirm_failure(failure, node.data_dir, None)
    wal.write_bytes(good)
    assert not integrity.confirm_failure(failure, node.data_dir, None)
    node.log.write_text("")
    database = node.data_dir / "member" / "snap" / "db"
    good = database.read_bytes()
    database.write_bytes(b"\0" * 16384 + good[16384:])
    failure = ended(node)
    assert failure.kind is FailureKind.CORRUPT, failure
    assert integrity.confirm_failure(failure, node.data_dir, None)
    database.write_bytes(good)
    assert not integrity.confirm_failure(failure, node.data_dir, None)
    assert not integrity.confirm_failure(
        ExitReason(BAD_WAL, "", last_index=2), node.data_dir, None
    )
    _, last = storage_wal.last_entry(node.data_dir)
    assert integrity.confirm_failure(ExitReason(BAD_WAL, "", last_index=last), node.data_dir, None)


@pytest.mark.slow
def test_exit_caused_by_any_damaged_wal_byte_is_recognised(one):
    """etcd's error depends on the damaged byte: a length, a tag, a type or a checksum."""
    node = one.nodes[0]
    node.stop()
    (log,) = storage_wal.log_files(node.data_dir)
    good, ends = log.read_bytes(), [0, *(record.end for record in storage_wal.records(log))]
    owner, entry = ends[1], ends[-8]  # the second record holds the member ID
    served = 0
    for at in (*range(owner + 8, owner + 16), *range(entry, entry + 24)):
        flip(log, at)
        node.start()
        if serves(one):
            node.stop()
            served += 1
        else:
            failure = exit_reason.parse_failure(node.wait_end())
            assert failure is not None and failure.kind is BAD_WAL, (at, failure)
            assert integrity.confirm_failure(failure, node.data_dir, None), (at, failure)
        log.write_bytes(good)
        node.log.write_text("")
    assert served < 12  # etcd treats some bad bytes as a torn write


@pytest.mark.parametrize("damage", ["no log", "a gap", "no database", "an old database"])
def test_missing_or_outdated_file_is_recognised_as_damage(cluster, damage):
    cluster.bootstrap(1, snapshot_count=10, quota_bytes=2**30)
    node, client = cluster.nodes[0], cluster.client()
    old = None
    for number in range(60):
        client.put(f"key-{number}", "x" * 1000)
        if number == 3:
            node.stop()
            old = (node.data_dir / "member" / "snap" / "db").read_bytes()
            assert not integrity.is_database_damaged(node.data_dir)
            node.start()
            cluster.await_healthy()
    node.stop()
    assert not integrity.is_wal_damaged(node.data_dir) and not integrity.is_database_damaged(
        node.data_dir
    )
    (log,) = storage_wal.log_files(node.data_dir)
    database = node.data_dir / "member" / "snap" / "db"
    if damage == "no log":
        log.unlink()
    elif damage == "a gap":
        log.rename(log.with_name(f"{2:016x}-{5000:016x}.wal"))
    elif damage == "no database":
        database.unlink()
    else:
        database.write_bytes(old)
    of_log = damage in ("no log", "a gap")
    assert integrity.is_wal_damaged(node.data_dir) is of_log
    assert integrity.is_database_damaged(node.data_dir) is not of_log


@pytest.mark.needs("openssl")
def test_crafted_tls_server_name_in_log_cannot_fake_an_exit_reason(
    one,
):
    """Any client can try this without a certificate, because etcd logs rejected server names."""
    node = one.nodes[0]
    host, _, port = node.client_url.removeprefix("https://").rpartition(":")
    removed = "the member has been permanently removed from the cluster"
    names = (removed, "wal: crc mismatch", "invalid database", "panic: freepages: ")
    names += ("\u2028panic: freepages: ", "\x85panic: tocommit(9) is out of range [lastIndex(4)]")
    for name in names:
        for target in (node.client_url, node.peer_url):
            port = target.rpartition(":")[2]
            subprocess.run(
                ["openssl", "s_client", "-connect", f"{host}:{port}", "-servername", name],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=20,
                check=False,
            )
    eventually(lambda: all(name in node.log.read_text() for name in names))
    node.stop()
    assert exit_reason.parse_failure(exit_reason.split_lines(node.log.read_text())) is None
    node.tls.cert.write_text("nonsense")
    failure = ended(node)
    assert failure.kind is FailureKind.CERTIFICATE, failure


def eventually(check) -> None:
    until = time.monotonic() + waiting.TIMEOUT
    while not check():
        assert time.monotonic() < until
        time.sleep(0.05)


def test_exit_caused_by_bad_certificate_is_recognised(one):
    node = one.nodes[0]
    node.stop()
    node.tls.cert.write_text("nonsense")
    failure = ended(node)
    assert failure.kind is FailureKind.CERTIFICATE, failure
    node.tls.cert.unlink()
    node.log.write_text("")
    failure = ended(node)
    assert failure.kind is FailureKind.CERTIFICATE, failure


def test_exit_caused_by_port_in_use_is_recognised(one):
    other = etcd_cluster.Node("other", one.folder / "other", one.tls)
    one.nodes.append(other)
    taken_url = (one.nodes[0].client_url,)
    other.start(
        listen_client_urls=taken_url,
        initial_cluster=f"other={other.peer_url}",
        initial=InitialClusterState.NEW,
    )
    found = exit_reason.parse_failure(other.wait_end())
    assert found is not None and found.kind is FailureKind.ADDRESS, found


def test_exit_caused_by_member_mismatch_is_recognised(one):
    other = one.node()
    other.start(
        initial_cluster=f"{other.name}={other.peer_url},etcd-0={one.nodes[0].peer_url}",
    )
    found = exit_reason.parse_failure(other.wait_end())
    assert found is not None and found.kind is FailureKind.MISMATCH, found


def serves(cluster: etcd_cluster.Cluster) -> bool:
    """Return True if the only member responds, or False if it exits."""
    process = cluster.nodes[0].process
    while process is not None and process.poll() is None:
        with contextlib.suppress(errors.EtcdError):
            return bool(cluster.client().get("key-00"))
        time.sleep(0.1)
    return False


def ended(node: etcd_cluster.Node) -> ExitReason:
    node.start()
    lines = node.wait_end()
    found = exit_reason.parse_failure(lines)
    assert found is not None, lines[-5:]
    return found


@pytest.mark.parametrize("keys", [0, 1, 30, 300])
@pytest.mark.slow
def test_own_revision_bump_matches_etcdutl(cluster, keys):
    cluster.bootstrap(1)
    client = cluster.client()
    batch = "x" * 2000
    for number in range(keys):
        client.put(f"key-{number:04}", batch)
    path = taken(cluster)
    revision = client.revision()
    hashes = []
    for attempt, with_tool in enumerate((False, True)):
        if with_tool and (service.version() < (3, 5, 10) or keys == 0):
            continue  # an empty store has revision 0 for etcdutl, but 1 for etcd
        node = etcd_cluster.Node("etcd-0", cluster.folder / f"r{attempt}", cluster.tls)
        cluster.nodes.append(node)
        listed = f"etcd-0={node.peer_url}"
        if with_tool:
            flags = [f"--data-dir={node.data_dir}", "--name=etcd-0", f"--initial-cluster={listed}"]
            flags += [f"--initial-advertise-peer-urls={node.peer_url}", "--mark-compacted"]
            command = [*snapshot._tool_command(), "snapshot", "restore", str(path), *flags]
            snapshot._run_tool([*command, "--bump-revision=1000000"], "The restore failed", 0)
        else:
            snapshot.restore(path, node.data_dir, "etcd-0", listed, "t", node.peer_url, 1_000_000)
        database = node.data_dir / "member" / "snap" / "db"
        assert snapshot.verify(database, allow_missing_hash=True).revision == revision + 1_000_000
        node.start(initial_cluster=listed, token="t")
        cluster.await_healthy(nodes=[node])
        restored = cluster.client(node)
        assert len(restored.get_prefix("")) == keys
        assert restored.put("after", "x") == revision + 1_000_001
        hashes.append(restored.hash_kv(node.client_url).hash)
        restored.compact(restored.revision(), physical=True)
        restored.defragment(node.client_url)
        node.stop()
        node.start()
        cluster.await_healthy(nodes=[node])
        assert len(restored.get_prefix("")) == keys + 1
    assert len(set(hashes)) == 1


def watched(cluster, node, revision: int) -> str:
    """Return the response to a watch that resumes at this revision."""
    asked = [
        str(service.binary("etcdctl")), f"--endpoints={node.client_url}", "watch", "key-00",
        f"--rev={revision}", f"--cacert={cluster.tls.ca}", f"--cert={cluster.tls.cert}",
        f"--key={cluster.tls.key}",
    ]  # fmt: skip
    reported = subprocess.run(  # a watch with no events blocks
        asked, capture_output=True, text=True, timeout=60, check=False,
        env={"PATH": "/usr/bin:/bin", "ETCDCTL_API": "3"},
    )  # fmt: skip
    return reported.stdout + reported.stderr


def test_old_watches_get_compacted_error_after_second_restore(one):
    path = taken(one)
    snapshotted = snapshot.verify(path).revision
    begins = revision_bump.first_revision(snapshot=snapshotted, live=one.client().revision())
    first, node = restarted(one, path, bump=begins - snapshotted)
    assert first.revision() == begins
    newest = [first.put("key-00", f"of the first {number}") for number in range(3)][-1]
    assert newest == begins + 3
    node.stop()  # from here on, use only the generation record and the disk

    record = Generation(
        2, "t-2", generation.Source.BACKUP, (), SourceDetail(first_revision=begins)
    )
    facts = inspection.read_facts(node.data_dir)
    again = revision_bump.first_revision(snapshot=snapshotted, disks=[facts], record=record)
    assert again > newest + revision_bump.MARGIN - 10
    second, node = restarted(one, path, token="t-3", at="third", bump=again - snapshotted)
    assert second.revision() == again
    second.put("key-00", "of the second")
    for seen in (snapshotted, begins, newest, newest + 1):
        assert "required revision has been compacted" in watched(one, node, seen)


def test_restore_works_at_highest_safe_revision(one):
    path = taken(one)
    for attempt in range(2):  # the second restore uses a snapshot of the first
        before = snapshot.verify(path).revision
        begins = revision_bump.LIMIT - (2 - attempt) * revision_bump.MARGIN
        client, node = restarted(one, path, at=f"far-{attempt}", bump=begins - before)
        assert client.revision() == begins
        assert client.put("key-00", "after") == begins + 1
        assert client.get("key-00").value == b"after"
        client.compact(begins + 1, physical=True)
        path = one.folder / f"far-{attempt}.db"
        client.snapshot(path)
        node.stop()
        node.start()
        one.await_healthy(nodes=[node])
        assert client.put("key-00", "later") == begins + 2


def test_member_that_failed_to_join_counts_as_having_no_data(cluster, tmp_path):
    """etcd creates an empty database before it learns that the member list has changed."""
    cluster.bootstrap(1)
    root = DataRoot(tmp_path / "root", owner=None)
    root.ensure()
    stamp = Stamp("t-1", 1, None, "etcd-1")
    node = cluster.node(initial=InitialClusterState.EXISTING)
    there = f"{cluster.nodes[0].name}={cluster.nodes[0].peer_url}"
    node.start(
        data_dir=root.create_current(stamp), initial_cluster=f"{there},etcd-1={node.peer_url}"
    ).process.wait(waiting.TIMEOUT)
    assert [path.name for path in root.etcd_dir.rglob("*") if path.is_file()] == ["db"]
    assert root.inspect_disk().token is None
    root.create_current(stamp)
    assert not list(root.etcd_dir.iterdir())


def test_database_without_wal_counts_as_data(cluster, tmp_path):
    cluster.bootstrap(1)
    cluster.client().put("kept", "value")
    cluster.nodes[0].stop()
    root = DataRoot(tmp_path / "root", owner=None)
    root.ensure()
    place = root.create_current(Stamp("t-1", 1, None, "etcd-0")) / "member" / "snap"
    place.mkdir(parents=True)
    shutil.copy(cluster.nodes[0].data_dir / "member" / "snap" / "db", place)
    assert root.inspect_disk().token == "t-1"
