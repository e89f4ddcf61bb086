"""Translation of gRPC errors, failover, and the protobuf wire format."""

from __future__ import annotations

import pathlib

import pytest

import errors
from etcd import protowire
from etcd.admin import compact_defrag, membership
from etcd.client import error_map
from etcd.client.api import Client
from tls import pem_files

URL = "https://198.18.0.10:2379"


@pytest.mark.parametrize(
    ("code", "details", "kind"),
    [
        ("UNAVAILABLE", "etcdserver: unhealthy cluster", errors.UnhealthyError),
        (
            "FAILED_PRECONDITION",
            "etcdserver: re-configuration failed due to not enough started members",
            errors.UnhealthyError,
        ),
        (
            "FAILED_PRECONDITION",
            "etcdserver: can only promote a learner member which is in sync with leader",
            errors.NotInSyncError,
        ),
        (
            "FAILED_PRECONDITION",
            "etcdserver: too many learner members in cluster",
            errors.TooManyLearnersError,
        ),
        ("NOT_FOUND", "etcdserver: member not found", errors.NoSuchMemberError),
        ("UNAVAILABLE", "etcdserver: rpc not supported for learner", errors.LearnerError),
        ("UNAVAILABLE", "etcdserver: no leader", errors.NoQuorumError),
        ("UNAVAILABLE", "etcdserver: leader changed", errors.NoQuorumError),
        ("UNAVAILABLE", "etcdserver: request timed out", errors.NoQuorumError),
        ("INVALID_ARGUMENT", "etcdserver: user name is empty", errors.RefusedError),
        ("PERMISSION_DENIED", "etcdserver: permission denied", errors.RefusedError),
        (
            "RESOURCE_EXHAUSTED",
            "etcdserver: mvcc: database space exceeded",
            errors.NoSpaceError,
        ),
        ("DATA_LOSS", "etcdserver: corrupt cluster", errors.CorruptError),
        (
            "OUT_OF_RANGE",
            "etcdserver: mvcc: required revision has been compacted",
            errors.CompactedError,
        ),
        ("DEADLINE_EXCEEDED", "Deadline Exceeded", errors.UnreachableError),
        ("UNKNOWN", "context deadline exceeded", errors.UnreachableError),
        ("UNKNOWN", "context canceled", errors.UnreachableError),
        ("INTERNAL", "Received RST_STREAM with error code 2", errors.UnreachableError),
        ("UNAVAILABLE", "failed to connect to all addresses", errors.UnreachableError),
    ],
)
def test_status_maps_to_exception(code, details, kind):
    error = error_map.translate(URL, code, details, 2.0)
    assert type(error) is kind
    assert str(error) and "\n" not in str(error)


def test_request_counts_as_not_sent_if_connection_is_refused():
    refused = error_map.translate(URL, "UNAVAILABLE", "connect: Connection refused (111)", 2.0)
    late = error_map.translate(URL, "DEADLINE_EXCEEDED", "", 2.0)
    assert isinstance(refused, errors.UnreachableError) and not refused.sent
    assert isinstance(late, errors.UnreachableError) and late.sent
    assert "2.0 s" in str(late)


def test_client_needs_endpoints_and_tls_files(tmp_path):
    tls = pem_files.TLSFiles(tmp_path / "ca", tmp_path / "cert", tmp_path / "key")
    with pytest.raises(errors.UnreachableError, match="no etcd endpoint"):
        Client([], tls)
    with pytest.raises(errors.UnreachableError, match="TLS file"):
        Client([URL], tls).members()


@pytest.mark.parametrize("value", [0, 1, 127, 128, 300, 2**32, 2**64 - 1])
def test_varint_round_trip(value):
    encoded = protowire.encode_varint(value)
    assert protowire.decode_varint(encoded, 0) == (value, len(encoded))


@pytest.mark.parametrize("data", [b"\x80", b"\xff" * 11, b"\x0a\x05ab", b"\x0b", b"\x09\x00"])
def test_malformed_message_raises_value_error(data):
    with pytest.raises(ValueError, match=r"."):
        list(protowire.iter_fields(data))


def test_unknown_fields_are_decoded():
    data = b"\x28\x01" + b"\x42\x03abc" + b"\x42\x01d" + b"\x48\xac\x02"
    assert protowire.get_int(data, 5) == 1
    assert protowire.get_int(data, 9) == 300
    assert protowire.get_int(data, 6) == 0
    assert protowire.get_bytes(data, 8) == b"d"
    assert protowire.get_repeated_bytes(memoryview(data), 8) == [b"abc", b"d"]


def test_request_counts_as_sent_if_connection_breaks():
    made = error_map.translate(URL, "UNAVAILABLE", "ping timeout", 2.0)
    broken = error_map.translate(URL, "UNAVAILABLE", "sendmsg: No route to host (113)", 2.0)
    details = "failed to connect to all addresses; last error: connection attempt timed out"
    never = error_map.translate(URL, "UNAVAILABLE", details, 2.0)
    assert [getattr(error, "sent", None) for error in (made, broken, never)] == [True, True, False]


def test_failover_error_records_that_an_earlier_attempt_was_sent():
    answers = iter(
        [
            errors.NoQuorumError("stopped", sent=True),
            errors.UnreachableError("connection refused"),
        ]
    )

    def ask(_: str, __: float) -> None:
        raise next(answers)

    tls = pem_files.TLSFiles(*map(pathlib.Path, ("ca", "cert", "key")))
    online = Client([URL], tls, timeout=3)
    with pytest.raises(errors.UnreachableError) as caught:
        online.transport.failover(ask)
    assert caught.value.sent


@pytest.mark.parametrize("late", [True, False])
def test_compact_retry_succeeds_if_timed_out_request_took_effect(monkeypatch, late):
    """If the first request timed out but succeeded, etcd rejects the second as compacted."""
    silent = errors.UnreachableError("did not answer within 200.0 s", sent=late)
    answers = iter([silent, errors.CompactedError("the revision was compacted")])

    def send(*_: object, **__: object) -> None:
        raise next(answers)

    tls = pem_files.TLSFiles(*map(pathlib.Path, ("ca", "cert", "key")))
    online = Client([URL, "https://198.18.0.11:2379"], tls)
    monkeypatch.setattr(online.transport, "send", send)
    monkeypatch.setattr(online, "revision", lambda: 900)
    if late:
        assert compact_defrag.compact(online) == 900
    else:
        with pytest.raises(membership.OperatorError, match="already compacted"):
            compact_defrag.compact(online)
