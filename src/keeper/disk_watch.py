"""Watches the data disk: its speed, to report it before the member stalls, and its owner."""

from __future__ import annotations

import collections
import contextlib
import logging
import math
import os
import pathlib
from collections.abc import Callable

import errors
from backup import keeper_files
from etcd.client import metrics
from etcd.client.api import Client
from machine import procfs
from values import juju_run

log = logging.getLogger("etcd-keeper")

INTERVAL = 30.0  # seconds between samples
WINDOW = 300.0  # seconds
SLOW_SYNC = 0.128
"""Seconds. This is the first bucket of etcd's histogram above the default heartbeat interval."""
_SLOW_SHARE = 0.01
_MIN_SLOW_SYNCS = 10  # An idle member syncs so rarely that one outlier would exceed the share.
_SYNCS = "etcd_disk_wal_fsync_duration_seconds"


class DiskWatch:
    """Writes `keeper_files.SLOW_DISK` while too many of etcd's recent syncs were slow."""

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        report: pathlib.Path = keeper_files.SLOW_DISK.path,
    ) -> None:
        self._trigger_hook = trigger_hook
        self._report = keeper_files.SLOW_DISK.at(report)
        # Each sample has the number of all syncs, and of slow syncs, since etcd started.
        self._samples = collections.deque[tuple[float, float]](maxlen=int(WINDOW / INTERVAL) + 1)

    def poll(self, inputs: keeper_files.Inputs) -> None:
        """Take a sample. If etcd does not respond, the last report stays."""
        connection = inputs.config.connection
        with (
            contextlib.suppress(ValueError, errors.EtcdError),
            Client([connection.local], connection.tls) as client,
        ):
            self.record(client.metrics(connection.local))

    def record(self, page: str) -> None:
        """Add a sample from etcd's metrics page. Trigger a hook if the verdict has changed."""
        count = metrics.total(page, f"{_SYNCS}_count")
        slow = count - metrics.total(page, f"{_SYNCS}_bucket", f'le="{SLOW_SYNC}"')
        if self._samples and (count < self._samples[-1][0] or slow < self._samples[-1][1]):
            self._samples.clear()  # etcd has restarted.
        self._samples.append((count, slow))
        count = count - self._samples[0][0]
        slow = slow - self._samples[0][1]
        was_slow = self._report.exists()
        is_slow = slow >= max(_MIN_SLOW_SYNCS, _SLOW_SHARE * count)
        if is_slow:
            self._report.write(str(math.ceil(100 * slow / count)))
        else:
            self._report.remove()
        if is_slow != was_slow:
            self._trigger_hook()


def status_note(
    unit: str, data: pathlib.Path, report: pathlib.Path = keeper_files.SLOW_DISK.path
) -> str:
    """Return a note that names the disk of the folder `data` if it is slow, or else ""."""
    percent = keeper_files.SLOW_DISK.at(report).read()
    if not percent.isdigit():
        return ""
    return (
        f"slow disk {procfs.describe_disk(data)}: {percent}% of recent syncs took over "
        f"{SLOW_SYNC * 1000:.0f} ms. Run {juju_run.quoted(unit, 'check-machine')}"
    )


class RootWatch:
    """Triggers one hook when the keeper has been locked out of the data root.

    Hardening guides give `/var/lib/etcd` to the etcd user. The keeper's sandbox can neither enter
    such a directory nor change its owner, but every hook changes the owner back.

    Attributes:
        problem: the result of `describe_owner` at the last check.
    """

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self.problem = ""

    def check(self, data_root: pathlib.Path | None) -> None:
        """Check the data root, if the keeper has one."""
        problem = describe_owner(data_root) if data_root else ""
        if problem and not self.problem:
            log.warning("%s", problem)
            self._trigger_hook()
        self.problem = problem


def describe_owner(data_root: pathlib.Path) -> str:
    """Return a message if another user owns the data root, or else ""."""
    try:
        if data_root.stat().st_uid == os.geteuid():
            return ""
    except OSError:
        return ""
    return (
        f"{data_root} must belong to root, and the next hook changes it back. Apply hardening "
        f"rules to etcd's data directory instead, which is {data_root}/current/etcd"
    )
