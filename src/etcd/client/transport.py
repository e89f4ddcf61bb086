"""Connections to a cluster's endpoints, and failover between them."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Generator, Sequence
from typing import Any

import errors
from etcd import listening, proto
from etcd.client import error_map, grpc_channel, https
from tls.pem_files import TLSFiles

_USERS_CHANGED = "revision of auth store is old"
_USERS_CHANGED_DELAY = 0.05  # seconds before the request is sent again


class Transport:
    """Sends requests to one endpoint, or to the first of several that can serve them.

    Attributes:
        endpoints: the normalized client URLs.
        tls: the trusted CAs, and the client certificate with its key.
        timeout: the default seconds for a request, over all endpoints together.
        preferred: the endpoint to try first, normally the last that responded.
        rejected: the endpoints that `check` has found to belong to another cluster.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        tls: TLSFiles,
        timeout: float,
        check: Callable[[str, float], None] | None = None,
        dscp: int = 0,
    ) -> None:
        if not endpoints:
            raise errors.UnreachableError("no etcd endpoint is known")
        self.endpoints = tuple(dict.fromkeys(normalize_url(url) for url in endpoints))
        self.tls = tls
        self.timeout = timeout
        self.preferred = self.endpoints[0]
        self.rejected: dict[str, errors.OtherClusterError] = {}
        self._check = check
        self._dscp = dscp
        self._checked: set[str] = set()
        self._idle: dict[str, grpc_channel.Channel] = {}
        # The import can take seconds on a busy machine. It must not use up a request's timeout.
        grpc_channel.etcd3()

    def close(self) -> None:
        """Close all connections. A later request opens a new one."""
        while self._idle:
            self._idle.popitem()[1].close()

    @contextlib.contextmanager
    def channel(self, endpoint: str) -> Generator[grpc_channel.Channel]:
        """Provide a channel to an endpoint, for the exclusive use of the calling thread.

        The channel is reused unless the endpoint turns out to be unreachable. After a failed
        connection, gRPC rejects requests until its back-off ends, and then reconnects with the
        same certificates. A new channel connects at once and reads the TLS files again.
        """
        endpoint = normalize_url(endpoint)
        channel = self._idle.pop(endpoint, None)
        if channel is None:
            channel = grpc_channel.Channel(endpoint, self.tls, self._dscp)
        reusable = True
        try:
            yield channel
        except errors.UnreachableError:
            reusable = False
            self._checked.discard(endpoint)  # Another process may respond there next.
            raise
        finally:
            if not reusable or self._idle.setdefault(endpoint, channel) is not channel:
                channel.close()

    def snapshot_channel(
        self, endpoint: str, *, unlimited: bool
    ) -> contextlib.AbstractContextManager[grpc_channel.Channel]:
        """Provide a channel for a snapshot. For `unlimited`, see `grpc_channel.LARGE_WINDOW`."""
        if not unlimited:
            return self.channel(endpoint)
        url, window = normalize_url(endpoint), grpc_channel.LARGE_WINDOW
        return contextlib.closing(grpc_channel.Channel(url, self.tls, self._dscp, window))

    def send(
        self,
        endpoint: str,
        method: str,
        request: Any,
        timeout: float,
        *,
        require_leader: bool = False,
    ) -> Any:
        """Send a request to one endpoint and return the response. See `Channel.call`.

        While authentication is on, etcd rejects a request if any user or role changes before the
        request is applied. Such a request has had no effect, so it is repeated until the timeout.
        """
        until = time.monotonic() + timeout
        with self.channel(endpoint) as channel:
            while True:
                try:
                    return channel.call(method, request, timeout, require_leader)
                except errors.RefusedError as error:
                    timeout = until - time.monotonic() - _USERS_CHANGED_DELAY
                    if _USERS_CHANGED not in error.reason or timeout <= 0:
                        raise
                    time.sleep(_USERS_CHANGED_DELAY)

    def call(self, method: str, request: Any, *, repeatable: bool = True) -> Any:
        """Send a request to any member that has a leader, and return the response.

        For `method` (such as `KV/Range`) and `request`, see `Channel.call`. For `repeatable`, see
        `failover`.
        """

        def attempt(endpoint: str, timeout: float) -> Any:
            if not repeatable:
                timeout = self._check_connection(endpoint, timeout)
            return self.send(endpoint, method, request, timeout, require_leader=True)

        return self.failover(attempt, repeatable=repeatable)

    def _check_connection(self, endpoint: str, timeout: float) -> float:
        """Check that an endpoint responds, and return the seconds that are left of `timeout`.

        This is called before a request that must not be applied twice. gRPC reports a failure to
        connect in time in the same way as a request that timed out, so after either error the
        request cannot safely be sent again. This harmless check finds a machine that is down
        before the request is sent, so the request can still go to another endpoint.
        """
        began = time.monotonic()
        try:
            with contextlib.suppress(errors.RefusedError):
                self.send(endpoint, "Maintenance/Status", proto.StatusRequest(), timeout)
        except errors.UnfinishedError as error:
            error.sent = False
            raise
        return time_left(began, timeout)

    def get_page(self, endpoint: str, path: str, timeout: float) -> str:
        """Return a page that the member at an endpoint serves over HTTPS, such as `/metrics`."""
        endpoint = listening.find_http_url(normalize_url(endpoint))
        try:
            return https.get(endpoint, path, self.tls, timeout)
        except OSError as error:
            raise error_map.translate(endpoint, "UNAVAILABLE", str(error), timeout) from error

    def failover[T](
        self,
        attempt: Callable[[str, float], T],
        timeout: float | None = None,
        repeatable: bool = True,
    ) -> T:
        """Call `attempt` for one endpoint after another, and return its first result.

        If the cluster has no leader, retry for up to half of the timeout, because an election may
        be in progress.

        Args:
            attempt: called with an endpoint and that endpoint's share of the timeout.
            timeout: seconds for all attempts together.
            repeatable: whether to try again after an attempt that etcd may have applied.
        """
        limit = self.timeout if timeout is None else timeout
        until = time.monotonic() + limit
        sent = False
        while True:
            failures: list[errors.EtcdError] = []
            order = sorted(self.endpoints, key=lambda url: url != self.preferred)
            for position, endpoint in enumerate(order):
                left = until - time.monotonic()
                if left <= 0:
                    break
                share = max(left / (len(order) - position), min(left, 1.0))
                try:
                    until += self._check_cluster(endpoint, share)
                    result = attempt(endpoint, share)
                except (errors.UnfinishedError, errors.LearnerError) as error:
                    sent = sent or (isinstance(error, errors.UnfinishedError) and error.sent)
                    if sent and not repeatable:
                        raise
                    failures.append(error)
                else:
                    self.preferred = endpoint
                    return result
            failure = error_map.combine(failures, sent)
            if not isinstance(failure, errors.NoQuorumError):
                raise failure
            if until - time.monotonic() < limit / 2:
                raise failure
            time.sleep(0.2)

    def _check_cluster(self, endpoint: str, timeout: float) -> float:
        """Run `check` unless its result is known. Return the seconds that it took to pass."""
        if endpoint in self.rejected:
            raise self.rejected[endpoint]
        if self._check is None or endpoint in self._checked:
            return 0.0
        began = time.monotonic()
        try:
            self._check(endpoint, timeout)
        except errors.OtherClusterError as error:
            self.rejected[endpoint] = error
            raise
        except errors.UnfinishedError as error:
            error.sent = False
            raise
        self._checked.add(endpoint)
        return time.monotonic() - began


def normalize_url(endpoint: str) -> str:
    """Return a client URL with a scheme and without a trailing slash."""
    url = endpoint if "://" in endpoint else f"https://{endpoint}"
    return url.rstrip("/")


def time_left(began: float, timeout: float) -> float:
    """Return the seconds left of a timeout that started at `began` (monotonic), at least 0.1."""
    return max(timeout - (time.monotonic() - began), 0.1)
