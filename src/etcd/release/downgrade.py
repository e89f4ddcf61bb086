"""Downgrade etcd's storage version, so that the previous minor release can read the data.

A member downgrades its storage only after a raft snapshot covers every entry that the newer
version wrote. etcd takes a raft snapshot every `snapshot-count` entries, so this module generates
entries to make even an idle cluster take one.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

import errors
from cluster.model import versions
from etcd import proto
from etcd.client import raft_entries
from etcd.client.api import Client
from machine import waiting

if TYPE_CHECKING:
    from collections.abc import Callable

    Connect = Callable[[], contextlib.AbstractContextManager[Client]]


def downgrade_storage(connect: Connect, version: str, wait: float) -> bool:
    """Start or continue the downgrade; return whether every member has finished it.

    `version` is the target, such as `3.5.0`. Wait up to `wait` seconds for the members.
    """
    until = time.monotonic() + wait
    with connect() as online:
        try:
            online.downgrade(proto.DowngradeRequest.ENABLE, version)
        except errors.RefusedError as error:
            if "in progress" not in error.reason:
                raise

        def advance() -> bool:
            with contextlib.suppress(errors.EtcdError):
                raft_entries.add_batch(online)
            return _is_downgraded(online, version)

        return waiting.wait_until(advance, until - time.monotonic(), 0.05)


def cancel(online: Client) -> None:
    """Cancel the downgrade, if one is in progress."""
    try:
        online.downgrade(proto.DowngradeRequest.CANCEL)
    except errors.RefusedError as error:
        if "no inflight downgrade" not in error.reason:
            raise


def _is_downgraded(online: Client, version: str) -> bool:
    """Return whether the cluster version and every member's storage version are downgraded.

    Both are checked because a member changes its storage version a few seconds after the cluster
    version changes. While the cluster version is above the target, a member whose storage version
    is at the target may be about to upgrade its storage.
    """
    wanted = versions.minor_of(version)
    if versions.minor_of(online.cluster_version()) != wanted:
        return False
    stores = [member.storage_version for member in online.observe().members]
    return all(store and versions.minor_of(store) <= wanted for store in stores)
