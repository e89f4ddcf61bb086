"""Start and stop all clients, watchers and probers of one run."""

import secrets
import threading
import time
from typing import TYPE_CHECKING

from integration.consistency import records
from integration.consistency.traffic import clients, watchers

if TYPE_CHECKING:
    from collections.abc import Iterable

    from integration.consistency.traffic import wire

EVERYWHERE = 3
"""The number of clients that use all endpoints."""
RATE, PINNED_RATE = 9.0, 4.0
"""Operations per second of a client that uses all endpoints, and of a pinned client."""
LONGEST = 1800.0
"""Seconds after which the traffic stops by itself."""
LIMIT = 20_000
"""The maximum number of operations per client."""
SETTLES = 15.0
"""Seconds that watchers get to receive the last writes."""


class Traffic:
    """The clients, watchers and probers of one run.

    Three clients and one watcher use every endpoint that ever existed. Each member also has its
    own client, watcher and prober, which continue after its unit is removed.
    """

    def __init__(self, credentials: wire.Credentials) -> None:
        """Prepare the traffic without sending anything."""
        self.prefix = f"proof-{secrets.token_hex(3)}/"
        self.began = time.monotonic()
        self.records: list[records.Record] = []
        self._credentials = credentials
        self._peers: dict[str, clients.Peer] = {}
        self._stop = threading.Event()
        self._asking = threading.Event()
        self._threads: list[threading.Thread] = []
        self._clients: list[threading.Thread] = []
        self._watchers: list[watchers.Watcher] = []

    def record(self, record: records.Record) -> None:
        """Add a record to the history."""
        self.records.append(record)

    def peers(self) -> tuple[clients.Peer, ...]:
        """Return all members, including removed ones."""
        return tuple(self._peers.values())

    def start(self, peers: Iterable[clients.Peer]) -> None:
        """Start sending requests to these members, and wait for the first acknowledged writes."""
        self.began = time.monotonic()
        self.follow(peers)
        for number in range(EVERYWHERE):
            self._ask(f"all{number}", "", RATE)
        self._watch("watch-all", "")
        self._end_in_time()
        until = time.monotonic() + 30
        while not self.acknowledged(20):
            if time.monotonic() > until:
                raise AssertionError(f"no writes are acknowledged: {self.records[-1:]}")
            time.sleep(0.1)

    def follow(self, peers: Iterable[clients.Peer]) -> None:
        """Add these members to the traffic, or update their addresses. None is ever dropped."""
        for peer in peers:
            known = self._peers.get(peer.unit)
            if known == peer:
                continue
            self._peers[peer.unit] = peer
            if known is not None:
                continue
            name = peer.unit.removeprefix("etcd/").replace("/", "-")
            self._ask(f"pin{name}", peer.unit, PINNED_RATE)
            self._watch(f"watch{name}", peer.unit)
            self._run(clients.Prober(peer, self._credentials, self.record, 1.0).run, self._stop)

    def acknowledged(self, count: int) -> bool:
        """Return whether at least `count` writes were acknowledged."""
        return sum(is_written(record) for record in self.records) >= count

    def quiet_for(self, since: float) -> bool:
        """Return whether no write was acknowledged after the monotonic time `since`."""
        return not any(is_written(r) and r.answered > since for r in self.records[-400:])

    def stop(self) -> records.History:
        """Stop the clients, let the watchers catch up, and return the history."""
        self._asking.set()
        for thread in self._clients:
            thread.join(15)
        last = self._final_write()
        for watcher in self._watchers:
            watcher.stay()
        until = time.monotonic() + SETTLES
        while time.monotonic() < until and not self._caught_up(last):
            time.sleep(0.2)
        ended = time.monotonic()
        self._stop.set()
        for thread in self._threads:
            thread.join(15)
        return self.history(ended)

    def history(self, ended: float) -> records.History:
        """Return the history so far."""
        return records.History.of(self.prefix, self.began, ended, list(self.records))

    def _final_write(self) -> int:
        """Do one last write and a full read, and return the write's revision, or 0 on failure."""
        name = "last"
        client = clients.Client(
            name, self.prefix, self.peers, "", self._credentials, self.record, 1.0, 100
        )
        put = {"kind": records.Kind.PUT, "key": f"{self.prefix}k0"}
        for attempt in range(10):
            over = client.do({**put, "value": f"{name}.{attempt}"})
            if over.header is not None:
                client.read_all()
                return over.header.revision
            time.sleep(0.5)
        return 0

    def _caught_up(self, revision: int) -> bool:
        return all(w.reached >= revision for w in self._watchers if w.alive)

    def _end_in_time(self) -> None:
        def end() -> None:
            if not self._stop.wait(LONGEST):
                self._asking.set()
                self._stop.set()

        threading.Thread(target=end, daemon=True).start()

    def _ask(self, name: str, unit: str, rate: float) -> None:
        client = clients.Client(
            name,
            self.prefix,
            self._chosen(unit),
            unit,
            self._credentials,
            self.record,
            rate,
            LIMIT,
        )
        self._clients.append(self._run(client.run, self._asking))

    def _watch(self, name: str, unit: str) -> None:
        watcher = watchers.Watcher(
            name, self.prefix, self._chosen(unit), unit, self._credentials, self.record
        )
        self._watchers.append(watcher)
        self._run(watcher.run, self._stop)

    def _chosen(self, unit: str):
        return (lambda: (self._peers[unit],)) if unit else self.peers

    def _run(self, target, stop: threading.Event) -> threading.Thread:
        thread = threading.Thread(target=target, args=(stop,), daemon=True)
        thread.start()
        self._threads.append(thread)
        return thread


def is_written(record: records.Record) -> bool:
    """Return whether a record is an acknowledged write by a client that uses all endpoints."""
    return (
        isinstance(record, records.Operation)
        and record.outcome is records.Outcome.OK
        and not record.pinned
        and record.kind in (records.Kind.PUT, records.Kind.CAS, records.Kind.DELETE)
        and record.succeeded
    )
