"""The generated messages, and the hand-written protobuf code compared with them."""

from __future__ import annotations

import generate_proto
import pytest
import releases
from hypothesis import given, settings
from hypothesis import strategies as st

import errors
from etcd import proto
from etcd.changelog import events
from etcd.client import bulk, responses
from etcd.storage import wal
from support import wal_files

HEAD, *DEFINITIONS = (generate_proto.TARGET / "definitions.txt").read_text().splitlines()
POSITIVE = st.integers(1, 2**63 - 1)
UNSIGNED = st.integers(0, 2**64 - 1)
LONG = st.just(b"0" * 200)  # Its length takes two bytes, and `0` is also the tag of a lease.
DATA = st.binary() | LONG
KEY_VALUES = st.fixed_dictionaries(
    {
        "key": st.binary(min_size=1) | LONG,
        "value": DATA,
        "create_revision": POSITIVE,
        "mod_revision": POSITIVE,
        "version": POSITIVE,
        "lease": st.just(0) | st.integers(-(2**63), 2**63 - 1),
    }
).map(lambda fields: proto.KeyValue(**fields))
briefly = settings(max_examples=30, deadline=None)


class Transport:
    """Returns the given responses in turn, and keeps the serialized requests."""

    endpoints = ("https://a",)

    def __init__(self, *replies):
        self._replies, self.requests = iter(replies), []

    def failover(self, attempt, timeout):
        return attempt(self.endpoints[0], timeout)

    def send(self, _endpoint, _method, request, _timeout, **_):
        self.requests.append(request)
        return next(self._replies).SerializeToString()


def encoded(message) -> memoryview:
    return memoryview(message.SerializeToString())


def test_definitions_name_the_pinned_release():
    assert f"etcd {releases.pinned(generate_proto.MINOR)} " in HEAD


def test_every_definition_builds():
    names = [line.partition(" ")[0] for line in DEFINITIONS]
    assert [getattr(proto, name).DESCRIPTOR.name for name in names] == names
    assert not hasattr(proto, "NoSuchRequest")


def test_malformed_message_raises_value_error():
    with pytest.raises(ValueError):
        proto.parse(proto.WatchResponse, b"\x0a\xff\x7f")


def test_few_modules_use_field_numbers():
    sources = releases.ROOT / "src"
    users = {
        path.relative_to(sources).as_posix()
        for path in sources.rglob("*.py")
        if "protowire." in (text := path.read_text()) or "protowire import" in text
    }
    assert users == {
        "backup/admin/undelete/kubernetes.py",  # Its messages are not etcd's.
        "etcd/changelog/events.py",
        "etcd/client/bulk.py",
        "etcd/offline/snapshot.py",  # It reads one field of a stored user.
        "etcd/storage/wal.py",
        "keeper/archiver/lease_tracker.py",  # It sends a request for every new lease.
    }


def test_names_need_not_be_utf8():
    assert proto.parse(proto.AuthUserListResponse, b"\x12\x01\xff").users == [b"\xff"]


def test_empty_nested_message_is_sent():
    request = proto.WatchRequest(progress_request=proto.WatchProgressRequest())
    assert request.SerializeToString() == b"\x1a\x00"


@briefly
@given(KEY_VALUES, KEY_VALUES, POSITIVE)
def test_range_responses_are_decoded(first, second, revision):
    transport = Transport(
        proto.RangeResponse(header={"revision": revision}, kvs=[first], more=True, count=2),
        proto.RangeResponse(kvs=[second], count=1),
    )
    expected = [responses.parse_key_value(each) for each in (first, second)]
    assert list(bulk.iter_prefix(transport, b"")) == expected
    assert proto.parse(proto.RangeRequest, transport.requests[1]).revision == revision


@briefly
@given(KEY_VALUES, st.booleans(), st.just(0) | POSITIVE)
def test_transaction_is_encoded(kv, succeeded, replaces):
    transport = Transport(proto.TxnResponse(header={"revision": 7}, succeeded=succeeded))
    revision = bulk.write_all(transport, [bulk.NewKey(kv.key, kv.value, kv.lease, replaces)])
    assert revision == (7 if succeeded else 0)
    assert proto.parse(proto.TxnRequest, *transport.requests) == proto.TxnRequest(
        compare=[{"key": kv.key, "target": "MOD", "result": "EQUAL", "mod_revision": replaces}],
        success=[{"request_put": {"key": kv.key, "value": kv.value, "lease": kv.lease}}],
    )


