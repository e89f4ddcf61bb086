"""What the archiver asks etcd beside its watch, for the headers of segments."""

from __future__ import annotations

import itertools
import logging
import math
import threading
import time
from typing import NamedTuple

import errors
from etcd.changelog import auth
from etcd.changelog.segment import AuthReading, Moment
from etcd.client import responses
from etcd.client.api import Client

log = logging.getLogger("etcd-archiver")

_SLOW = 30.0  # seconds behind, above which a watch costs etcd more than a snapshot
LOOK = 1.0  # seconds between two linearizable reads
_METRICS = 5.0  # seconds between two pages of metrics, where only they tell of users and roles
_CHECK = 3600.0  # seconds between two hashes of the store, for which a member's writes wait
_LEASES = 200  # whose time to live is asked for at once
_KNOWN = 100_000  # leases that are not asked for again, and that a segment's header takes
_MOMENTS = 1000  # at most in a segment's header
_READINGS = 1000  # auth readings in a segment's header, at most


class Told(NamedTuple):
    """What a segment's header says besides; see `segments.Header`."""

    moments: tuple[Moment, ...]
    leases: dict[str, int]
    hashes: tuple[responses.HashKV, ...]


class Lookout:
    """What the watch does not carry: when a revision was current, leases' times to live, users.

    And what proves the archive: now and then, what a member says is the hash of its store.

    Attributes:
        head: the cluster's newest revision, as last seen.
        auth: the latest auth state, None before the first reading.
    """

    def __init__(self, client: Client) -> None:
        """Look through a client that nobody else uses."""
        self._client = client
        self._lock = threading.Lock()
        self._moments: list[Moment] = []
        self._asked: dict[int, None] = {}
        self._known: dict[int, int] = {}  # to its time to live, 0 where that is not known
        self._leases: dict[str, int] = {}
        self._hashes: list[responses.HashKV] = []
        self._checked = self._scraped = -math.inf
        self._readings: list[AuthReading] = []
        self.head = 0
        self.auth: auth.AuthState | None = None

    def run(self) -> None:
        """Look each second, for ever."""
        while True:
            began = time.monotonic()
            try:
                self.look()
            except errors.EtcdError as error:
                log.info("%s", error)  # the stream ends as well, and says so
            time.sleep(max(LOOK - (time.monotonic() - began), LOOK / 10))

    def look(self) -> None:
        """Look once.

        Raises:
            errors.EtcdError: etcd does not answer.
        """
        asked = time.time_ns()
        head = self._client.revision()
        with self._lock:
            self._moments.append(Moment(asked, head, max(time.time_ns(), asked)))
            if len(self._moments) > 2 * _MOMENTS:  # nobody takes them while the remote is away
                self._moments = self._moments[::2]
        self.head = head
        if time.monotonic() - self._scraped >= _METRICS:
            self.read_auth(self._client, head)
        self.find_leases(self._client)
        if time.monotonic() - self._checked >= _CHECK:
            follower, before = self._follower(), self._checked
            self._checked = time.monotonic()  # one that is too slow would work on several at once
            try:
                hashed = self._client.hash_kv(follower, head)
            except errors.RefusedError:
                self._checked = before  # it is not as far yet, or compacted that meanwhile
                raise
            with self._lock:
                self._hashes.append(hashed)

    def read_auth(self, client: Client, head: int) -> None:
        """Take a reading of the auth state.

        Args:
            client: a client that belongs to the calling thread.
            head: a revision that has already been written.

        Raises:
            errors.EtcdError: etcd does not respond.
        """
        asked, revision = time.time_ns(), client.auth_revision()
        if not revision:  # etcd 3.4 reports it only in its metrics, which are costly to fetch
            self._scraped = time.monotonic()
            revision = client.auth_revision_of_metrics()
        # Disabling authentication increments the auth revision.
        still_enabled = revision > 0 and self.auth == (revision, True)
        state = auth.AuthState(revision, still_enabled or bool(client.auth_enabled()))
        reading = AuthReading(asked, head, *state, client.revision(), time.time_ns())
        with self._lock:
            # Keep only the first and the last reading of each state.
            if [(r.auth_revision, r.enabled) for r in self._readings[-2:]] == [state, state]:
                self._readings.pop()
            if len(self._readings) >= _READINGS:
                self._readings = self._readings[::2]
            self._readings.append(reading)
            self.auth = max(state, self.auth) if revision and self.auth else state

    def take_auth(self, last: int) -> tuple[AuthReading, ...]:
        """Return the readings for a segment that ends at revision `last`.

        The latest reading that precedes the next revision stays for the next segment, and so do
        all later readings.
        """
        with self._lock:
            readings = tuple(self._readings)
            earlier = [r for r in readings if r.revision_after <= last]
            self._readings = earlier[-1:] + [r for r in readings if r.revision_after > last]
        return readings

    def _follower(self) -> str:
        """The member whose writes nobody waits for, where there is another than the leader."""
        answers = [probe.status for probe in self._client.statuses() if probe.status]
        voters = [member for member in answers if not member.learner]
        if not voters:
            raise errors.UnreachableError("no member answers")
        return next((m for m in voters if m.member_id != m.leader), voters[0]).endpoint

    def ask(self, lease: int) -> None:
        """Have the segment with a key tell how long the lease lives that it was put with."""
        if not lease:
            return
        with self._lock:
            if seconds := self._known.get(lease):
                self._leases[f"{lease:x}"] = seconds
            if lease in self._known:
                return
            if len(self._known) >= _KNOWN:
                self._known.clear()
                self._asked.clear()  # they come faster than etcd tells of them
            self._known[lease] = 0
            self._asked[lease] = None

    def find_leases(self, client: Client) -> None:
        """Ask for the times to live of leases that were met since.

        Raises:
            errors.EtcdError: etcd does not answer.
        """
        with self._lock:
            wanted = list(itertools.islice(self._asked, _LEASES))
        for lease in wanted:
            seconds = client.granted(lease)
            with self._lock:
                self._asked.pop(lease, None)
                if seconds > 0:
                    self._leases[f"{lease:x}"] = self._known[lease] = seconds

    def late(self, received: int, since: int) -> bool:
        """Whether a stream that could begin then has not come as far as half a minute ago."""
        with self._lock:
            missed = next((m for m in self._moments if m.revision > received), None)
        return missed is not None and time.time_ns() - max(missed.answered, since) > _SLOW * 1e9

    def told(self, received: int) -> Told:
        """What is known since this was asked last: moments and hashes up to a revision, leases."""
        with self._lock:
            moments = tuple(m for m in self._moments if m.revision <= received)
            self._moments = [m for m in self._moments if m.revision > received]
            hashes = tuple(h for h in self._hashes if h.revision <= received)
            self._hashes = [h for h in self._hashes if h.revision > received]
            found = iter(self._leases.items())  # a header with more of them is not read again
            leases, self._leases = dict(itertools.islice(found, _KNOWN)), dict(found)
        return Told(moments[:: len(moments) // _MOMENTS + 1], leases, hashes)
