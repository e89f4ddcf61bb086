"""Find the history that this unit's disk has no room for."""

from __future__ import annotations

import logging
import sys
import time
from typing import TYPE_CHECKING

import errors
from cluster.access.model import CHARM_PREFIX
from etcd.usage import scan
from machine import users

if TYPE_CHECKING:
    import pathlib

    from cluster.maintenance.room import Room
    from etcd.client.api import Client

log = logging.getLogger("etcd-keeper")

_REST = 4  # the time between two scans, as a multiple of a scan's CPU time
_REQUEST_KEY = f"{CHARM_PREFIX}compact"
_REQUEST_TTL = 120  # seconds


class ExcessHistory:
    """Scans the database file when the growth of the data threatens the disk. `Room` decides."""

    def __init__(self) -> None:
        self._baseline = sys.maxsize  # the bytes in use from which growth is counted
        self._scan_at = 0.0  # on the monotonic clock

    def find(self, room: Room, data_dir: pathlib.Path) -> int:
        """Return the revision before which the history should go, or 0."""
        baseline = min(self._baseline, room.in_use) if room.needs_clean_up else room.in_use
        self._baseline = baseline
        if not room.is_threatened_by_growth(baseline) or time.monotonic() < self._scan_at:
            return 0
        self._baseline = room.in_use
        began = time.thread_time()
        try:
            with users.reading_as_owner(data_dir), scan.scan(data_dir) as found:
                history = found.tally.total().history_bytes
        except errors.EtcdError as error:
            log.warning("Cannot measure the history, although the disk is filling up: %s", error)
            return 0
        finally:
            self._scan_at = time.monotonic() + _REST * (time.thread_time() - began)
        keep = room.choose_history_to_keep(baseline, history)
        return 0 if keep is None else found.revision_before(keep)


def request_compaction(client: Client, revision: int) -> None:
    """Ask the archiver's unit to compact, because only that unit knows what is archived."""
    if revision > read_request(client):
        client.put(_REQUEST_KEY, str(revision), client.grant(_REQUEST_TTL))


def read_request(client: Client) -> int:
    """Return the revision of a recent `request_compaction`, or 0."""
    found = client.get(_REQUEST_KEY, serializable=True)
    return int(found.value[:20]) if found and found.value.isdigit() else 0
