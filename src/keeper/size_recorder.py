"""Records the size of this unit's database, for the forecast of the `usage` command."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

import errors
from backup import keeper_files
from etcd.client.api import Client
from etcd.usage import trend

if TYPE_CHECKING:
    import pathlib
    import threading


def run(stop: threading.Event) -> None:
    """Record the size at regular intervals until `stop` is set."""
    while not stop.wait(trend.INTERVAL):
        # The monitor reports an etcd that does not respond. A missing measurement does no harm.
        with contextlib.suppress(ValueError, OSError, errors.EtcdError):
            record_size(keeper_files.Config.read())


def record_size(config: keeper_files.Config, path: pathlib.Path = trend.FILE) -> None:
    """Ask this unit's member for its size, and record it.

    Raises:
        errors.EtcdError: the member does not respond.
        OSError: the file cannot be written.
    """
    with Client([config.local], config.tls) as client:
        status = client.status(config.local)
    trend.record(status.cluster_id, status.db_in_use or status.db_size, time.time(), path)
