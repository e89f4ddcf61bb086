"""Lets `health`, on any unit, have the elected keeper check the archive at once.

The request is a lease with a fixed ID, so it adds no revision.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import errors
from etcd.admin import lease_locks

if TYPE_CHECKING:
    from etcd.client.api import Client

_REQUEST = lease_locks.Lock(int.from_bytes(b"check", "big"), 60)


def send(client: Client) -> None:
    """Ask for a check. Do nothing if a request is waiting, or if etcd grants no lease."""
    with contextlib.suppress(errors.EtcdError):
        lease_locks.try_lock(client, _REQUEST)


def take(client: Client) -> bool:
    """Return whether a check is requested, and remove the request."""
    with contextlib.suppress(errors.EtcdError):
        if client.granted_ttl(_REQUEST.lease):
            client.revoke(_REQUEST.lease)
            return True
    return False
