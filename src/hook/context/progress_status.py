"""Shows the progress of a long hook or action in the unit's status, and in the action's log."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Generator

import ops

import progress
from hook.context import progress_file

# Seconds between polls for progress. An operation that ends sooner never changes the status.
_POLL_INTERVAL = 2.0
_JUJU_INTERVAL = 5.0  # seconds between reports of one phase; each is a call to the controller


class _StatusPrefix:
    """Puts an action's progress in front of the unit's status message, and removes it again."""

    def __init__(self, unit: ops.Unit) -> None:
        self._unit = unit
        self._earlier: ops.StatusBase | None = None
        self._shown: ops.StatusBase | None = None

    def show(self, report: progress.PhaseReport) -> None:
        if self._earlier is None or self._unit.status != self._shown:
            self._earlier = self._unit.status
        if self._earlier.name not in ("error", "unknown"):  # a charm cannot set these
            message = "; ".join(filter(None, (str(report), self._earlier.message)))
            self._unit.status = self._shown = ops.StatusBase.from_name(self._earlier.name, message)

    def put_back(self) -> None:
        """Restore the earlier status, unless the operation has set a status of its own."""
        if self._earlier is not None and self._unit.status == self._shown:
            self._unit.status = self._earlier


@contextlib.contextmanager
def reporting(unit: ops.Unit, action_log: Callable[[str], None] | None = None) -> Generator[None]:
    """Report the progress of the work in this block to Juju, and to `etcd-admin`.

    `action_log` is None in a hook. An action does not turn `active` into `maintenance`, because
    etcd keeps serving, and scripts would take `maintenance` for an outage.
    """
    prefix = _StatusPrefix(unit)

    def send_to_juju(report: progress.PhaseReport) -> None:
        if action_log:
            action_log(str(report))
            prefix.show(report)
        else:  # every hook sets the status again when it ends
            unit.status = ops.MaintenanceStatus(str(report))

    throttled = progress.throttle(send_to_juju, _JUJU_INTERVAL)

    def show(report: progress.PhaseReport) -> None:
        progress_file.write(report)
        throttled(report)

    try:
        with progress.reporting(show, _POLL_INTERVAL):
            yield
    finally:
        progress_file.remove()
        prefix.put_back()
