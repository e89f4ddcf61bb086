"""The only requests that block a serving member; see `cluster.maintenance.blocking`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import errors
from cluster.analysis import queries
from cluster.maintenance import blocking

if TYPE_CHECKING:
    from etcd.client.api import Client
    from etcd.client.comparison import HashKV

_HASH_TIMEOUT = 60.0  # seconds, in addition to the time to read the database


class WouldBlockError(errors.EtcdError):
    """A request was not sent, because it would stall the clients of a healthy member."""


def hash_keys(client: Client, url: str) -> HashKV:
    """Return a member's own hash of its keys."""
    size = _check_allowed(client, url, asked=False)
    return client.hash_kv(url, timeout=_HASH_TIMEOUT + size / queries.DISK_READ_RATE)


def defragment(client: Client, url: str, timeout: float, *, asked: bool) -> None:
    """Defragment a running member. `asked` means that the operator accepts the pause."""
    _check_allowed(client, url, asked=asked)
    client.defragment(url, timeout=timeout)


def _check_allowed(client: Client, url: str, *, asked: bool) -> int:
    """Return the bytes in use in the member's database, or raise `WouldBlockError`."""
    status = client.status(url)
    size = status.db_in_use or status.db_size
    if not blocking.is_allowed(size, alarm=bool(client.alarms()), asked=asked):
        raise WouldBlockError(f"{url} is serving clients, and its database is too large to scan")
    return size
