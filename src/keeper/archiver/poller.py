"""Polls etcd for the facts in a segment's header, which the watch stream does not carry."""

from __future__ import annotations

import logging
import math
import threading
import time

import errors
from etcd.admin import upload_request
from etcd.changelog import auth
from etcd.changelog.segment import AuthReading, RevisionReading
from etcd.client import responses
from etcd.client.api import Client

log = logging.getLogger("etcd-archiver")

# Seconds of lag after which the watch counts as stuck. The limits on revisions and bytes protect
# etcd, so this one can leave time for a mass deletion on a machine that has little CPU to spare.
_MAX_LAG = 300.0
POLL_INTERVAL = 1.0  # seconds between linearizable reads
# Seconds between reads of the auth revision from the metrics page, which etcd 3.4 requires.
_SCRAPE_INTERVAL = 5.0
_MAX_SAMPLES = 1000  # polled revisions in a segment's header, at most
_MAX_READINGS = 1000  # auth readings in a segment's header, at most


class Poller:
    """Polls the current revision and the auth state.

    Except for `run`, a method raises `errors.EtcdError` if etcd does not respond to its request.

    The revisions map times to revisions. The hashes let a restore check the data that it rebuilt.

    Attributes:
        head: the cluster's revision at the last poll.
        auth: the latest auth state, or None before the first reading.
        requested: the revision up to which an upload was last requested, or 0.
    """

    def __init__(self, client: Client) -> None:
        """Create the poller. No other thread may use `client`."""
        self._client = client
        self._lock = threading.Lock()
        self._samples: list[RevisionReading] = []
        self._hashes: list[responses.HashKV] = []
        self._scraped_at = -math.inf
        self._readings: list[AuthReading] = []
        self._spooled = 0  # the last revision in a finished segment
        self.head = 0
        self.requested = 0
        self.auth: auth.AuthState | None = None

    def run(self) -> None:
        """Poll every second, forever."""
        while True:
            began = time.monotonic()
            try:
                self.poll()
                if self.head > self._spooled and upload_request.take(self._client):
                    self.requested = self._client.revision()
            except errors.EtcdError as error:
                # Logging is enough here. The archiver's watch fails for the same reason, and that
                # failure is reported in the archiver's status.
                log.info("The archiver cannot poll etcd: %s", error)
            time.sleep(max(POLL_INTERVAL - (time.monotonic() - began), POLL_INTERVAL / 10))

    def poll(self) -> None:
        """Poll once."""
        asked = time.time_ns()
        head = self._client.revision()
        with self._lock:
            self._samples.append(RevisionReading(asked, head, max(time.time_ns(), asked)))
            # Samples pile up while the remote is down, so drop every second one at this limit.
            if len(self._samples) > 2 * _MAX_SAMPLES:
                self._samples = self._samples[::2]
        self.head = head
        if time.monotonic() - self._scraped_at >= _SCRAPE_INTERVAL:
            self.read_auth(self._client, head)

    def add_hash(self, hashed: responses.HashKV) -> None:
        """Arrange for a hash to be recorded in a segment's header."""
        with self._lock:
            self._hashes.append(hashed)

    def read_auth(self, client: Client, head: int) -> None:
        """Take a reading of the auth state.

        `client` must belong to the calling thread. `head` is a revision that is already written.
        """
        asked = time.time_ns()
        revision = client.auth_revision()
        # etcd 3.4 reports the auth revision only on its metrics page, which is costly to fetch.
        if not revision:
            self._scraped_at = time.monotonic()
            revision = client.auth_revision_from_metrics()
        # Disabling authentication increments the auth revision. So if it was enabled and the
        # revision is unchanged, it is still enabled, and etcd need not be asked.
        still_enabled = revision > 0 and self.auth == (revision, True)
        state = auth.AuthState(revision, still_enabled or bool(client.auth_enabled()))
        reading = AuthReading(asked, head, *state, client.revision(), time.time_ns())
        with self._lock:
            # Keep only the first and the last reading of each state.
            if [(r.auth_revision, r.enabled) for r in self._readings[-2:]] == [state, state]:
                self._readings.pop()
            if len(self._readings) >= _MAX_READINGS:
                self._readings = self._readings[::2]
            self._readings.append(reading)
            self.auth = max(state, self.auth) if revision and self.auth else state

    def take_auth(self, last: int) -> tuple[AuthReading, ...]:
        """Return the auth readings for a segment that ends at revision `last`.

        The readings that the next segment also needs stay stored. These are the last reading taken
        before revision `last + 1` was written, and all later readings.
        """
        with self._lock:
            readings = tuple(self._readings)
            earlier = [r for r in readings if r.revision_after <= last]
            self._readings = earlier[-1:] + [r for r in readings if r.revision_after > last]
        return readings

    def is_lagging(self, received: int, since: int) -> bool:
        """Return whether the watch still lacks a revision that was polled over `_MAX_LAG` ago.

        Args:
            received: the last revision that the watch has delivered.
            since: when the watch started, in Unix nanoseconds. The lag is counted from
                this time at the earliest.
        """
        with self._lock:
            missed = next((m for m in self._samples if m.revision > received), None)
        return missed is not None and time.time_ns() - max(missed.ended, since) > _MAX_LAG * 1e9

    def find_bounds(self, revision: int) -> tuple[float, float]:
        """Return two Unix times from the polls that `take_revisions` has not removed.

        A revision has every write that was acknowledged before the first time, which is 0 if that
        is unknown. It was written before the second, which is infinity if that is unknown.
        """
        with self._lock:
            samples = tuple(self._samples)
        before = max((m.began for m in samples if m.revision <= revision), default=0)
        after = min((m.ended for m in samples if m.revision > revision), default=math.inf)
        return before / 1e9, after / 1e9

    def take_revisions(self, received: int) -> tuple[RevisionReading, ...]:
        """Remove and return the readings for a segment that ends at revision `received`."""
        self._spooled = received
        with self._lock:
            readings = tuple(m for m in self._samples if m.revision <= received)
            self._samples = [m for m in self._samples if m.revision > received]
        return readings[:: len(readings) // _MAX_SAMPLES + 1]

    def take_hashes(self, received: int) -> tuple[responses.HashKV, ...]:
        """Remove and return the hashes for a segment that ends at revision `received`."""
        with self._lock:
            hashes = tuple(h for h in self._hashes if h.revision <= received)
            self._hashes = [h for h in self._hashes if h.revision > received]
        return hashes
