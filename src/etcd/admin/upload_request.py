"""Lets a command ask the archiver, on any unit, to upload its open segment at once.

The request is a lease with a fixed ID, so it adds no revision that would have to be archived too.
etcd grants no lease during an alarm, so an alarm counts as a standing request.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import errors
from etcd.admin import lease_locks

if TYPE_CHECKING:
    from etcd.client.api import Client

_REQUEST = lease_locks.Lock(int.from_bytes(b"upload", "big"), 10)


def send(client: Client) -> None:
    """Ask for an upload of all changes so far, unless such a request is already waiting."""
    with contextlib.suppress(errors.NoSpaceError, errors.CorruptError):
        lease_locks.try_lock(client, _REQUEST)


def take(client: Client) -> bool:
    """Return whether an upload is requested, and remove the request."""
    if client.status().errors:
        return True
    if not client.granted_ttl(_REQUEST.lease):
        return False
    client.revoke(_REQUEST.lease)
    return True
