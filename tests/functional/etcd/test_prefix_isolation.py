"""A client on `etcd-client` can neither read nor change a key outside its prefix.

The requests are encoded by hand. A protobuf library omits an empty `range_end`, and etcd before
3.6.18 treated an empty one differently from a missing one.
"""

import contextlib

import access_site
import grpc
import pytest

from cluster.model import versions
from etcd.protowire import bytes_field, encode_ints, get_int
from etcd.server import service
from functional import minors

OWN_KEY, OWN_VALUE = b"/app/key", b"own value"
OTHER_KEYS, SECRET = (b"/a", b"/app", b"/app0", b"/other/key"), b"secret value"
RANGES = [
    (OWN_KEY, b""),
    (OWN_KEY, b"\0"),
    (OWN_KEY, b"/z"),
    (b"/app/", b"/app0\0"),
    (b"\0", b"\0"),
    *((key, b"") for key in OTHER_KEYS),
]
"""The keys and range ends of requests that could reach beyond the prefix `/app/`."""
TIMEOUT = 20  # seconds


def encode_range(key: bytes, end: bytes) -> bytes:
    """Return a request to read, delete or watch a range. All three begin with these fields."""
    return bytes_field(1, key) + bytes_field(2, end)


def encode_txn(operation: int, request: bytes) -> bytes:
    """Return a transaction with one operation: 1 is a range, 3 a deletion, 4 a transaction."""
    return bytes_field(2, bytes_field(operation, request))


def call(channel: grpc.Channel, method: str, request: bytes) -> bytes:
    """Return the response of the KV service, or nothing if permission is denied."""
    try:
        return channel.unary_unary(f"/etcdserverpb.KV/{method}")(request, timeout=TIMEOUT)
    except grpc.RpcError as error:
        assert error.code() is grpc.StatusCode.PERMISSION_DENIED
        return b""


def watch(channel: grpc.Channel, keys: bytes) -> bytes:
    """Return the past events of a range, or nothing if permission is denied."""
    request = bytes_field(1, keys + b"\x18\x01")  # start_revision = 1
    stream = channel.stream_stream("/etcdserverpb.Watch/Watch")(iter([request]), timeout=TIMEOUT)
    with contextlib.ExitStack() as stack:
        stack.callback(stream.cancel)
        return b"" if b"permission denied" in next(stream) else next(stream)


PREV_KV = b"\x18\x01"  # A deletion with this field returns what it deleted.
REQUESTS = {
    "range": lambda channel, keys: call(channel, "Range", keys),
    "txn": lambda channel, keys: call(channel, "Txn", encode_txn(1, keys)),
    "nested txn": lambda channel, keys: call(channel, "Txn", encode_txn(4, encode_txn(1, keys))),
    "delete": lambda channel, keys: call(channel, "DeleteRange", keys + PREV_KV),
    "txn delete": lambda channel, keys: call(channel, "Txn", encode_txn(3, keys + PREV_KV)),
    "watch": watch,
}


@pytest.fixture
def channel(etcd, cluster, monkeypatch):
    """Yield the connection of an application that was granted the prefix `/app/`."""
    warning = versions.outdated_warning(versions.dotted(service.version()))
    if warning and etcd.resolve().parent == minors.BUILD.resolve():
        pytest.skip(f"the distribution's {warning}")
    site = access_site.Site(cluster, monkeypatch)
    tls = site.issue("app")
    site.request("/app/", tls)
    site.settle()
    pems = (path.read_bytes() for path in (tls.ca, tls.key, tls.cert))
    address, options = site.urls[0].removeprefix("https://"), [("grpc.enable_http_proxy", 0)]
    with grpc.secure_channel(address, grpc.ssl_channel_credentials(*pems), options) as opened:
        yield opened


def test_no_request_reaches_beyond_the_prefix(cluster, channel):
    root = cluster.client()
    for key in OTHER_KEYS:
        root.put(key, SECRET)
    leaks = []
    for name, send in REQUESTS.items():
        root.put(OWN_KEY, OWN_VALUE)
        assert OWN_VALUE in send(channel, encode_range(b"/app/", b"/app0")), name
        for key, end in RANGES:
            response = send(channel, encode_range(key, end))
            deleted = [other for other in OTHER_KEYS if root.get(other) is None]
            if SECRET in response or deleted:
                leaks.append((name, key, end))
            for other in deleted:
                root.put(other, SECRET)

    # A comparison returns no value, but its result would reveal whether other keys exist.
    root.delete(OWN_KEY)
    for key, end in RANGES:
        exists = encode_ints(1) + bytes_field(3, key) + bytes_field(64, end)  # version > 0
        if get_int(call(channel, "Txn", bytes_field(1, exists)), 2):
            leaks.append(("compare", key, end))
    assert leaks == []
