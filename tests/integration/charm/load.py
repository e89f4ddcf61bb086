"""Clients that write continuously, and record every write that etcd acknowledged."""

import contextlib
import dataclasses
import itertools
import pathlib
import secrets
import threading
import time
from typing import TYPE_CHECKING

import errors
from etcd.client.api import Client
from tls import pem_files

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from cluster.model.view import Member

KEYS = 200
"""The number of keys per client. It cycles through them with different kinds of write."""
SYNC = 2.0
"""Seconds between two reads of the member list, like the auto-sync of etcd's own clients."""
RATE = 10.0
"""Writes per second of each client. It is low because all machines share the host's CPUs."""
REQUEST_TIMEOUT = 3.0
"""A client's request timeout in seconds."""


@dataclasses.dataclass(frozen=True, order=True)
class Write:
    """A write that etcd acknowledged.

    Attributes:
        revision: the revision that the write created.
        key: the key.
        value: the new value, or None for a deletion.
        at: the monotonic time of the acknowledgement, in seconds.
    """

    revision: int
    key: str
    value: str | None
    at: float


class Load:
    """Several clients that write to their own keys until they are stopped.

    They put and delete keys, both directly and in transactions that check the key's last revision.
    Each client uses one endpoint at a time, so that no write is sent twice. It moves to the next
    endpoint after an error, and follows changes to the member list. If a write gets no response,
    its key is never used again, because the write may still take effect later.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        tls: pem_files.TLSFiles,
        clients: int = 3,
        rate: float = RATE,
        limit: int = 40_000,
    ) -> None:
        """Prepare the clients without starting them.

        Args:
            endpoints: the initial client URLs.
            tls: a client certificate.
            clients: the number of clients.
            rate: the maximum number of writes per second for each client.
            limit: the number of writes after which a client stops by itself.
        """
        self.endpoints = tuple(endpoints)
        self.prefix = f"load-{secrets.token_hex(3)}/"
        self.writes: list[Write] = []
        self.refused: list[str] = []
        self._doubtful: dict[str, str | None] = {}
        self.tls = tls
        self._stop = threading.Event()
        writers = [_Writer(self, number, rate, limit) for number in range(clients)]
        self._threads = [
            threading.Thread(target=writer.run, args=(tls, self._stop), daemon=True)
            for writer in writers
        ]

    def start(self) -> None:
        """Start writing."""
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Stop writing, and wait for the outstanding requests."""
        self._stop.set()
        for thread in self._threads:
            thread.join(30)

    def __enter__(self) -> Load:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def times(self) -> list[float]:
        """The monotonic times of the acknowledged writes, in seconds."""
        return [write.at for write in self.writes]

    @property
    def unanswered(self) -> int:
        """The number of writes that got no response. A real client would have to retry them."""
        return len(self._doubtful)

    def longest_gap(self, since: float = 0.0) -> float:
        """Return the most seconds between two acknowledged writes after the time `since`."""
        times = sorted(at for at in self.times if at >= since)
        return max((b - a for a, b in itertools.pairwise(times)), default=0.0)

    def lost(self, revision: int) -> int:
        """Return the number of acknowledged writes after `revision`."""
        return sum(write.revision > revision for write in self.writes)

    def missing(self, endpoints: Sequence[str] = ()) -> list[str]:
        """Return a message for each acknowledged write that the cluster has lost.

        Args:
            endpoints: the endpoints to read from. The default is the last known members.
        """
        return [*self.refused, *self._differences(self._held(endpoints), None)]

    def survived(self, least: int, endpoints: Sequence[str] = ()) -> int:
        """Return the revision, at least `least`, that the cluster's data matches, or else 0.

        A recovery announces the revision of the survivor's database, but its log may hold more. So
        the result can be higher than `least`.
        """
        held = self._held(endpoints)
        younger = sorted(write.revision for write in self.writes if write.revision > least)
        for revision in (least, *younger):
            if not self._differences(held, revision):
                return revision
        return 0

    def _held(self, endpoints: Sequence[str]) -> dict[str, str]:
        with Client(endpoints or self.endpoints, self.tls, timeout=20) as online:
            return {kv.key.decode(): kv.value.decode() for kv in online.get_prefix(self.prefix)}

    def _differences(self, held: dict[str, str], revision: int | None) -> list[str]:
        """Describe how `held` differs from the writes up to `revision`, or from all if None."""
        expected: dict[str, str | None] = {}
        for write in sorted(self.writes):
            if revision is None or write.revision <= revision:
                expected[write.key] = write.value
            else:
                expected.setdefault(write.key, None)
        wrong: list[str] = []
        for key, value in expected.items():
            found = held.get(key)
            if found != value and (key not in self._doubtful or found != self._doubtful[key]):
                wrong.append(f"{key}: wrote {value!r}, holds {found!r}")
        return wrong

    def acknowledge(self, write: Write) -> None:
        """Record a write that etcd acknowledged."""
        self.writes.append(write)

    def doubt(self, key: str, value: str | None) -> None:
        """Record a write that got no response. It may have taken effect, or may do so later."""
        self._doubtful[key] = value

    def follow(self, members: Iterable[Member]) -> None:
        """Replace the endpoints with those of the voting members."""
        urls = [url for m in members if not m.learner for url in m.client_urls]
        self.endpoints = tuple(urls) or self.endpoints


