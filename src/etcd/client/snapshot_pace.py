"""Limit the rate of a snapshot, but only while its member has room for the delay."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from cluster.maintenance import room
from cluster.maintenance.room import Pace, Room
from etcd.client import metrics, snapshot_stream
from machine import files

if TYPE_CHECKING:
    import pathlib

    from etcd.client.api import Client

_CHECK_INTERVAL = 0.1  # seconds; etcd commits its database this often
_STATUS_TIMEOUT = 2.0  # seconds


class CancelledError(errors.EtcdError):
    """A snapshot was cancelled before it could fill its member's database."""


class Pacer:
    """Paces one snapshot as `room.choose_pace` says. Create it just before the snapshot.

    Args:
        client: a client of the cluster.
        endpoint: the member that sends the snapshot.
        rate: the usual limit, in bytes per second.
        folder: where the snapshot is stored, if that is on the member's disk.
        must_finish: speed up instead of cancelling.

    Raises:
        errors.EtcdError: the member does not respond.
    """

    def __init__(
        self,
        client: Client,
        endpoint: str,
        rate: float,
        folder: pathlib.Path | None = None,
        *,
        must_finish: bool = False,
    ) -> None:
        self._client = client
        self._endpoint = endpoint
        quota = metrics.quota(client.metrics(endpoint))
        status = client.status(endpoint)
        self._start = Room(quota, status.db_size, status.db_in_use)
        if folder:
            left = files.free_bytes(folder) - status.db_size
            self._start = structs.replace(self._start, free=left)
        self._must_finish = must_finish
        self._pause = snapshot_stream.limit_rate(rate)
        self._limited = True
        self._check_at = 0.0  # on the monotonic clock

    def advance(self, done: int) -> None:
        """Pause if necessary, now that `done` bytes have arrived.

        Raises:
            CancelledError: the caller must end the snapshot.
        """
        if time.monotonic() >= self._check_at:
            self._check_room(done)
        if self._limited:
            self._pause(done)

    def _check_room(self, done: int) -> None:
        began = time.monotonic()
        try:
            status = self._client.status(self._endpoint, _STATUS_TIMEOUT)
        except errors.EtcdError:  # The member may be waiting for this snapshot to end.
            pace = Pace.FULL_SPEED
        else:
            now = structs.replace(self._start, size=status.db_size, in_use=status.db_in_use)
            pace = room.choose_pace(self._start, now)
        if pace is Pace.CANCEL and not self._must_finish and done < self._start.size:
            raise CancelledError(
                "the snapshot was cancelled, because the database was running out of room"
            )
        self._limited = self._limited and pace is Pace.LIMITED
        # Slow responses must not take up most of the snapshot's time.
        self._check_at = began + max(_CHECK_INTERVAL, 5 * (time.monotonic() - began))
