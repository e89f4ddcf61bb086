"""Real members with a damaged write-ahead log, or with a disk restored to an older state."""

import shutil
import signal

import etcd_cluster
import pytest

import errors
from etcd.datadir import inspection
from etcd.offline import integrity, salvage, snapshot
from etcd.server import exit_reason
from etcd.storage import wal
from support.any_record import replace

KEYS = 30


@pytest.fixture
def damaged(cluster) -> etcd_cluster.Node:
    """The only member of a cluster, stopped, with four bytes of its WAL overwritten."""
    client = cluster.bootstrap(1).client()
    for number in range(KEYS):
        client.put(f"key-{number}", f"value-{number}")
    (node,) = cluster.nodes
    node.stop()
    (log,) = wal.log_files(node.data_dir)
    with log.open("r+b") as file:
        file.seek(file.read(1 << 20).index(b"value-7"))
        file.write(b"XXXX")
    return node


def file_states(node: etcd_cluster.Node) -> dict[str, tuple[int, int]]:
    found = {str(path): path.stat() for path in node.data_dir.rglob("*")}
    return {path: (details.st_size, details.st_mtime_ns) for path, details in found.items()}


def test_salvage_uses_database_file_when_wal_is_damaged(cluster, damaged):
    failure = exit_reason.parse_failure(damaged.start().wait_end())
    assert failure is not None and failure.wal_damaged
    assert integrity.confirm_failure(failure, damaged.data_dir, None)
    announced = inspection.read_facts(damaged.data_dir)
    before = file_states(damaged)

    info = salvage.salvage(damaged.data_dir, cluster.folder / "work", allow_damaged_log=True)

    assert file_states(damaged) == before
    assert announced is not None and info.revision == announced.revision == KEYS + 1
    node = cluster.node()
    members = f"{node.name}={node.peer_url}"
    snapshot.restore(
        info.path, node.data_dir, node.name, members, "t-2", node.peer_url,
        bump=1000, skip_hash_check=True,
    )  # fmt: skip
    node.start(initial_cluster=members, token="t-2")
    cluster.await_healthy([node])
    client = cluster.client(node)
    for number in range(KEYS):
        assert client.get(f"key-{number}").value == f"value-{number}".encode()
    client.put("after", "recovery")
    assert client.revision() > KEYS + 1000


def test_salvage_needs_permission_to_drop_damaged_end_of_wal(cluster, damaged):
    """An automatic recovery must not drop the writes that only the WAL holds."""
    (log,) = wal.log_files(damaged.data_dir)
    with log.open("r+b") as file:
        file.seek(file.read(1 << 20).index(f"value-{KEYS - 1}".encode()))
        file.write(b"XXXX")
    with pytest.raises(errors.DataError, match="write-ahead log"):
        salvage.salvage(damaged.data_dir, cluster.folder / "work")


def test_salvage_fails_cleanly_when_wal_and_database_are_damaged(cluster, damaged):
    database = damaged.data_dir / "member" / "snap" / "db"
    database.write_bytes(bytes(database.stat().st_size))
    work = cluster.folder / "work"
    with pytest.raises(errors.DataError, match="restore a backup"):
        salvage.salvage(damaged.data_dir, work, allow_damaged_log=True)
    assert not list(work.iterdir())
    assert inspection.read_database_facts(damaged.data_dir).revision == 0


@pytest.mark.slow
def test_salvage_replays_intact_wal_even_if_allowed_to_drop_it(cluster):
    """Permission to drop a damaged WAL must not discard writes that an intact WAL holds."""
    client = cluster.bootstrap(1).client()
    (node,) = cluster.nodes
    node.stop()
    database = node.data_dir / "member" / "snap" / "db"
    without_key = database.read_bytes()
    node.start()
    cluster.await_healthy()
    client.put("only-in-wal", "x")
    node.stop(signal.SIGKILL)
    database.write_bytes(without_key)
    info = salvage.salvage(node.data_dir, cluster.folder / "work", allow_damaged_log=True)
    assert info.revision == 2


@pytest.mark.slow
def test_follower_with_outdated_disk_is_detected(cluster):
    cluster.bootstrap(3)
    statuses = {node: cluster.client(node).status(node.client_url) for node in cluster.nodes}
    follower = next(node for node, status in statuses.items() if status.leader != status.member_id)
    others = [node for node in cluster.nodes if node is not follower]
    client, old = cluster.client(*others), cluster.folder / "old"
    follower.stop()
    shutil.copytree(follower.data_dir, old)
    follower.start()
    cluster.await_healthy()
    for number in range(KEYS):
        client.put(f"key-{number}", "x")
    assert cluster.client(follower).get(f"key-{KEYS - 1}") is not None
    follower.stop()
    current = follower.data_dir.rename(cluster.folder / "current")
    old.rename(follower.data_dir)

    for _ in range(2):  # etcd crashes at every start, although its files look intact
        follower.log.write_text("")
        failure = exit_reason.parse_failure(follower.start().wait_end())
        assert failure is not None and failure.last_index is not None
        assert not integrity.is_wal_damaged(follower.data_dir)
        assert integrity.confirm_failure(failure, follower.data_dir, None)

    # A hook often finds that systemd has already started etcd again.
    retrying = replace(failure, retrying=True)
    assert retrying.blames_data
    follower.start()
    assert integrity.confirm_failure(retrying, follower.data_dir, None)
    assert not integrity.confirm_failure(retrying, current, None)
    follower.stop()

    client.remove(statuses[follower].member_id)
    replacement = cluster.join()
    assert cluster.client(replacement).get(f"key-{KEYS - 1}") is not None
