"""A restore in place gives the same data directory as `etcdutl snapshot restore`."""

import functools
import os
import random
import shutil

import etcd_cluster
import pytest

import errors
from backup import verify
from etcd.changelog import replay
from etcd.offline import in_place, snapshot
from etcd.storage import bbolt, bbolt_writer, wal
from machine.waiting import wait_until

DATABASE = "member/snap/db"
FINISHED = b"finishedCompactRev"


def fill(client):
    """Write enough rows for a tree with several levels, and a lease."""
    for number in range(300):
        client.put(f"key-{number % 200:03}", f"{number}".ljust(2000))
    client.put("leased", "x", lease=client.grant(600))


def end_with_large_value(client):
    client.put("small", "x")
    client.put("large", os.urandom(1_000_000))


def end_with_compacted_delete(client):
    fill(client)
    client.delete("key-007")
    client.compact(client.revision(), physical=True)


def churn(client):
    """Overwrite, delete and create again some keys, with values of very different sizes."""
    chance = random.Random(1)
    for _ in range(400):
        key = f"key-{chance.randrange(90)}"
        if chance.random() < 0.2:
            client.delete(key)
        else:
            client.put(key, chance.randbytes(chance.choice((10, 10, 300, 3000, 20_000))))


def leave_empty(client):
    pass


def take_snapshot(cluster, write):
    cluster.bootstrap(1)
    write(cluster.client())
    return cluster.client().snapshot(cluster.folder / "taken.db").path


def new_nodes(cluster, count):
    nodes = [
        etcd_cluster.Node(f"new-{n}", cluster.folder / f"new-{n}", cluster.tls)
        for n in range(count)
    ]
    cluster.nodes += nodes
    return nodes, ",".join(f"{node.name}={node.peer_url}" for node in nodes)


def restorer(node, members, bump=1000):
    return functools.partial(
        snapshot.restore,
        name=node.name,
        initial_cluster=members,
        token="new",
        peer_url=node.peer_url,
        bump=bump,
        skip_hash_check=True,
    )


def read_rows(data_dir):
    return read_rows_of(data_dir / DATABASE)


def read_rows_of(database):
    with bbolt.File(database) as file:
        names = [name for name, _ in file.items(file.page(file.meta.root))]
        return {name: list(file.items(file.bucket(name))) for name in names}


def list_files(data_dir):
    return {path.relative_to(data_dir): path.stat().st_mode for path in data_dir.rglob("*")}


WRITES = [leave_empty, fill, end_with_large_value, end_with_compacted_delete]


@pytest.mark.parametrize("write", WRITES)
def test_in_place_restore_matches_etcdutl_restore(cluster, write):
    taken = take_snapshot(cluster, write)
    (node,), members = new_nodes(cluster, 1)
    for bump in (0, 1000):
        path = shutil.copy(taken, cluster.folder / "copy.db")
        inode, run_restore = path.stat().st_ino, restorer(node, members, bump)
        expected, found = cluster.folder / f"normal-{bump}", cluster.folder / f"in-place-{bump}"
        run_restore(path, expected)

        in_place.restore(path, found, run_restore)

        assert (found / DATABASE).stat().st_ino == inode
        assert read_rows(found) == read_rows(expected)
        assert list_files(found) == list_files(expected)
        assert wal.member_ids(found) == wal.member_ids(expected)
        assert wal.last_entry(found) == wal.last_entry(expected)
        bbolt_writer.check_branches(found / DATABASE)


@pytest.mark.parametrize(
    "write", [churn, *(pytest.param(each, marks=pytest.mark.slow) for each in WRITES)]
)
def test_early_compaction_gives_the_same_member_as_that_of_etcd(cluster, write):
    path = take_snapshot(cluster, write)
    revision = snapshot.revision(path)
    nodes, members = new_nodes(cluster, 2)
    restorer(nodes[0], members)(path, nodes[0].data_dir)

    in_place.restore(path, nodes[1].data_dir, restorer(nodes[1], members), compact=True)

    early = read_rows(nodes[1].data_dir)
    for node in nodes:
        node.start(initial_cluster=members, token="new")
    cluster.await_healthy(nodes=nodes)
    by_etcd = wait_until(lambda: read_compacted(cluster, nodes[0]), 30, 0.2)
    assert early[b"key"] == by_etcd[b"key"]
    assert dict(early[b"meta"])[FINISHED] == dict(by_etcd[b"meta"])[FINISHED]

    client = cluster.client(nodes[1])
    assert client.get_prefix("") == cluster.client(cluster.nodes[0]).get_prefix("")
    assert not client.has_revision(revision + 999)
    assert client.put("after", "x") == revision + 1001
    hashes = {client.hash_kv(node.client_url, revision + 1001) for node in nodes}
    assert len(hashes) == 1
    # etcd must be able to rebalance the rebuilt tree.
    for row in client.get_prefix("")[::2]:
        client.delete(row.key)
    client.compact(client.revision(), physical=True)
    client.defragment(nodes[1].client_url)
    assert client.get_prefix("") == cluster.client(nodes[0]).get_prefix("")


