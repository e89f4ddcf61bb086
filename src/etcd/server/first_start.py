"""Start etcd on an empty data directory, and find out whether that worked.

Until etcd has created its write-ahead log, the planner sees a unit without data. It would stop an
etcd that is still starting, and would take a failed start for a lost disk. So a first start ends
only when the log exists or etcd has exited.
"""

from __future__ import annotations

import pathlib
import time

import errors
from etcd.datadir import inspection
from etcd.server import exit_reason, host, service
from etcd.server.exit_reason import FailureKind
from machine.waiting import wait_until

TIMEOUT = 90.0
"""Seconds. etcd first contacts the other members, and waits up to 17 s for each that is down."""


class StartError(errors.EtcdError):
    """etcd cannot start on this machine. It has stored nothing, so it has cast no vote."""


def start(data_dir: pathlib.Path, wait: float = 0.0) -> None:
    """Start etcd, and wait until it has data. Then wait up to `wait` seconds for it to be ready.

    If the cluster rejects the member, etcd is left stopped and no error is raised. The member list
    has then changed since the start was planned, and the next plan deals with that.

    Raises:
        StartError: etcd failed for another reason. It is stopped.
    """
    service.start()
    if not _await_data(data_dir):
        service.stop()  # systemd would keep retrying.
        if not inspection.has_data(data_dir):
            _raise_unless_rejected()
            return
        service.start()  # etcd created its log just before it was stopped.
    if wait:
        service.start(wait)


def _await_data(data_dir: pathlib.Path) -> bool:
    """Return True once etcd has data, or False if it exits or the time is up."""
    until = time.monotonic() + TIMEOUT
    while not wait_until(lambda: inspection.has_data(data_dir), 0.5, 0.02):
        if time.monotonic() > until or not service.is_on_first_attempt():
            return False
    return True


def _raise_unless_rejected() -> None:
    failure = exit_reason.read_last_failure()
    if failure is None or failure.kind not in (FailureKind.MISMATCH, FailureKind.REMOVED):
        cause = failure.message if failure else "it did not create its data"
        raise StartError(host.find_problem() or f"{cause}. See `journalctl -u etcd`")
