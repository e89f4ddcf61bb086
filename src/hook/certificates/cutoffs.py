"""Ends the open connections of clients that have lost access, with as few restarts as possible.

The leader lists each such event as a *cutoff*. Every unit then records which of its member's
connections may be that client's (`cluster.access.cutoff`). If any of them stays open, the member
needs a restart, like one with a changed configuration. Once they are all closed, the unit
publishes the cutoff's ID.
"""

from __future__ import annotations

import contextlib
import secrets
import time
import urllib.parse
from typing import TYPE_CHECKING

import msgspec
import ops
from msgspec import structs

from cluster.access import cutoff
from cluster.access.cutoff import ClientConnection, Cutoff, Trace
from cluster.analysis import wording
from cluster.model.advisory import Advisory, Topic
from etcd.admin import drain
from etcd.server import connections
from etcd.server.connections import Suspects
from machine import files, state_file
from machine.state_file import StateFile
from relations import db
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from hook.context.unit import Node
    from relations.peer.relation import Peers

_KEY = "cutoffs"  # in the application's state, and in a unit's extras
_POLL = 10.0  # seconds between hooks while connections have time to close
_MAX_TRACES = 100  # of the relations with the latest events
TRACES = StateFile(
    files.MEMORY / "client-traces.json",
    state_file.json_text(
        lambda text: msgspec.json.decode(text, type=dict[int, Trace]),
        lambda value: msgspec.json.encode(value).decode(),
    ),
    default=dict[int, Trace](),
    folder_mode=0o755,
)


def request(node: Node, relation: int | None) -> None:
    """On the leader, have the members end the connections of a client that has lost access."""
    listed = [*list_cutoffs(node.peers), Cutoff(secrets.token_hex(4), relation)]
    node.peers.set_state(_KEY, msgspec.json.encode(listed[-cutoff.MAX_CUTOFFS :]).decode())
    node.schedule_reconcile_exactly(0)  # Juju sends the leader no event for its own write.


def list_cutoffs(peers: Peers) -> list[Cutoff]:
    """Return the leader's list, oldest first. A malformed one counts as an unknown client."""
    try:
        return msgspec.json.decode(peers.state().get(_KEY, "[]"), type=list[Cutoff])
    except msgspec.DecodeError:
        return [Cutoff("malformed", None)]


def trace(event: ops.RelationEvent, has_certificate: Callable[[], bool]) -> None:
    """Record what an event of a client's relation shows of that client.

    Call this before the hook reads the peer relation, which Juju then caches. `has_certificate`
    says whether the leader has issued the certificate for a `db` relation.
    """
    relation = event.relation
    traces = dict(TRACES.read())
    known = traces.pop(relation.id, Trace())
    remote = bool(event.app and db.is_remote_application(event.app.name))
    known = structs.replace(known, complete=remote or isinstance(event, ops.RelationBrokenEvent))
    if isinstance(event, ops.RelationDepartedEvent) and event.unit and not remote:
        known = known.with_unit(db.read_addresses(relation, event.unit))
    elif isinstance(event, ops.RelationCreatedEvent) and relation.name == db.Db.NAME:
        older = tuple(sorted(connections.list_open()))  # This must precede the check.
        with contextlib.suppress(PeerError):
            known = known if has_certificate() else structs.replace(known, older=older)
    traces[relation.id] = known
    try:
        TRACES.write(dict(list(traces.items())[-_MAX_TRACES:]))
    except OSError:  # Without a trace, every connection is a suspect.
        files.remove(TRACES.path)


def update(node: Node, endpoints: Sequence[db.ClientEndpoint]) -> bool:
    """Record the suspects of new cutoffs, and return whether any suspect is still open.

    The CRL must be up to date, so that the client cannot open another connection.
    """
    if not (listed := list_cutoffs(node.peers)):
        return False
    suspects = connections.SUSPECTS.read()
    remaining = suspects.list_open()
    # A reboot deletes the file, and ends all connections.
    if new := cutoff.list_after(listed, suspects.cutoff or _read_finished(node.peers, node.unit)):
        grace = 0.0 if any(each.relation is None for each in new) else cutoff.GRACE
        due = time.monotonic() + grace
        due = min(due, suspects.due) if remaining else due
        remaining |= _find_suspects(node, new, endpoints)
        suspects = Suspects(listed[-1].id, tuple(sorted(remaining)), due)
        connections.SUSPECTS.write(suspects)
    if not remaining:
        node.peers.set_extra(_KEY, listed[-1].id)
    elif not node.state.me.etcd.stale:  # The planner has yet to see that a restart is due.
        node.schedule_reconcile(max(suspects.due - time.monotonic(), 0.0), within=_POLL)
    return bool(remaining)


def advise(node: Node) -> Advisory:
    """Name the units that have not yet ruled out a connection of a revoked client."""
    peers = node.peers
    listed = list_cutoffs(peers)
    units = (
        [unit.name for unit in peers.units() if unit.alive and unit.disk.token] if listed else []
    )
    names = [unit for unit in units if _read_finished(peers, unit) != listed[-1].id]
    return Advisory(
        Topic.REVOKED_CLIENT,
        f"a revoked client may still read from {wording.join_names(names)}" if names else "",
        "Its open connections end when it stops, or when those members restart. A restart waits "
        "while the charm is paused or another member is down",
    )


def _read_finished(peers: Peers, unit: str) -> str:
    """Return the ID of the last cutoff of which a unit has no suspect left, or ""."""
    try:
        return peers.extras(unit).get(_KEY, "")
    except PeerError:
        return ""


def _find_suspects(
    node: Node, cutoffs: Sequence[Cutoff], endpoints: Sequence[db.ClientEndpoint]
) -> set[ClientConnection]:
    if not (found := connections.list_open()):
        return found
    traces = TRACES.read()
    related = {key: units for each in endpoints for key, units in each.client_addresses().items()}
    members = _list_member_addresses(node)
    suspects: set[ClientConnection] = set()
    for each in cutoffs:
        others = [unit for key, units in related.items() if key != each.relation for unit in units]
        known = _complete_trace(each.relation, traces, related)
        suspects |= cutoff.find_suspects(found, known, [*members, *others])
    return suspects


def _complete_trace(
    relation: int | None,
    traces: Mapping[int, Trace],
    related: Mapping[int, Sequence[frozenset[str]]],
) -> Trace:
    """Return a relation's trace, with the units that this unit has not seen depart yet."""
    if relation is None:
        return Trace()
    known = traces.get(relation, Trace())
    for addresses in related.get(relation, ()):
        known = known.with_unit(addresses)
    # A load balancer hides its clients' addresses, and may share a machine with anything.
    complete = (known.complete or relation in related) and not drain.is_balanced()
    return structs.replace(known, complete=complete)


def _list_member_addresses(node: Node) -> list[frozenset[str]]:
    """Return the addresses of each unit's machine."""
    others = (unit for unit in node.peers.units() if unit.name != node.unit)
    urls = (filter(None, (unit.client_url, unit.peer_url)) for unit in others)
    return [
        frozenset((*node.addresses.client_sans, *node.addresses.peer_sans)),
        *(frozenset(urllib.parse.urlsplit(url).hostname or "" for url in each) for each in urls),
    ]
