"""Bring etcd's next raft snapshot forward.

etcd takes one every `snapshot-count` entries, whatever their size, and has no request for it. So
this module adds entries that change nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.access.model import CHARM_PREFIX
from etcd import proto

if TYPE_CHECKING:
    from etcd.client.api import Client

BATCH = 250
"""The entries that are sent at once. etcd flushes them to disk together."""
_MISSING_KEY = f"{CHARM_PREFIX}never-written".encode()


def add_batch(client: Client) -> None:
    """Delete a missing key `BATCH` times. That adds no revision, and works under NOSPACE."""
    request = proto.DeleteRangeRequest(key=_MISSING_KEY)

    def attempt(endpoint: str, timeout: float) -> None:
        with client.transport.channel(endpoint) as channel:
            channel.call_many("KV/DeleteRange", request, BATCH, timeout)

    client.transport.failover(attempt)