class _Writer:
    """One client of a load, with its own keys."""

    def __init__(self, load: Load, number: int, rate: float, limit: int) -> None:
        self._load = load
        self._number = number
        self._pause = 1 / rate
        self._limit = limit
        self._count = 0
        self._keys: dict[int, str] = {}
        self._revisions: dict[str, int] = {}

    def run(self, tls: pem_files.TLSFiles, stop: threading.Event) -> None:
        """Write until stopped, moving to the next endpoint whenever one fails."""
        turn = self._number
        while self._count < self._limit and not stop.is_set():
            endpoints = self._load.endpoints
            with Client(
                [endpoints[turn % len(endpoints)]], tls, timeout=REQUEST_TIMEOUT
            ) as online:
                self._use(online, stop)
            turn += 1

    def _use(self, online: Client, stop: threading.Event) -> None:
        """Write through one endpoint until a request fails or its member is no longer a voter."""
        synced = time.monotonic()
        while self._count < self._limit and not stop.wait(self._pause):
            self._count += 1
            if not self._write(online):
                return
            if time.monotonic() > synced + SYNC:
                synced = time.monotonic()
                if not self._sync(online):
                    return

    def _sync(self, online: Client) -> bool:
        try:
            self._load.follow(online.members().members)
        except errors.EtcdError:
            return False
        return online.endpoints[0] in self._load.endpoints

    def _write(self, online: Client) -> bool:
        """Send one write, and return whether it got a response."""
        slot, value = self._count % KEYS, f"{self._count}"
        key = self._keys.setdefault(slot, f"{self._load.prefix}{self._number}/{slot}")
        last = self._revisions.get(key, 0)
        kind = (
            self._count + self._count // KEYS * 5
        ) % 6  # Each key cycles through all kinds of write.
        becomes = None if last and kind in (2, 5) else value
        try:
            revision = _send(online, kind, key, becomes, last)
        except errors.EtcdError as error:
            if getattr(error, "sent", True):
                self._load.doubt(key, becomes)
                self._keys[slot] = f"{key}+"
            return False
        if revision:
            self._revisions[key] = revision if becomes else 0
            self._load.acknowledge(Write(revision, key, becomes, time.monotonic()))
        else:
            self._load.refused.append(f"{key}: what revision {last} wrote is not there")
            self._keys[slot] = f"{key}+"
        return True


def _send(online: Client, kind: int, key: str, value: str | None, last: int) -> int:
    """Send a put or a delete. Return its revision, or 0 if the key was not in the expected state.

    Args:
        online: the etcd client.
        kind: even for a plain write, or odd for a transaction that compares the revision.
        key: the key.
        value: the new value, or None to delete the key.
        last: the revision of the key's last write, or 0 if the key does not exist.
    """
    if value is None:
        return online.delete_if_unchanged(key, last) if kind % 2 else online.delete(key)
    return online.put_if_unchanged(key, value, last) if kind % 2 else online.put(key, value)


@contextlib.contextmanager
def running(
    addresses: Iterable[str], folder: pathlib.Path, port: int = 2379, **options: float
) -> Iterator[Load]:
    """Run a load on these addresses during the block, with the credentials in `folder`."""
    where = next(folder.rglob("ca.crt")).parent
    tls = pem_files.TLSFiles(where / "ca.crt", where / "client.crt", where / "client.key")
    load = Load([f"https://{address}:{port}" for address in addresses], tls, **options)
    with load:
        yield load
