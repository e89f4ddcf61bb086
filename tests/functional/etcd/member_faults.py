"""Faults that leave a real etcd member running: diverged data and a blocked log."""

import contextlib
import os
from typing import TYPE_CHECKING

from support import bolt_edit

if TYPE_CHECKING:
    from collections.abc import Generator

    import etcd_cluster


def follower(
    cluster: etcd_cluster.Cluster, but: etcd_cluster.Node | None = None
) -> etcd_cluster.Node:
    """Return the last node that is neither the raft leader nor `but`."""
    probes = cluster.client().statuses()
    pairs = zip(cluster.nodes, (probe.status for probe in probes), strict=True)
    return [n for n, s in pairs if n is not but and s and s.leader != s.member_id][-1]


def skip_entries(cluster: etcd_cluster.Cluster, node: etcd_cluster.Node, count: int = 60) -> None:
    """Make a member skip the next `count` raft entries, then write more keys than that."""
    cluster.client(node).put("key-0", b"value")  # etcd 3.4 stores its index only with a write
    node.stop()
    bolt_edit.raise_consistent_index(node.data_dir / "member" / "snap" / "db", count)
    node.start(compare=False)
    client = cluster.client(*(other for other in cluster.nodes if other is not node))
    for number in range(count + 20):
        client.put(f"key-{number}", b"value")
    cluster.await_healthy([node])


@contextlib.contextmanager
def blocked_log(cluster: etcd_cluster.Cluster, node: etcd_cluster.Node) -> Generator[None]:
    """Hang a member as a paused journald does: its log is a full pipe that nobody reads.

    The member must not be the first node, which `Cluster.etcdctl` connects to.
    """
    node.stop()
    node.log.unlink()
    os.mkfifo(node.log)
    pipe = os.open(node.log, os.O_RDWR | os.O_NONBLOCK)
    try:
        node.start(compare=False)
        cluster.await_healthy()
        for size in (4096, 1):
            with contextlib.suppress(BlockingIOError):
                while True:
                    os.write(pipe, b"\n" * size)
        # Every member logs this request while applying it.
        cluster.etcdctl("role", "add", "reader")
        yield
    finally:
        if node.process is not None:
            node.process.kill()
        node.stop()
        os.close(pipe)
        node.log.unlink()


VALUE = b"a value that no other key has"


def corrupt_value(cluster, node) -> None:
    """Change a value in the member's database, as a failing disk does. etcd keeps running."""
    client = cluster.client(node)
    assert client.get("kept").value == VALUE, "the member must have applied all earlier writes"
    # A snapshot makes etcd commit now. A later commit would overwrite the damaged page.
    client.snapshot(node.folder / "committed.db", node.client_url)
    path = node.data_dir / "member" / "snap" / "db"
    content = path.read_bytes()
    assert VALUE in content
    with path.open("r+b") as file:
        at = content.find(VALUE)
        while at >= 0:
            file.seek(at)
            file.write(b"x")
            at = content.find(VALUE, at + 1)
