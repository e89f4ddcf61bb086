"""Direct gRPC calls to etcd that expose each response's header.

The stubs come from the `etcd3` package, and fields that they lack are encoded by hand. Nothing is
retried, so the caller sees which member responded, and whether a failed request may have applied.
"""

import dataclasses
import os
import pathlib
import threading
import warnings
from typing import TYPE_CHECKING, Any

os.environ["PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION"] = "python"  # etcd3's messages need this.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # Connection errors are recorded, not logged.

import grpc

with warnings.catch_warnings():  # etcd3's generated code is older than the installed protobuf.
    warnings.simplefilter("ignore")
    from etcd3 import etcdrpc as rpc

from integration.consistency import records

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

OPTIONS = (
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 200),
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # Kubernetes uses this interval too. etcd rejects pings that are less than 5 seconds apart.
    ("grpc.keepalive_time_ms", 10000),
    ("grpc.keepalive_timeout_ms", 5000),
)
LEADER = (("hasleader", "true"),)
"""Request metadata that makes a member without a leader fail the request immediately."""
PROGRESS = b"\x1a\x00"  # WatchRequest.progress_request
NO_PASSWORD = b"\x1a\x02\x08\x01"  # AuthUserAddRequest.options.no_password

# Errors that etcd returns before it proposes a request, or when the request had no effect.
_NOTHING_DONE = (
    "etcdserver: no leader",
    "etcdserver: not leader",
    "etcdserver: corrupt cluster",
    "etcdserver: alarm",
    "etcdserver: too many requests",
    "etcdserver: rpc not supported for learner",
    "etcdserver: not capable",
    "etcdserver: user name",
    "etcdserver: role name",
    "etcdserver: requested lease not found",
    "etcdserver: lease already exists",
    "etcdserver: permission denied",
    "etcdserver: mvcc: required revision",
)
_NOT_CONNECTED = (
    "failed to connect to all addresses",
    "connections to all backends failing",
    "Failed to pick subchannel",
)


@dataclasses.dataclass(frozen=True)
class Credentials:
    """The trusted CAs, a client certificate and its key, as PEM."""

    ca: bytes
    cert: bytes
    key: bytes

    @classmethod
    def read(cls, folder: pathlib.Path) -> Credentials:
        """Read the unpacked files of `generate-client-certificates` from a folder."""
        where = next(folder.rglob("ca.crt")).parent
        return cls(
            *((where / name).read_bytes() for name in ("ca.crt", "client.crt", "client.key"))
        )


@dataclasses.dataclass
class Failed(Exception):
    """A call got no response, or an error.

    Attributes:
        text: the error message.
        outcome: what the error proves about the request's effect.
    """

    text: str
    outcome: records.Outcome

    @property
    def silent(self) -> bool:
        """Whether the member is unreachable or unavailable, so another one should be tried."""
        code = self.text.partition(":")[0]
        return code in ("UNAVAILABLE", "DEADLINE_EXCEEDED", "UNKNOWN", "CANCELLED")


