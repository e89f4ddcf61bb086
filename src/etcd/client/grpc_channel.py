"""A gRPC channel to one etcd endpoint, built on `etcd3`.

`etcd3` 0.12.0 provides only the TLS channel, because its messages are those of etcd 3.2.
"""

from __future__ import annotations

import contextlib
import os
import threading
import urllib.parse
import warnings
from collections.abc import Generator, Iterator
from typing import Any

import errors
from etcd import proto
from etcd.client import error_map
from tls.pem_files import TLSFiles

REQUIRE_LEADER = (("hasleader", "true"),)
"""Request metadata that makes a member without a leader fail at once instead of waiting."""
_WINDOW = 512 << 10  # bytes that a member may send ahead
LARGE_WINDOW = 8 << 20
"""The window for a snapshot at full speed, which saves both sides a third of their CPU time.

A rate-limited snapshot must not use it, because the member would send in long bursts.
"""
_OPTIONS = (
    # Juju passes the model's proxy variables to hooks, but members are reached directly.
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    # Keep a new channel from inheriting an earlier channel's connection and reconnect back-off.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.keepalive_time_ms", 20000),
    ("grpc.keepalive_timeout_ms", 10000),
    # Use a fixed flow-control window. gRPC's automatic sizing lets the window, and so the memory
    # of the reading process, grow with the size of a snapshot.
    ("grpc.http2.bdp_probe", 0),
    # Read a snapshot in the calling thread, which saves a quarter of the CPU time.
    ("SingleThreadedUnaryStream", 1),
)
_import_lock = threading.Lock()


def etcd3() -> Any:
    """Import and return `etcd3`. It is large, so only processes that contact etcd load it."""
    with _import_lock:
        proto.select_implementation()
        os.environ.setdefault("GRPC_VERBOSITY", "NONE")
        # gRPC's fork handlers crash about one child process in a few hundred.
        os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            import etcd3  # type: ignore[import-untyped]
    return etcd3


@contextlib.contextmanager
def keep_library_started() -> Generator[None]:
    """Keep gRPC's threads alive during the block, by holding a channel that never connects.

    gRPC stops its threads when the last channel is gone. A process that polls etcd would
    otherwise start them again for each poll.
    """
    etcd3()
    import grpc  # type: ignore[import-untyped]

    with grpc.insecure_channel("unix:/dev/null"):
        yield


class Channel:
    """A connection to one endpoint. It is established by the first request.

    Methods are named as in etcd's `rpc.proto`, with their service: `KV/Range`. `endpoint` is the
    client URL, and `grpc` the underlying `grpc.Channel`.
    """

    def __init__(self, endpoint: str, tls: TLSFiles, dscp: int = 0, window: int = _WINDOW) -> None:
        """Read the TLS files. Later changes to them do not affect this channel.

        `dscp` is the value of the DSCP field in the channel's IP packets. `window` is the
        bytes of a response that the member may send ahead.

        Raises:
            errors.UnreachableError: a file is empty or cannot be read.
        """
        url = urllib.parse.urlsplit(endpoint)
        host = url.hostname or ""
        self.endpoint = endpoint
        options = (*_OPTIONS, ("grpc.http2.lookahead_bytes", window))
        try:
            for path in (tls.ca, tls.cert, tls.key):
                if not path.stat().st_size:  # gRPC would abort the whole process.
                    raise errors.UnreachableError(f"the TLS file {path} is empty")
            client = etcd3().client(
                host=f"[{host}]" if ":" in host else host,
                port=url.port or 2379,
                ca_cert=str(tls.ca),
                cert_cert=str(tls.cert),
                cert_key=str(tls.key),
                grpc_options=(*options, ("grpc.dscp", dscp)) if dscp else options,
            )
        except OSError as error:
            raise errors.UnreachableError(
                f"cannot read the TLS file {error.filename}: {error.strerror}"
            ) from error
        self.grpc = client.channel

    def close(self) -> None:
        """Close the connection and cancel any request in progress."""
        self.grpc.close()

    def call(self, method: str, request: Any, timeout: float, require_leader: bool) -> Any:
        """Send a request and return the response.

        Args:
            method: the service and the method.
            request: a message from `proto`, or serialized bytes. The response has the same
                form.
            timeout: seconds, including the time to connect.
            require_leader: fail at once if the member has no leader.
        """
        raw = isinstance(request, bytes)
        with self._translate_errors(timeout):
            response = self.grpc.unary_unary(f"/etcdserverpb.{method}")(
                request if raw else request.SerializeToString(),
                timeout=timeout,
                metadata=REQUIRE_LEADER if require_leader else (),
            )
        if raw:
            return response
        response_class = type(request).__name__.removesuffix("Request") + "Response"
        return getattr(proto, response_class).FromString(response)

    def call_many(self, method: str, request: Any, count: int, timeout: float) -> None:
        """Send a request `count` times at once, and wait for all responses. See `call`."""
        send = self.grpc.unary_unary(f"/etcdserverpb.{method}").future
        data = request.SerializeToString()
        with self._translate_errors(timeout):
            for sent in [send(data, timeout, REQUIRE_LEADER) for _ in range(count)]:
                sent.result()

    @contextlib.contextmanager
    def stream(self, method: str, request: bytes, timeout: float) -> Generator[Iterator[bytes]]:
        """Start a streaming call and provide its serialized responses. Cancel it on exit.

        Raises:
            errors.EtcdError: the call failed, or did not finish within `timeout` seconds.
        """
        with self._translate_errors(timeout):
            responses = self.grpc.unary_stream(f"/etcdserverpb.{method}")(request, timeout=timeout)
            try:
                yield responses
            finally:
                responses.cancel()

    @contextlib.contextmanager
    def _translate_errors(self, timeout: float) -> Generator[None]:
        import grpc  # type: ignore[import-untyped]

        try:
            yield
        except grpc.RpcError as error:
            status: Any = error
            code = status.code().name
            details = status.details() or ""
            raise error_map.translate(self.endpoint, code, details, timeout) from error
