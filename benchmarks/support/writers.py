"""Clients that write while something else is being measured."""

import contextlib
import dataclasses
import os
import statistics
import threading
import time
from typing import TYPE_CHECKING

import errors
from etcd import proto
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tls.pem_files import TLSFiles

GAP_RATE = 40.0
"""Writes per second of each client, in benchmarks that measure the gaps between writes."""
_PROBE_INTERVAL = 0.1  # seconds between two writes to one member
_PROBE_TIMEOUT = 1.0  # seconds
_REPLACEMENT_TIMEOUT = 900.0  # seconds


@dataclasses.dataclass(frozen=True)
class Write:
    """A write that etcd acknowledged.

    Attributes:
        revision: the revision that it created.
        at: when it was acknowledged, in monotonic seconds.
        latency: seconds until the acknowledgement.
    """

    revision: int
    at: float
    latency: float


def p99(writes: Sequence[Write]) -> float:
    """Return the 99th percentile of the latencies, in milliseconds."""
    return statistics.quantiles([write.latency for write in writes], n=100)[98] * 1000


@contextlib.contextmanager
def record_latencies(client: Client, writes: list[Write]) -> Iterator[None]:
    """Keep putting 1 KiB values during the `with` block, and record each put in `writes`."""
    done, value = threading.Event(), os.urandom(1024)

    def write() -> None:
        while not done.wait(0.005):
            began = time.monotonic()
            revision = client.put("bench/written", value)
            now = time.monotonic()
            writes.append(Write(revision, now, now - began))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


class ReplacementProbe:
    """Writes to every member during a `with` block, to see when a new cluster replaces the old.

    Entering the block waits for a write to the old cluster.
    """

    def __init__(self, endpoints: Sequence[str], tls: TLSFiles) -> None:
        self._tls = tls
        self._acknowledged: list[tuple[float, int]] = []  # monotonic time and cluster ID
        self._done = threading.Event()
        self._threads = [
            threading.Thread(target=self._write, args=(url,), daemon=True) for url in endpoints
        ]

    def __enter__(self) -> ReplacementProbe:
        for thread in self._threads:
            thread.start()
        self._await_clusters(1)
        return self

    def __exit__(self, *_: object) -> None:
        self._done.set()
        for thread in self._threads:
            thread.join()

    def await_replacement(self) -> tuple[float, float]:
        """Wait for a write to a new cluster.

        Returns:
            The monotonic times of the old cluster's last write and of the new cluster's first.
        """
        self._await_clusters(2)
        old = self._acknowledged[0][1]
        first = min(at for at, cluster in self._acknowledged if cluster != old)
        return max(at for at, _ in self._acknowledged if at < first), first

    def _await_clusters(self, count: int) -> None:
        until = time.monotonic() + _REPLACEMENT_TIMEOUT
        while len({cluster for _, cluster in self._acknowledged}) < count:
            if time.monotonic() > until:
                raise TimeoutError("The cluster accepts no writes")
            time.sleep(_PROBE_INTERVAL)

    def _write(self, url: str) -> None:
        with Client([url], self._tls) as client:
            request = proto.PutRequest(key=b"bench/probe", value=b"1")
            while not self._done.wait(_PROBE_INTERVAL):
                with contextlib.suppress(errors.EtcdError):
                    response = client.transport.send(
                        url, "KV/Put", request, _PROBE_TIMEOUT, require_leader=True
                    )
                    self._acknowledged.append((time.monotonic(), response.header.cluster_id))