def read_compacted(cluster, node):
    """Return a running member's rows, or None if it is still compacting."""
    path = cluster.folder / "member.db"
    path.unlink(missing_ok=True)
    rows = read_rows_of(cluster.client(node).snapshot(path).path)
    meta = dict(rows[b"meta"])
    return rows if meta.get(FINISHED) == meta[b"scheduledCompactRev"] else None


@pytest.fixture(params=["scheduled", "tombstone removed", "finished"])
def compacting(request, cluster):
    """A snapshot whose last write is a delete, at one stage of a compaction up to that write."""
    client = cluster.bootstrap(1).client()
    for number in range(40):
        client.put(f"key-{number % 20}", "x")
    revision = client.delete("key-7")
    path = client.snapshot(cluster.folder / "taken.db").path
    mark = replay.ROW_KEY.pack(revision, b"_", 0)
    with bbolt_writer.edit(path) as editor:
        meta = dict(editor.file.items(editor.file.bucket(b"meta")))
        meta[b"scheduledCompactRev"] = mark
        if request.param == "finished":
            meta[b"finishedCompactRev"] = mark
        editor.replace(b"meta", sorted(meta.items()))
        if request.param != "scheduled":
            live = {row.mod_revision for row in client.get_prefix("")}
            rows = editor.file.items(editor.file.bucket(b"key"))
            editor.replace(b"key", [r for r in rows if int.from_bytes(r[0][:8], "big") in live])
    bbolt_writer.append_hash(path)
    assert snapshot.verify(path).revision == revision
    return path, revision


@pytest.mark.parametrize(("bump", "compact"), [(5, False), (1000, True)])
@pytest.mark.slow
def test_restore_during_compaction_bumps_revision(cluster, compacting, bump, compact):
    path, revision = compacting
    finished = dict(read_rows_of(path)[b"meta"]).get(FINISHED)
    (node,), members = new_nodes(cluster, 1)

    in_place.restore(path, node.data_dir, restorer(node, members, bump), compact=compact)

    rows = read_rows(node.data_dir)
    if compact:
        assert len(rows[b"key"]) == 19 + 1  # with the row of the new revision
    else:
        assert dict(rows[b"meta"]).get(FINISHED) == finished
    node.start(initial_cluster=members, token="new")
    cluster.await_healthy(nodes=[node])
    client = cluster.client(node)
    assert client.get_prefix("") == cluster.client(cluster.nodes[0]).get_prefix("")
    assert client.put("after", "x") == revision + bump + 1


@pytest.mark.slow
def test_backup_taken_during_compaction_passes_verification(cluster, compacting):
    path, revision = compacting
    compacted = cluster.folder / "live.db"
    bbolt_writer.copy_rows(path, compacted)
    for each in (path, compacted):
        found = verify.verify_snapshot(each, cluster.folder / "work")
        assert (found.revision, found.keys) == (revision, 19)


@pytest.mark.parametrize("compact", [False, True])
def test_damaged_key_page_is_rejected(cluster, compact):
    path = take_snapshot(cluster, fill)
    with bbolt.File(path) as file:
        first_leaf = next(file.leaves(file.bucket(b"key")))
        offset = bbolt.PAGE.unpack_from(first_leaf)[0] * file.meta.page_size
    with path.open("r+b") as raw:
        raw.seek(offset)
        raw.write(bytes(len(first_leaf)))
    (node,), members = new_nodes(cluster, 1)

    with pytest.raises(errors.BadHashError):
        in_place.restore(path, node.data_dir, restorer(node, members), compact=compact)

    assert not list(node.data_dir.parent.glob(f"{node.data_dir.name}*"))


def test_restore_falls_back_to_copying_for_unknown_bbolt_bucket(cluster, monkeypatch):
    path = take_snapshot(cluster, fill)
    before = path.read_bytes()
    monkeypatch.setattr(bbolt, "ETCD_BUCKETS", bbolt.ETCD_BUCKETS - {b"lease"})
    (node,), members = new_nodes(cluster, 1)

    in_place.restore(path, node.data_dir, restorer(node, members))

    assert path.read_bytes() == before
    assert len(read_rows(node.data_dir)[b"lease"]) == 1


def test_snapshot_file_that_is_still_open_is_not_reused_as_database(cluster):
    path = take_snapshot(cluster, leave_empty)
    (node,), members = new_nodes(cluster, 1)

    with path.open("ab") as kept:
        in_place.restore(path, node.data_dir, restorer(node, members))

        assert not os.path.samestat(os.fstat(kept.fileno()), (node.data_dir / DATABASE).stat())
