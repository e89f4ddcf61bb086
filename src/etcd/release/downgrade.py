"""The way down: etcd writes its stores as the minor version before reads them.

A member does that only once a raft snapshot has put behind it what its own version wrote. Etcd
takes one every `snapshot-count` entries: a quiet cluster needs help.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import threading
import time
from typing import TYPE_CHECKING

import errors
from cluster.model import versions
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Callable


_ENABLE, _CANCEL = 1, 2  # DowngradeRequest.DowngradeAction
_WRITERS = 8
"""Connections that write at the same time: what comes together goes to the disk at once."""

if TYPE_CHECKING:
    Connect = Callable[[], contextlib.AbstractContextManager[Client]]


def lower(connect: Connect, version: str, wait: float) -> bool:
    """Begin the way down, or go on with it; True once every member's store is written so.

    Args:
        connect: opens a connection to the cluster.
        version: of the release that is to read the stores, `3.5.0`.
        wait: seconds.

    Raises:
        errors.EtcdError: etcd refuses it, and why.
    """
    until = time.monotonic() + wait
    with connect() as online:
        try:
            online.downgrade(_ENABLE, version)
        except errors.RefusedError as error:
            if "in progress" not in error.reason:
                raise
        enough = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(_WRITERS) as pool:
            try:
                for _ in range(_WRITERS):
                    pool.submit(_write, connect, enough)
                while not (done := _is_lowered(online, version)) and time.monotonic() < until:
                    time.sleep(1)
            finally:
                enough.set()
    return done


def cancel(online: Client) -> None:
    """Have etcd write its stores as its own version does; nothing where no way down has begun.

    Raises:
        errors.EtcdError: etcd refuses it, and why.
    """
    try:
        online.downgrade(_CANCEL)
    except errors.RefusedError as error:
        if "no inflight downgrade" not in error.reason:
            raise


def _is_lowered(online: Client, version: str) -> bool:
    """Stores follow the cluster's version by seconds: low ones may be about to be raised."""
    wanted = versions.minor_of(version)
    if versions.minor_of(online.cluster_version()) != wanted:
        return False
    stores = [member.storage_version for member in online.observe().members]
    return all(store and versions.minor_of(store) <= wanted for store in stores)


def _write(connect: Connect, enough: threading.Event) -> None:
    """Write entries that no client sees."""
    with contextlib.suppress(errors.EtcdError), connect() as online:
        while not enough.is_set():
            online.revoke(online.grant(60))
