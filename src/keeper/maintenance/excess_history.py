"""Find the history that this unit's member has no room for."""

from __future__ import annotations

import logging
import sys
import time
from typing import TYPE_CHECKING

import errors
from cluster.access.model import CHARM_PREFIX
from etcd.client import metrics
from etcd.usage import scan
from machine import users

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

    from cluster.maintenance.room import Room
    from etcd.client.api import Client

log = logging.getLogger("etcd-keeper")

_REST = 4  # the time between two scans, as a multiple of a scan's CPU time
_REQUEST_KEY = f"{CHARM_PREFIX}compact"
_REQUEST_TTL = 120  # seconds
_KUBERNETES_KEY = "compact_rev_key"  # the API server writes it before each of its compactions
_KUBERNETES_TIMEOUT = 3600.0  # seconds; by default, the API server compacts every five minutes


class ExcessHistory:
    """Scans the database file when the data is outgrowing its room. `Room` decides."""

    def __init__(self) -> None:
        self._baseline = sys.maxsize  # the bytes in use from which growth is counted
        self._revision = 0  # the result of the last scan, until that history is gone
        self._due_from = 0  # the bytes in use when a scan first found that history must go
        self._kubernetes_revision = 0  # of the last change to `_KUBERNETES_KEY`
        # Monotonic times.
        self._scan_at = self._kubernetes_seen_at = 0.0

    def find(
        self, client: Client, room: Room, data_dir: pathlib.Path, expired: Callable[[], int]
    ) -> int:
        """Return the revision before which the history should go, or 0.

        The first endpoint of `client` is this unit's member. `expired` returns the revision up to
        which `auto-compaction-retention` allows a compaction.
        """
        # Kubernetes gets help only against a full disk, because that would stop etcd.
        if not room.needs_clean_up or (
            self._is_compacted_by_kubernetes(client) and room.size <= room.disk_limit
        ):
            self._baseline = room.in_use
            self._revision = 0
            return 0
        self._baseline = min(self._baseline, room.in_use)
        if not is_kept(client, self._revision):
            self._revision = 0
            self._due_from = room.in_use
        due = room.is_threatened_by_growth(self._baseline) and time.monotonic() >= self._scan_at
        # During a snapshot, freed pages count as in use, and a compaction only adds to them.
        if (due or self._revision) and _is_sending_snapshot(client):
            return 0
        if due:
            self._revision = max(self._revision, min(self._scan(room, data_dir), expired()))
            self._baseline = room.in_use
        return self._revision

    def is_overdue(self, room: Room) -> bool:
        """Return whether the history that `find` returned can wait no longer for the archive."""
        return bool(self._revision) and room.is_running_out(self._due_from)

    def _scan(self, room: Room, data_dir: pathlib.Path) -> int:
        began = time.thread_time()
        try:
            with users.reading_as_owner(data_dir), scan.scan(data_dir) as found:
                total = found.tally.total()
        except errors.EtcdError as error:
            log.warning("Cannot measure the history, although the database needs room: %s", error)
            return 0
        finally:
            self._scan_at = time.monotonic() + _REST * (time.thread_time() - began)
        if not found.exact or not total.history_bytes:  # Another keeper may be compacting.
            return 0
        # The scan counts the bytes of rows, and the room counts the pages that hold them.
        overhead = room.in_use / total.stored_bytes
        keep = room.choose_history_to_keep(self._baseline, int(overhead * total.history_bytes))
        return 0 if keep is None else found.revision_before(int(keep / overhead))

    def _is_compacted_by_kubernetes(self, client: Client) -> bool:
        """Return whether an API server is compacting. Its key stays behind when it is gone."""
        found = client.get(_KUBERNETES_KEY, serializable=True)
        if found is None:
            return False
        if found.mod_revision != self._kubernetes_revision:
            self._kubernetes_revision = found.mod_revision
            self._kubernetes_seen_at = time.monotonic()
        return time.monotonic() - self._kubernetes_seen_at < _KUBERNETES_TIMEOUT


def _is_sending_snapshot(client: Client) -> bool:
    return metrics.is_handling(client.metrics(client.endpoints[0]), "Snapshot")


def is_kept(client: Client, revision: int) -> bool:
    """Return whether etcd still has any history before a revision."""
    return revision > 1 and client.has_revision(revision - 1)


def request_compaction(client: Client, revision: int) -> None:
    """Ask the archiver's unit to compact, because only that unit knows what is archived."""
    if revision > read_request(client):
        client.put(_REQUEST_KEY, str(revision), client.grant(_REQUEST_TTL))


def read_request(client: Client) -> int:
    """Return the revision of a recent `request_compaction`, or 0."""
    found = client.get(_REQUEST_KEY, serializable=True)
    return int(found.value[:20]) if found and found.value.isdigit() else 0
