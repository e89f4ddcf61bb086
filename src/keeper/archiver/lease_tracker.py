"""Asks etcd for the TTL of each lease in the watch stream, which carries only the lease's ID."""

from __future__ import annotations

import concurrent.futures
import itertools
import logging
import threading
import time
from typing import TYPE_CHECKING

import errors
from etcd import protowire
from etcd.changelog import leases, segment

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from etcd.client.transport import Transport

log = logging.getLogger("etcd-archiver")

# etcd has no request for several TTLs, and a follower forwards each request to the raft leader.
# One request at a time would allow only 200 leases a second at a round trip of 5 ms.
_CONCURRENCY = 16
_BATCH = 256  # leases that are fetched, or retried, together
_BEHIND = 500  # With more leases queued, the watch does not wait for them.
_WAIT = 3.0  # seconds that the watch waits for the queued leases
_RETRY = 1.0  # seconds
_MAX_QUEUED = 200_000  # Further leases are not recorded, so that memory is bounded.
_MAX_CACHED = 100_000
_GRANTED_TTL = 4  # a field of LeaseTimeToLiveResponse


class TTLFetcher:
    """Fetches the TTLs of many leases concurrently."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._pool = concurrent.futures.ThreadPoolExecutor(_CONCURRENCY)

    def fetch(self, wanted: Sequence[int]) -> list[int]:
        """Return each lease's granted TTL in seconds, or 0 if it has ended.

        Raises:
            errors.EtcdError: no member responds.
        """

        def attempt(endpoint: str, timeout: float) -> list[int]:
            with self._transport.channel(endpoint) as channel:

                def ask(lease: int) -> int:
                    request = protowire.encode_ints(lease)
                    response = channel.call("Lease/LeaseTimeToLive", request, timeout, True)
                    return protowire.get_int(response, _GRANTED_TTL)

                return list(self._pool.map(ask, wanted))

        return self._transport.failover(attempt)


class LeaseTracker:
    """Collects the TTLs for the header of the open segment.

    A TTL belongs in the same segment as its key, because a restore may end with that segment. If
    it arrives too late for that, it goes into the next segment that has changes.

    A client can grant an ID again with another TTL, and the watch does not show that. So a TTL is
    fetched at a lease's first use in each segment, and at the segment's end if it was used again.
    The last known TTL stands in if the lease has ended, or etcd is slow to respond.
    """

    def __init__(self, fetch: Callable[[Sequence[int]], list[int]]) -> None:
        self._fetch = fetch
        self._changed = threading.Condition()
        self._queued: dict[int, None] = {}
        self._found: dict[int, int] = {}  # for the next header; 0 if the lease has ended
        self._reused: set[int] = set()  # used again in this segment, since they were queued
        self._cached: dict[int, int] = {}
        self._failing = self._dropped = False

    @property
    def is_behind(self) -> bool:
        """Whether the queued leases would take too long to wait for."""
        return len(self._queued) > _BEHIND

    @property
    def is_full(self) -> bool:
        """Whether the segment should be finished, before its header runs out of room."""
        return len(self._found) >= segment.MAX_LEASES // 2

    def track(self, used: Iterable[int]) -> None:
        """Arrange for the TTLs of these leases to be recorded. 0 means no lease."""
        for lease in dict.fromkeys(filter(None, used)):
            with self._changed:
                if lease in self._found or lease in self._queued:
                    self._reused.add(lease)
                else:
                    self._queue(lease)
                if lease in self._cached:
                    self._found[lease] = self._cached[lease]

    def _queue(self, lease: int) -> None:
        if len(self._queued) < _MAX_QUEUED:
            self._queued[lease] = None
            self._changed.notify_all()
        else:
            self._dropped = True

    def run(self) -> None:
        """Fetch TTLs as soon as they are queued, because a lease may end at any time."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._queued)
            self.fetch_batch()
            if self._failing:
                time.sleep(_RETRY)

    def fetch_batch(self) -> None:
        """Fetch the TTLs of the leases that were queued first. After an error they stay queued."""
        with self._changed:
            wanted = list(itertools.islice(self._queued, _BATCH))
        try:
            ttls = dict(zip(wanted, self._fetch(wanted), strict=True))
        except errors.EtcdError as error:
            log.info("The archiver cannot read the TTLs of leases, and will retry: %s", error)
            ttls = {}
        with self._changed:
            self._failing = len(ttls) < len(wanted)
            if len(self._cached) >= _MAX_CACHED:
                self._cached.clear()
            self._cached |= {lease: ttl for lease, ttl in ttls.items() if ttl}
            for lease, ttl in ttls.items():
                self._found[lease] = ttl or self._found.get(lease) or self._cached.get(lease, 0)
                del self._queued[lease]
            self._changed.notify_all()

    def wait(self) -> None:
        """Wait a few seconds for the queued and reused leases, unless etcd is failing."""
        with self._changed:
            for lease in itertools.islice(self._reused, _BEHIND):
                self._queue(lease)
            self._changed.wait_for(lambda: not self._queued or self._failing, _WAIT)

    def move_to(self, header: segment.Header) -> segment.Header:
        """Return the header with the TTLs collected so far, and start collecting for the next."""
        with self._changed:
            found = iter(self._found.items())
            taken = dict(itertools.islice(found, segment.MAX_LEASES))
            self._found = dict(found)
            unknown = any(not taken.get(lease) for lease in self._queued)
            more = bool(unknown or self._found or self._dropped)
            self._dropped = False
            self._reused.clear()
        return leases.add_to_header(header, taken, more=more)
