"""Cluster-wide locks. Each is a lease with a fixed ID, so it adds no key and no revision.

A lock is not renewed. It only has to last until its holder's member stops serving. From then on,
other units see an unhealthy member, and leave their own members running.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, NamedTuple

import errors
from machine.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Generator

    from etcd.client.api import Client


class Lock(NamedTuple):
    """A lease ID, and the seconds after which the lock of a process that died is free again."""

    lease: int
    ttl: int


DEFRAG = Lock(int.from_bytes(b"defrag", "big"), 600)
"""Orders defragmentations. The `defrag` action holds it for all members."""
STOP = Lock(int.from_bytes(b"stop", "big"), 30)
"""Keeps a keeper and a hook from stopping two members at once.

The restart lock cannot do that, because the keeper has no access to Juju.
"""


@contextlib.contextmanager
def acquire(client: Client, lock: Lock, wait: float = 0.0) -> Generator[bool]:
    """Try for `wait` seconds to take a lock, and yield whether it was acquired.

    It cannot be acquired while an alarm is active.

    Raises:
        errors.EtcdError: etcd did not respond.
    """
    try:
        acquired = wait_until(lambda: _try_lock(client, lock), wait, interval=1.0)
    except (errors.NoSpaceError, errors.CorruptError):
        acquired = False
    expires = time.monotonic() + lock.ttl
    try:
        yield acquired
    finally:
        # Once the lease has expired, another process may hold the lock.
        if acquired and time.monotonic() < expires:
            with contextlib.suppress(errors.EtcdError):
                client.revoke(lock.lease)


def _try_lock(client: Client, lock: Lock) -> bool:
    try:
        client.grant(lock.ttl, lock.lease)
    except errors.RefusedError as error:
        if "lease already exists" not in error.reason:
            raise
        return False
    return True
