"""Watchers that reconnect and resume as those of clientv3 do."""

import threading
import time
from typing import TYPE_CHECKING, Any

import grpc

from integration.consistency import records
from integration.consistency.traffic import clients, operations, wire

if TYPE_CHECKING:
    from collections.abc import Callable

PROGRESS_EVERY = 1.0
"""Seconds between two progress requests."""
MOVES_EVERY = 20.0
"""Seconds after which a watcher that uses all endpoints moves to the next member."""
PAUSE = 0.5
"""Seconds before a watcher reconnects."""


class Watcher:
    """A watch on a prefix that resumes on the next member whenever its stream ends.

    Args:
        name: a name that is unique in the run.
        prefix: the prefix to watch.
        peers: returns the members that it can currently use.
        pinned: the only unit that it talks to. If "", it also changes members periodically.
        credentials: its certificate.
        sink: called with each message.
    """

    def __init__(
        self,
        name: str,
        prefix: str,
        peers: Callable[[], tuple[clients.Peer, ...]],
        pinned: str,
        credentials: wire.Credentials,
        sink: clients.Sink,
    ) -> None:
        self.name = name
        self.reached = 0
        self.alive = False
        self._prefix = prefix
        self._peers = peers
        self._pinned = pinned
        self._sink = sink
        self._connections = clients.Connections(credentials)
        self._connection = 0
        self._next = 0
        self._stays = False

    def run(self, stop: threading.Event) -> None:
        """Watch until `stop` is set."""
        while not stop.is_set():
            peer = self._connections.next(self._peers())
            self._stream(peer, stop)
            self.alive = False
            stop.wait(PAUSE)
        self._connections.close()

    def stay(self) -> None:
        """Stop changing members periodically, because the run is about to end."""
        self._stays = True

    def _stream(self, peer: clients.Peer, stop: threading.Event) -> None:
        """Open a stream after the last seen revision, and record its messages until it ends."""
        self._connection += 1
        over = threading.Event()
        connection = self._connections.to(peer.endpoint)
        call = connection.watch(self._prefix, self._next, over, PROGRESS_EVERY)
        threading.Thread(target=self._ends, args=(call, stop, over), daemon=True).start()
        asked, said = self._next, ""
        try:
            for raw in call:
                self._take(raw, asked, peer)
                if raw.canceled:
                    if raw.compact_revision:
                        self._list(peer)
                    return
        except grpc.RpcError as error:
            said = wire.failed(error).text
            if error.code() is not grpc.StatusCode.CANCELLED:
                self._connections.avoid(peer.endpoint)
        finally:
            over.set()
            call.cancel()
        self._sink(self._message(asked, peer, broken=True, reason=said))

    def _ends(self, call: Any, stop: threading.Event, over: threading.Event) -> None:
        """Cancel the stream when the run ends, or when it is time to change members."""
        until = time.monotonic() + MOVES_EVERY
        while not over.wait(0.2):
            moves = not self._pinned and not self._stays and time.monotonic() > until
            if stop.is_set() or moves:
                call.cancel()
                return

    def _take(self, raw: Any, asked: int, peer: clients.Peer) -> None:
        head = wire.header(raw.header)
        events = tuple(wire.event(each) for each in raw.events)
        progress = not (raw.created or raw.canceled or events)
        self._sink(
            self._message(
                asked,
                peer,
                header=head,
                created=raw.created,
                canceled=raw.canceled,
                compact_revision=raw.compact_revision,
                reason=raw.cancel_reason,
                progress=progress,
                events=events,
            )
        )
        self.alive = not raw.canceled
        self._connections.praise(peer.endpoint)
        if events:
            self._reach(events[-1].kv.mod_revision)
        elif progress or (raw.created and not asked):
            self._reach(head.revision)

    def _reach(self, revision: int) -> None:
        self.reached = revision
        self._next = max(self._next, revision + 1)

    def _list(self, peer: clients.Peer) -> None:
        """After a compaction, read all keys and resume from the revision of that read."""
        asked = records.Operation(
            client=self.name,
            kind=records.Kind.LIST,
            invoked=time.monotonic(),
            key=self._prefix,
            pinned=self._pinned,
            endpoint=peer.endpoint,
        )
        try:
            found = operations.carry_out(self._connections.to(peer.endpoint), asked, 3.0)
        except wire.Failed as error:
            self._sink(operations.undone(asked, time.monotonic(), error))
            return
        over = operations.done(asked, time.monotonic(), found)
        self._sink(over)
        if over.header is not None:
            self._next = over.header.revision + 1
            self.reached = over.header.revision

    def _message(self, asked: int, peer: clients.Peer, **found: Any) -> records.WatchResponse:
        return records.WatchResponse(
            watcher=self.name,
            prefix=self._prefix,
            connection=self._connection,
            asked=asked,
            at=time.monotonic(),
            pinned=self._pinned,
            endpoint=peer.endpoint,
            **found,
        )
