"""Read and write many keys, with requests and timeouts that are sized by bytes.

Keys and snapshots are encoded and decoded with `protowire`, which is several times faster than the
classes in `proto`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from etcd import proto, protowire
from etcd.client.responses import KeyValue
from etcd.protowire import bytes_field, int_field

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from etcd.client.transport import Transport

_PAGE_BYTES = 4 << 20  # the intended size of a page; etcd can limit only the number of keys
_PAGE_KEYS = 400  # keys in a page, at most
_GROWTH = 4  # a page has at most this many times the keys of the previous page
_WIDE_RANGE = 5000  # `iter_prefix` narrows a range that has more keys than this
_LARGEST_VALUE = 10 << 20  # bytes: the upper limit of the option max-request-bytes
_BASE_TIMEOUT = 20.0  # seconds; etcd serves nothing while it applies a large delete
_SLOW_RATE = 2 << 20  # bytes per second that a busy member is expected to manage
_ID_RANGE = 1 << 64  # lease IDs are signed 64-bit integers

_HEADER, _KVS, _MORE, _COUNT = 1, 2, 3, 4  # fields of RangeResponse; TxnResponse has a header too
_HEADER_REVISION = 3  # field of ResponseHeader
_COMPARE, _SUCCESS = 1, 2  # fields of TxnRequest
_SUCCEEDED = 2  # field of TxnResponse, which also has a response for each key
_COMPARE_KEY = 3  # field of Compare
_COMPARE_MOD_REVISION = 6  # field of Compare
_TARGET_MOD_REVISION = int_field(2, 2)  # Compare: test the revision of the key's last write
_REQUEST_PUT, _REQUEST_DELETE = 2, 3  # fields of RequestOp
_DELETE_KEY = 1  # field of DeleteRangeRequest
_PUT_KEY, _PUT_VALUE, _PUT_LEASE = 1, 2, 3  # fields of PutRequest
_BLOB = 3  # field of SnapshotResponse


class NewKey(NamedTuple):
    """A key to write.

    Attributes:
        lease: the ID of its lease, or 0 for none.
        replaces: the revision of the value to replace, or 0 if the key must not exist.
        deletes: delete the key instead. `value` and `lease` are then not sent.
    """

    key: bytes
    value: bytes
    lease: int
    replaces: int = 0
    deletes: bool = False


class _Page(NamedTuple):
    """A range response. `total` counts the keys of the whole range, and `size` is in bytes."""

    rows: list[bytes]
    more: bool
    total: int
    revision: int
    size: int


def iter_prefix(
    transport: Transport, prefix: bytes, revision: int = 0, *, consistent: bool = True
) -> Iterator[KeyValue]:
    """Yield all keys with a prefix, in order. See `iter_rows`."""
    return map(decode_row, iter_rows(transport, prefix, revision, consistent=consistent))


def iter_rows(
    transport: Transport, prefix: bytes, revision: int = 0, *, consistent: bool = True
) -> Iterator[bytes]:
    """Yield the serialized `mvccpb.KeyValue` of each key with a prefix, one page at a time.

    The size of each page follows from the bytes per key of the previous page.

    For every page, etcd counts all keys up to the end of the range. A range with many keys is
    therefore narrowed to a longer prefix of the last key read, and is widened again when that
    prefix is exhausted.

    Revision 0 means the latest. With `consistent`, all pages are read at the revision of the
    first. Otherwise, with a revision of 0, each page has the latest data, and a compaction cannot
    interrupt the read.
    """
    narrowed = prefix
    start = prefix or b"\0"
    limit = _GROWTH
    while True:
        end = prefix_end(narrowed)
        page = _read_page(transport, start, end, limit, revision)
        if consistent:
            revision = revision or page.revision
        yield from page.rows
        if page.rows:
            fitting = _PAGE_BYTES * len(page.rows) // page.size
            limit = max(min(fitting, _GROWTH * limit, _PAGE_KEYS), 1)
        if page.more:
            last = decode_row(page.rows[-1]).key
            start = last + b"\0"
            narrowed = last[: len(narrowed) + (page.total > _WIDE_RANGE)]
        elif end == prefix_end(prefix):
            return
        else:
            start = end
            narrowed = narrowed.rstrip(b"\xff")[:-1]


def iter_directories(transport: Transport, prefix: bytes, revision: int) -> Iterator[bytes]:
    """Yield the "subdirectories" of a key prefix, at the cost of one request for each.

    For example, with the prefix `a/`, the keys `a/b/1` and `a/b/2` yield `a/b/` once.
    """
    start = prefix
    end = prefix_end(prefix)
    while found := _read_page(transport, start, end, 1, revision, keys_only=True).rows:
        key = decode_row(found[0]).key
        name, slash, _ = key[len(prefix) :].partition(b"/")
        if slash:
            yield prefix + name + slash
        start = prefix_end(prefix + name + slash) if slash else key + b"\0"


def get(transport: Transport, key: bytes, revision: int = 0) -> KeyValue | None:
    """Return a key at a revision (0 for the latest), or None if it did not exist."""
    return next(map(decode_row, _read_page(transport, key, b"", 1, revision).rows), None)


def write_all(transport: Transport, entries: Sequence[NewKey]) -> int:
    """Write keys in one transaction, and return its revision.

    If any key does not match its `replaces`, write none and return 0. The request is repeated
    after a failure, so 0 can also mean that an earlier attempt wrote the keys.
    """
    fields: list[bytes] = []
    for key, value, lease, replaces, deletes in entries:
        if deletes:
            operation = bytes_field(_REQUEST_DELETE, bytes_field(_DELETE_KEY, key))
        else:
            put = bytes_field(_PUT_KEY, key) + bytes_field(_PUT_VALUE, value)
            operation = bytes_field(_REQUEST_PUT, put + int_field(_PUT_LEASE, lease % _ID_RANGE))
        unchanged = _TARGET_MOD_REVISION + int_field(_COMPARE_MOD_REVISION, replaces)
        fields.append(bytes_field(_COMPARE, unchanged + bytes_field(_COMPARE_KEY, key)))
        fields.append(bytes_field(_SUCCESS, operation))
    request = b"".join(fields)
    response = _call(transport, "KV/Txn", request, len(request))
    if not protowire.get_int(response, _SUCCEEDED):
        return 0
    return protowire.get_int(protowire.get_bytes(response, _HEADER), _HEADER_REVISION)


def delete_prefix(transport: Transport, prefix: bytes) -> None:
    """Delete all keys with a prefix, in one revision."""
    request = proto.DeleteRangeRequest(key=prefix, range_end=prefix_end(prefix))
    _call(transport, "KV/DeleteRange", request.SerializeToString(), 0)


def lease_ids(transport: Transport) -> set[int]:
    """Return the IDs of all leases that are alive."""
    request = proto.LeaseLeasesRequest().SerializeToString()
    response = _call(transport, "Lease/LeaseLeases", request, 0)
    return {lease.ID for lease in proto.parse(proto.LeaseLeasesResponse, response).leases}


def snapshot_blob(response: bytes) -> protowire.Buffer:
    """Return the piece of the database in a `SnapshotResponse`, without copying it."""
    blob = dict(protowire.iter_fields(memoryview(response))).get(_BLOB, b"")
    return b"" if isinstance(blob, int) else blob


def prefix_end(prefix: bytes) -> bytes:
    """Return the `range_end` that selects all keys with a prefix."""
    trimmed = prefix.rstrip(b"\xff")
    return trimmed[:-1] + bytes([trimmed[-1] + 1]) if trimmed else b"\0"


def _call(transport: Transport, method: str, request: bytes, size: int) -> bytes:
    """Send a request that transfers up to `size` bytes. Each endpoint gets enough time for it."""

    def attempt(endpoint: str, timeout: float) -> bytes:
        return transport.send(endpoint, method, request, timeout, require_leader=True)

    seconds = _BASE_TIMEOUT + size / _SLOW_RATE
    return transport.failover(attempt, seconds * len(transport.endpoints))


def _read_page(
    transport: Transport,
    start: bytes,
    end: bytes,
    limit: int,
    revision: int,
    *,
    keys_only: bool = False,
) -> _Page:
    request = proto.RangeRequest(
        key=start, range_end=end, limit=limit, revision=revision, keys_only=keys_only
    ).SerializeToString()
    # Use a generous timeout: the values may be far larger than those of the previous page.
    response = _call(transport, "KV/Range", request, min(limit, 8) * _LARGEST_VALUE)
    rows: list[bytes] = []
    numbers: dict[int, int] = {}
    for field, value in protowire.iter_fields(response):
        if isinstance(value, int):
            numbers[field] = value
        elif field == _KVS:
            rows.append(bytes(value))
        elif field == _HEADER:
            revision = protowire.get_int(value, _HEADER_REVISION)
    return _Page(rows, _MORE in numbers, numbers.get(_COUNT, 0), revision, len(response))


def decode_row(message: protowire.Buffer) -> KeyValue:
    """Decode a `mvccpb.KeyValue`."""
    texts = {1: b"", 5: b""}
    numbers = {2: 0, 3: 0, 4: 0, 6: 0}
    for field, value in protowire.iter_fields(message):
        if isinstance(value, int):
            numbers[field] = value
        else:
            texts[field] = bytes(value)
    return KeyValue(texts[1], texts[5], numbers[2], numbers[3], numbers[4], _signed(numbers[6]))


def _signed(number: int) -> int:
    return number - _ID_RANGE if number >> 63 else number
