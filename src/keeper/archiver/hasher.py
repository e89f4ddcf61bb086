"""Provide the hourly hash of all keys, against which a restore checks the data that it rebuilt."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import errors
from backup import worker

if TYPE_CHECKING:
    from collections.abc import Callable

    from etcd.client.comparison import HashKV

log = logging.getLogger("etcd-archiver")

INTERVAL = 3600.0  # seconds between two hashes
RETRY = 600.0  # seconds


class Hasher:
    """Hashes a copy of this unit's member, and passes each hash to `record`."""

    def __init__(
        self, cluster: worker.Cluster, cluster_id: int, record: Callable[[HashKV], object]
    ) -> None:
        self._cluster = cluster
        self._cluster_id = cluster_id
        self._record = record
        self._revision = 0  # of the last hash

    def step(self) -> float:
        """Hash the keys if they have changed. Return the seconds until the next call."""
        try:
            with self._cluster.client() as client:
                status, revision = client.status(self._cluster.local), client.revision()
            if status.errors:  # A snapshot would delay the recovery from NOSPACE.
                return RETRY
            if revision != self._revision:
                hashed = worker.hash_member(self._cluster, self._cluster_id)
                self._revision = hashed.revision
                self._record(hashed)
        except errors.EtcdError as error:
            log.info("The archiver cannot hash the keys: %s", error)
            return RETRY
        return INTERVAL