@briefly
@given(DATA)
def test_snapshot_response_is_decoded(blob):
    response = proto.SnapshotResponse(remaining_bytes=5, blob=blob, version="3.6.0")
    assert bulk.snapshot_blob(response.SerializeToString()) == blob


@briefly
@given(KEY_VALUES, POSITIVE)
def test_watch_response_is_decoded_and_encoded(kv, cluster_id):
    header, revision = {"cluster_id": cluster_id}, kv.mod_revision
    deletion = {"type": "DELETE", "kv": {"key": kv.key, "mod_revision": revision}}
    data = proto.WatchResponse(header=header, events=[{"kv": kv}, deletion]).SerializeToString()
    put, deleted = events.ContinuityChecker(cluster_id, revision - 1).decode_next(data)
    assert put == (revision, False, kv.key, encoded(kv))
    assert deleted == (revision, True, kv.key, encoded(proto.KeyValue(key=kv.key)))
    assert (events.key_of(put.row), put.lease) == (kv.key, kv.lease % 2**64)
    assert list(events.Splitter().feed(data, last=True)) == [data]

    packer = events.Packer(proto.WatchResponse(header=header).SerializeToString())
    for change in (put, deleted):
        packer.add(revision, events.event_of(revision, change.row, deleted=change.deleted))
    assert packer.flush() == data


@pytest.mark.parametrize("field", ["fragment", "canceled"])
def test_incomplete_watch_response_is_a_gap(field):
    data = proto.WatchResponse(**{field: True}).SerializeToString()
    with pytest.raises(errors.GapError):
        events.ContinuityChecker(1, 1).decode_next(data)


@briefly
@given(UNSIGNED, UNSIGNED, DATA)
def test_wal_messages_are_decoded(term, index, data):
    entry = proto.RaftEntry(Term=term, Index=index, Data=data)
    assert wal.decode_entry(encoded(entry)) == (term, index, data)
    entry.Type = proto.RaftEntryType.EntryConfChange
    assert wal.decode_entry(encoded(entry)) == (term, index, b"")
    assert wal.decode_snapshot(encoded(proto.WalSnapshot(term=term, index=index))) == (term, index)
    assert wal.decode_commit(encoded(proto.RaftHardState(term=term, commit=index))) == index


def test_wal_records_are_read_and_appended(tmp_path):
    ids = proto.Metadata(NodeID=5, ClusterID=6).SerializeToString()
    start = proto.WalSnapshot(term=2, index=7).SerializeToString()
    log, _ = wal_files.log_of(tmp_path, (wal.CRC, b""), (wal.METADATA, ids), (wal.SNAPSHOT, start))
    assert wal.member_ids(tmp_path) == (5, 6)
    wal.append_committed(tmp_path, [b"x"])
    *_, entry, state = wal.records(log)
    assert proto.parse(proto.RaftEntry, entry.data) == proto.RaftEntry(Term=2, Index=8, Data=b"x")
    assert proto.parse(proto.RaftHardState, state.data) == proto.RaftHardState(term=2, commit=8)
    record = proto.WalRecord(type=wal.STATE, crc=state.crc, data=bytes(state.data))
    assert record.SerializeToString() in log.read_bytes()


def test_raft_requests_are_classified():
    fields = {
        field.name: wal.data_fields(
            proto.InternalRaftRequest(**{field.name: {}}).SerializeToString()
        )
        for field in proto.InternalRaftRequest.DESCRIPTOR.fields
        if field.message_type
    }
    writes = {name for name, found in fields.items() if found & wal.KEY_WRITES}
    assert writes == {"put", "delete_range", "txn", "lease_revoke"}
    assert {name for name, found in fields.items() if not found} == {
        *("v2", "cluster_version_set", "cluster_member_attr_set"),
        *("downgrade_info_set", "downgrade_version_test"),
    }
