"""Cluster-wide locks. Each is a lease with a fixed ID, so it adds no key and no revision.

A lock is renewed while its holder works, and expires soon after its holder dies.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Generator
from typing import NamedTuple

import background
import errors
from etcd.client import responses
from etcd.client.api import Client
from machine.waiting import wait_until


class Lock(NamedTuple):
    """A lease ID, and the seconds after which the lock of a process that died is free again."""

    lease: int
    ttl: int


DEFRAG = Lock(int.from_bytes(b"defrag", "big"), 60)
"""Orders defragmentations. The `defrag` action holds it for all members."""
STOP = Lock(int.from_bytes(b"stop", "big"), 30)
"""Keeps a keeper and a hook from stopping two members at once.

The restart lock cannot do that, because the keeper has no access to Juju.
"""


def announcement(member_id: int) -> Lock:
    """Return the lock that shows all units that a member is away for its defragmentation."""
    return Lock(responses.defrag_lease(member_id), STOP.ttl)


@contextlib.contextmanager
def acquire(client: Client, lock: Lock, wait: float = 0.0) -> Generator[bool]:
    """Try for `wait` seconds to take a lock, and yield whether it was acquired.

    It cannot be acquired while an alarm is active.
    """
    try:
        acquired = wait_until(lambda: try_lock(client, lock), wait, interval=1.0)
    except (errors.NoSpaceError, errors.CorruptError):
        acquired = False
    if not acquired:
        yield False
        return
    # Once the lease has expired, another process may hold the lock.
    expires = time.monotonic() + lock.ttl

    def renew() -> None:
        nonlocal expires
        if (now := time.monotonic()) < expires:
            with (
                contextlib.suppress(errors.EtcdError),
                Client(client.endpoints, client.transport.tls) as separate,
            ):
                expires = now + separate.keep_alive(lock.lease)

    try:
        with background.repeating("lock-renewal", renew, lock.ttl / 6):
            yield True
    finally:
        if time.monotonic() < expires:
            with contextlib.suppress(errors.EtcdError):
                client.revoke(lock.lease)


def try_lock(client: Client, lock: Lock) -> bool:
    """Take a lock without renewing it. Return False if it is held."""
    try:
        client.grant(lock.ttl, lock.lease)
    except errors.RefusedError as error:
        if "lease already exists" not in error.reason:
            raise
        return False
    return True
