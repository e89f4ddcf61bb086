"""Provide hashes of all keys, against which a restore checks the data that it rebuilt.

They come from backups and from the watchdog. The archiver reads its member only if neither has
provided a hash for an hour, as with daily backups of a large database.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

import errors
from backup import worker
from etcd.client.comparison import HashKV
from etcd.faults import check_reports
from keeper.backups import shared_checks

log = logging.getLogger("etcd-archiver")

INTERVAL = 3600.0  # seconds between two hashes
RETRY = 600.0  # seconds
_GRACE = 600.0  # seconds by which the hash of an hourly backup may be late
_POLL_INTERVAL = 60.0  # seconds


class Hasher:
    """Passes each new hash of the cluster to `record`.

    With `backup_due`, a backup is about to provide the first hash.
    """

    def __init__(
        self,
        cluster: worker.Cluster,
        cluster_id: int,
        record: Callable[[HashKV], object],
        *,
        backup_due: bool = False,
    ) -> None:
        self._cluster = cluster
        self._cluster_id = cluster_id
        self._record = record
        self._revision = 0  # of the last hash
        # The monotonic time from which the archiver needs its own hash.
        self._due_at = time.monotonic() + INTERVAL if backup_due else 0.0

    def step(self) -> float:
        """Record a new hash if there is one, or if one is due. Return the seconds to wait."""
        for found in (shared_checks.FILE.read().agreed, check_reports.FILE.read().agreed):
            if found and found.cluster_id == self._cluster_id and self._add(found.hash):
                age = abs(time.time() - found.at)
                self._due_at = time.monotonic() - age + INTERVAL + _GRACE
        if time.monotonic() >= self._due_at:
            self._due_at = self._hash_member() + time.monotonic()
        return _POLL_INTERVAL

    def _add(self, hashed: HashKV) -> bool:
        """Record a hash if it is newer than the last, and return whether it is."""
        if newer := hashed.revision > self._revision:
            self._revision = hashed.revision
            self._record(hashed)
        return newer

    def _hash_member(self) -> float:
        """Hash the keys if they have changed. Return the seconds until the next hash is due."""
        try:
            with self._cluster.client() as client:
                status = client.status(self._cluster.local)
                revision = client.revision()
            if status.errors:  # A snapshot would delay the recovery from NOSPACE.
                return RETRY
            if revision != self._revision:
                self._add(worker.hash_member(self._cluster, self._cluster_id))
        except errors.EtcdError as error:
            log.info("The archiver cannot hash the keys: %s", error)
            return RETRY
        return INTERVAL
