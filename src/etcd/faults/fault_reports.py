"""The files in which the keeper reports a fault of this unit's member to hooks and actions."""

from __future__ import annotations

import contextlib
import time

import msgspec

import errors
from cluster.model.unit_record import Fault
from etcd.faults import stall
from etcd.server import service
from machine import codec, files, state_file, systemd
from machine.state_file import StateFile

_FRESH = 30.0  # seconds for which a report of a stall is valid


class FaultReport(msgspec.Struct, frozen=True):
    """A fault of this unit's member.

    Attributes:
        member_id: the ID of the member whose data differs. The report does not apply to a
            replacement member, which has a new ID.
        pid: the etcd process that is stalled.
        at: when the stall was last seen, in monotonic seconds.
    """

    fault: Fault = Fault.NONE
    member_id: int = 0
    pid: int = 0
    at: float = 0.0


_FORMAT = state_file.record(codec.Codec(FaultReport))
STALL = StateFile(
    files.MEMORY / "stall.json",
    _FORMAT,
    default=FaultReport(),
)
DATA = StateFile(
    files.MEMORY / "divergence.json",
    _FORMAT,
    default=FaultReport(),
)


def write(file: StateFile[FaultReport, FaultReport], report: FaultReport) -> None:
    """Store a report, or remove the file if there is no fault."""
    if report.fault is Fault.NONE:
        file.remove()
    else:
        file.write(report)


def ready_pid() -> int:
    """Return the PID of etcd if systemd knows that it has finished starting, otherwise 0."""
    with contextlib.suppress(errors.ToolError, KeyError, ValueError):
        shown = systemd.read_properties(service.UNIT, "ActiveState", "MainPID")
        return int(shown["MainPID"]) if shown["ActiveState"] == "active" else 0
    return 0


def current_stall() -> Fault:
    """Return why the running etcd process serves no reads, or NONE if no stall is reported."""
    report = STALL.read()
    if report.fault is Fault.NONE or time.monotonic() - report.at > _FRESH:
        return Fault.NONE
    if report.pid != ready_pid():
        return Fault.NONE

    # Check here whether etcd is waiting for its disk. The etcd-keeper service, which wrote the
    # report, cannot check that, because its sandbox hides etcd's threads.
    if report.fault is Fault.HUNG and stall.waits_for_disk(report.pid):
        return Fault.SLOW_DISK
    return report.fault
