"""Automatic defragmentation of a 1 GiB database, as a client with all endpoints sees it."""

from __future__ import annotations

import itertools
import pathlib
import tempfile
import threading
import time
from typing import TYPE_CHECKING

from cluster_under_test import eventually

import errors
from benchmarks.support import deployment, writers
from benchmarks.support.figures import MIB, Benchmark, Figure, log, stopwatch
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Iterator

UNITS = 3
LIVE = 1024 * MIB
"""The data that each member has to copy. It decides how long the member pauses."""
UNUSED = 160 * MIB
DEADLINE = 10.0
"""Seconds that the client gives a request, over all of its attempts."""
_TIMEOUT = 1800.0  # seconds for all members to be defragmented


class RetryingClient(threading.Thread):
    """A client that alternates writes and reads, and fails over if a member does not respond.

    Attributes:
        seconds: how long each request took, including its retries.
        failures: the errors of the requests that no member served in time.
    """

    def __init__(self, online: Client) -> None:
        super().__init__(daemon=True)
        self._online = online
        self._ended = threading.Event()
        self.seconds: list[float] = []
        self.failures: list[str] = []

    def run(self) -> None:
        """Send requests until `stop` is called. Each request tries a different endpoint first."""
        for number, endpoint in enumerate(itertools.cycle(self._online.endpoints)):
            if self._ended.wait(1 / writers.GAP_RATE):
                return
            self._online.transport.preferred = endpoint
            began = time.monotonic()
            try:
                if number % 2:
                    self._online.get("bench/counter")
                else:
                    self._online.put("bench/counter", str(number))
            except errors.EtcdError as error:
                self.failures.append(str(error))
            self.seconds.append(time.monotonic() - began)

    def stop(self) -> None:
        """Finish the current request, and send no more."""
        self._ended.set()
        self.join()


def measure() -> Iterator[Figure]:
    """Count the failed requests while the charm defragments every member."""
    with deployment.deploy(UNITS) as cluster, tempfile.TemporaryDirectory() as folder:
        tls = deployment.client_certificate(cluster, pathlib.Path(folder))
        urls = cluster.endpoints()
        with Client(urls, tls, timeout=120) as online, Client(urls, tls, DEADLINE) as retrying:
            _fragment(online)
            leader, client = online.leader(), RetryingClient(retrying)
            client.start()
            log("lowering the threshold, which starts the defragmentation")
            with stopwatch() as seconds:
                cluster.juju.config(cluster.app, {"auto-defrag-free-percent": 10})
                try:
                    eventually(lambda: _is_defragmented(online), timeout=_TIMEOUT)
                finally:
                    client.stop()
                    logs = cluster.everywhere("journalctl -u etcd-keeper -n 20 -o cat")
                    log("\n".join(f"{unit}:\n{text}" for unit, text in logs.items()))
                took = seconds()
            log(f"raft leadership {'stayed' if online.leader() == leader else 'moved'}")
    for failure in client.failures:
        log(failure)
    name = "Automatic defragmentation at 1 GiB"
    yield Figure(
        f"{name}, failed", len(client.failures), len(client.seconds), 0, "requests", "all requests"
    )
    yield Figure(f"{name}, slowest request", max(client.seconds))
    yield Figure(f"{name}, all members", took)


def _fragment(online: Client) -> None:
    log("filling the database")
    value = b"v" * MIB
    for number in range(LIVE // MIB):
        online.put(f"fill/{number}", value)
    for _ in range(UNUSED // MIB):
        online.put("fill/0", value)
    online.compact(online.revision(), physical=True)


def _is_defragmented(online: Client) -> bool:
    time.sleep(2)
    probes = online.statuses(timeout=2)
    return all(probe.status and probe.status.db_size < LIVE + UNUSED // 2 for probe in probes)


BENCHMARKS = (Benchmark("defrag", "failed requests in a defragmentation", measure),)
