"""Replayed snapshots of short histories match etcd's hash, and altered archives do not."""

import contextlib
import shutil
import struct
import types
from typing import Any

import etcd_cluster
import hypothesis
import pytest
import recorded_history
from hypothesis import strategies as st

import errors
from backup.pitr import rebuild
from backup.pitr.archive import DamagedError
from backup.pitr.recovery_points import RebuildPlan
from etcd import proto, protowire
from etcd.changelog import kv_hash, replay, segment
from etcd.offline import snapshot
from etcd.storage import bbolt, bbolt_writer
from etcd.storage.bbolt import FormatError
from support import waiting, watch_messages

Write = dict[bytes, int | None]
"""One transaction. It maps each key to the size of its value in bytes, or to None to delete it."""
ALL = b""
"""A special key that means "delete all keys". etcd allows this in a transaction with puts."""
WRITES = st.dictionaries(
    st.sampled_from([b"\0", b"a", b"b", b"\xff" * 200, ALL]),
    st.none() | st.sampled_from([0, 1, 1300, 4000, 9000]),  # around the size of a page
    min_size=1,
)


@pytest.fixture(scope="module")
def member(etcd, tmp_path_factory):
    with contextlib.closing(etcd_cluster.Cluster(tmp_path_factory.mktemp("small"))) as made:
        yield made.bootstrap(1)


class Played:
    """Writes to an emptied store between two snapshots, with the events of each revision."""

    def __init__(self, member: etcd_cluster.Cluster, writes: list[Write]) -> None:
        self.online = online = member.clients[0]
        self.folder, self.path = member.folder, member.folder / "made"
        self.cluster_id = online.members().cluster_id
        self._write({ALL: None})
        online.compact(online.put("stays", ""), physical=True)
        self.first = online.put("first", "")
        online.snapshot(self.folder / "before", durable=False)
        watch = recorded_history.Watch(online, self.first + 1)
        watch.start()
        self.events: list[list[bytes]] = []
        for write in writes:
            if self._write(write) > self.last:
                while not (
                    encoded := protowire.get_repeated_bytes(
                        watch.responses.get(timeout=waiting.TIMEOUT)[1], 11
                    )
                ):
                    pass
                self.events.append(encoded)
        watch.close()
        online.snapshot(self.folder / "after", durable=False)

    @property
    def last(self) -> int:
        return self.first + len(self.events)

    def _write(self, write: Write) -> int:
        every = proto.DeleteRangeRequest(key=b"\0", range_end=b"\0")
        operations = [
            proto.RequestOp(
                request_delete_range=proto.DeleteRangeRequest(key=key) if key else every
            )
            if size is None or key == ALL
            else proto.RequestOp(request_put=proto.PutRequest(key=key, value=b"v" * size))
            for key, size in write.items()
        ]
        request = proto.TxnRequest(success=operations)
        return self.online.transport.call("KV/Txn", request).header.revision

    def cut(self, revision: int) -> None:
        shutil.copyfile(self.folder / "after", self.path)
        replay.truncate(self.path, revision)

    def roll(self, revision: int, events: list[list[bytes]] | None = None, **header: Any) -> None:
        archived, header = self.folder / "segment", {"cluster_id": self.cluster_id, **header}
        writer = segment.SegmentWriter(archived, header["cluster_id"], self.first)
        try:
            for each in events or self.events:
                writer.add(1, watch_messages.response(*each, **header))
            writer.finish(segment.Header(0, 1, "3", 1, "t"))
        finally:
            writer.discard()
        shutil.copyfile(self.folder / "before", self.path)
        replay.roll_forward(self.path, [archived], revision, self.cluster_id)

    def hashed(self, revision: int) -> Any:
        return self.online.hash_kv(self.online.endpoints[0], revision)


@hypothesis.settings(max_examples=30)
@hypothesis.example(writes=[{b"a": 1}, {b"b": 1, ALL: None, b"a": 0}, {b"b": 1}])
@hypothesis.given(writes=st.lists(WRITES, max_size=20))
def test_replay_matches_hash_at_every_revision(member, writes):
    played = Played(member, writes)
    for revision in range(played.first, played.last + 1):
        live = played.hashed(revision)
        for make in (played.cut, played.roll):
            make(revision)
            assert snapshot.revision(played.path) == revision
            assert kv_hash.matches_hash(played.path, revision, live.compact_revision, live.hash)


HASH = "does not match the hash"
ALTERED = {
    "a message missing": (lambda a, b, c: [a, c], {}, "is missing"),
    "messages swapped": (lambda a, b, c: [b, a, c], {}, "is missing"),
    "a log that is short": (lambda a, b, c: [a, b], {}, "no archive segment has revision"),
    "a message twice": (lambda a, b, c: [a, b, b, c], {}, "is missing"),
    "an event twice": (lambda a, b, c: [a, b + b[:1], c], {}, "duplicate change"),
    "a bit flipped": (lambda a, b, c: [a, b, [c[0][:-1] + b"w"]], {}, HASH),
    "the last event of a transaction missing": (lambda a, b, c: [a, b[:-1], c], {}, HASH),
    "a transaction in another order": (lambda a, b, c: [a, b[::-1], c], {}, HASH),
    "another timeline": (lambda *all_: all_, {"cluster_id": 9}, "belongs to cluster 9"),
    "a fork with the same token": (
        lambda a, b, c: [a, b, [c[0].replace(b"ccc", b"ddd")]],
        {},
        HASH,
    ),
    "a fragment": (lambda *all_: all_, {"fragment": True}, "in fragments"),
}


@pytest.mark.parametrize("name", ALTERED)
def test_altered_archive_is_rejected(member, name):
    played = Played(member, [{b"a": 1}, {b"a": 2, b"b": 2}, {b"ccc": 3}])
    base: Any = types.SimpleNamespace(revision=played.first, oldest_revision=played.first - 1)
    segment: Any = types.SimpleNamespace(name="segment", last=played.last)
    plan = RebuildPlan(played.last, base, (segment,))

    def restore(events: list[list[bytes]], **header: Any) -> None:
        played.roll(played.last, events, **header)
        rebuild._check_hash(played.path, plan, [played.hashed(played.last)], rebuild.SNAPSHOTS)

    restore(played.events)
    alter, header, words = ALTERED[name]
    with pytest.raises(DamagedError if words == HASH else errors.ArchiveError, match=words):
        restore(alter(*played.events), **header)


def test_bbolt_branch_page_with_one_child_is_rejected(member):
    """etcd's tools accept such a file, but etcd panics at its next compaction."""
    played = Played(member, [{b"a": 4000}] * 8)
    played.cut(played.last)
    with bbolt.File(played.path) as file:
        branch, size = file.bucket(b"key"), file.meta.page_size
        assert not bbolt.is_leaf(branch)
    with played.path.open("r+b") as file:
        file.seek(bbolt.PAGE.unpack_from(branch)[0] * size + 10)  # the page's number of children
        file.write(struct.pack("<H", 1))
    with pytest.raises(FormatError, match="one child"):
        bbolt_writer.check_branches(played.path)
