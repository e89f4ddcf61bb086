"""The options that, while they are unset, keep the value that the cluster was created with.

New clusters can then get a better default, although a refresh changes nothing for existing ones.
The leader records the values in force in every hook until there is a generation. The last of these
records is stored together with the first generation, so no member starts without it.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from hook.context import resolution
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from relations.peer.relation import Peers
    from values.options import Raw

KEY = "created-with"
"""Key in the application's state. Its value is a JSON object. Releases up to 2.1 wrote none."""
_FOR_NEW_CLUSTERS: Raw = {"lease-checkpoints": True}
_FOR_OTHERS: Raw = {"lease-checkpoints": False}


def read(peers: Peers) -> Raw:
    """Return the values that the cluster was created with, or {} if none are recorded."""
    return resolution.parse_record(peers.state().get(KEY, "")) if _is_created(peers) else {}


def choose_defaults(peers: Peers, given: Raw) -> Raw:
    """Return the values for a cluster that has no record, and inherits none from an export.

    A takeover and a standby continue a cluster that was created elsewhere.
    """
    is_new = not (_is_created(peers) or given.get("take-over") or given.get("standby-of"))
    return _FOR_NEW_CLUSTERS if is_new else _FOR_OTHERS


def record(peers: Peers, in_force: Raw) -> None:
    """On the leader, record the values in force unless the cluster has been created."""
    if peers.is_leader() and not _is_created(peers):
        peers.set_state(KEY, json.dumps({name: in_force[name] for name in _FOR_NEW_CLUSTERS}))


def _is_created(peers: Peers) -> bool:
    try:
        return peers.generation() is not None
    except PeerError:  # A damaged record must not stop the actions that do not need it.
        return True