class Connection:
    """One client's channel to one member, with the calls that the traffic needs."""

    def __init__(self, endpoint: str, credentials: Credentials) -> None:
        """Create the channel. It connects on the first call.

        Args:
            endpoint: the member's address and port, such as `198.18.0.10:2379`.
            credentials: the client's credentials.
        """
        self.endpoint = endpoint
        self._channel = grpc.secure_channel(
            endpoint,
            grpc.ssl_channel_credentials(credentials.ca, credentials.key, credentials.cert),
            options=OPTIONS,
        )
        kv, lease = rpc.KVStub(self._channel), rpc.LeaseStub(self._channel)
        auth = rpc.AuthStub(self._channel)
        self.range = _bounded(kv.Range)
        self.put = _bounded(kv.Put)
        self.txn = _bounded(kv.Txn)
        self.lease_grant = _bounded(lease.LeaseGrant)
        self.lease_revoke = _bounded(lease.LeaseRevoke)
        self.lease_list = _bounded(
            self._channel.unary_unary(
                "/etcdserverpb.Lease/LeaseLeases",
                request_serializer=rpc.LeaseLeasesRequest.SerializeToString,
                response_deserializer=rpc.LeaseLeasesResponse.FromString,
            )
        )
        self.user_add = _bounded(
            self._channel.unary_unary(
                "/etcdserverpb.Auth/UserAdd",
                request_serializer=lambda ask: ask.SerializeToString() + NO_PASSWORD,
                response_deserializer=rpc.AuthUserAddResponse.FromString,
            )
        )
        self.user_delete = _bounded(auth.UserDelete)
        self.user_list = _bounded(auth.UserList)
        self.role_add = _bounded(auth.RoleAdd)
        self.role_delete = _bounded(auth.RoleDelete)
        self.role_list = _bounded(auth.RoleList)
        self.status = _bounded(rpc.MaintenanceStub(self._channel).Status)
        self._watch = self._channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=lambda raw: raw,
            response_deserializer=rpc.WatchResponse.FromString,
        )

    def close(self) -> None:
        """Close the channel, which cancels all calls."""
        self._channel.close()

    def watch(self, prefix: str, start: int, stop: threading.Event, every: float) -> Any:
        """Start a watch on a prefix with prev_kv, and request progress periodically.

        Args:
            prefix: the prefix to watch.
            start: the first revision, or 0 for "from now".
            stop: stops the progress requests when it is set.
            every: seconds between two progress requests.

        Returns:
            The gRPC call. Iterate over it to get each `WatchResponse`, and end it with `cancel()`.
        """

        def requests() -> Iterator[bytes]:
            create = rpc.WatchCreateRequest(
                key=prefix.encode(),
                range_end=end_of(prefix),
                start_revision=start,
                prev_kv=True,
                progress_notify=True,
            )
            yield rpc.WatchRequest(create_request=create).SerializeToString()
            while not stop.wait(every):
                yield PROGRESS

        return self._watch(requests(), metadata=LEADER)


def _bounded(method: Any) -> Callable[..., Any]:
    """Wrap a gRPC method as `call(request, seconds)`, which raises `Failed` on an error."""

    def call(request: Any, seconds: float) -> Any:
        try:
            return method(request, timeout=seconds, metadata=LEADER)
        except grpc.RpcError as error:
            raise failed(error) from None
        except ValueError as error:  # The channel was closed.
            raise Failed(str(error), records.Outcome.REFUSED) from None

    return call


def failed(error: Any) -> Failed:
    """Convert a gRPC error to `Failed`."""
    code, details = error.code(), error.details() or ""
    nothing = any(words in details for words in (*_NOTHING_DONE, *_NOT_CONNECTED))
    outcome = records.Outcome.REFUSED if nothing else records.Outcome.UNKNOWN
    return Failed(f"{code.name}: {details}"[:200], outcome)


def end_of(prefix: str) -> bytes:
    """Return the first key after all keys with this prefix."""
    raw = prefix.encode()
    return raw[:-1] + bytes([raw[-1] + 1])


def header(raw: Any) -> records.Header:
    """Convert a response header to its record."""
    return records.Header(raw.cluster_id, raw.member_id, raw.revision, raw.raft_term)


def kv(raw: Any) -> records.KV:
    """Convert a `KeyValue` to its record."""
    return records.KV(
        raw.key.decode(),
        raw.value.decode(),
        raw.create_revision,
        raw.mod_revision,
        raw.version,
        raw.lease,
    )


def kvs(raw: Iterable[Any]) -> tuple[records.KV, ...]:
    """Convert several `KeyValue` messages to records."""
    return tuple(kv(each) for each in raw)


def event(raw: Any) -> records.Event:
    """Convert a watch event to its record."""
    prev = kv(raw.prev_kv) if raw.HasField("prev_kv") else None
    return records.Event(kv(raw.kv), raw.type == raw.DELETE, prev)
