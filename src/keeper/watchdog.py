"""Check this unit's member between hooks: that it serves reads, and that its data is right.

The watchdog only diagnoses. It writes a report (`etcd.faults.fault_reports`) and triggers a
hook, and the planner decides whether to restart or replace the member.
"""

from __future__ import annotations

import collections
import contextlib
import logging
import math
import os
import pathlib
import time
from collections.abc import Callable, Iterable

from msgspec import structs

import errors
from backup import keeper_files, keeper_status, schedule, worker
from cluster.model.unit_record import Fault
from cluster.model.view import Member
from etcd.client import metrics
from etcd.client.api import Client
from etcd.client.comparison import Comparison
from etcd.client.responses import EndpointStatus
from etcd.datadir import inspection
from etcd.datadir.root import DataRoot
from etcd.faults import check_reports, consistency, copy_hashes, fault_reports, stall
from etcd.faults.check_reports import AgreedHash
from etcd.server import hiding, service
from keeper.backups import shared_checks
from machine import procfs
from machine.waiting import Backoff

log = logging.getLogger("etcd-keeper")

_DEADLINE = 2.0  # seconds for a status request, and for a read
_INTERVAL = 4.0  # seconds between two reads
_STALLED_INTERVAL = 2.0  # seconds between two reads while reads fail
# A stall is diagnosed from the samples taken in this many most recent seconds.
_WINDOW = 60.0
# The minimum seconds between two triggered hooks. Otherwise a member that keeps failing and
# recovering would keep the machine busy with hooks.
_TRIGGER_GAP = 15.0
_REVISION_INTERVAL = 15.0  # seconds between two comparisons of revisions
HASH_INTERVALS = (600.0, 86400.0)  # least and most seconds between two comparisons of hashes
HASH_BUDGET = 50_000
"""The bytes of database that add one second to that interval. This bounds the average traffic."""
_HASH_RETRY = 60.0  # seconds until a comparison that did not confirm the data is first repeated
# Seconds that a comparison waits after a defragmentation, because the next member's may follow.
_WAIT_AFTER_DEFRAG = 60.0
_GRACE = 600.0  # least seconds from when a comparison is due until it is overdue


class _Notifier:
    """Triggers a hook when a fault appears, changes or clears."""

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._fault = Fault.NONE
        self._at = -math.inf

    def update(self, fault: Fault) -> None:
        if fault is self._fault or time.monotonic() - self._at < _TRIGGER_GAP:
            return
        self._trigger_hook()
        self._fault = fault
        self._at = time.monotonic()
        log.warning("The fault state of this unit's etcd member is now: %s", fault.value)


class StallWatchdog:
    """Reads from this unit's member, and diagnoses it when two reads in a row time out."""

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._notifier = _Notifier(trigger_hook)
        self._samples: collections.deque[stall.StallSample] = collections.deque()
        self._pid = 0
        self._began = 0.0
        self._size = 0  # of the database, when the member last reported it

    def check(self, inputs: keeper_files.Inputs) -> float:
        """Check once, and return the seconds until the next check."""
        sample = (
            None if service.blocks_clients() else self._sample_if_stalled(inputs.config.connection)
        )
        pid = fault_reports.ready_pid() if sample else 0
        if pid != self._pid:
            self._samples.clear()
            self._pid = pid
            self._began = time.monotonic()
        fault = self._diagnose(sample) if sample and pid else Fault.NONE
        report = fault_reports.FaultReport(fault, pid=pid, at=time.monotonic())
        fault_reports.write(fault_reports.STALL, report)
        self._notifier.update(fault)
        return _STALLED_INTERVAL if pid else _INTERVAL

    def _diagnose(self, sample: stall.StallSample) -> Fault:
        samples = self._samples
        samples.append(sample)
        while len(samples) > 2 and sample.at - samples[0].at > _WINDOW:
            samples.popleft()
        if len(samples) < 2:
            return Fault.NONE
        return stall.diagnose(samples[0], sample, sample.at - self._began)

    def _sample_if_stalled(
        self, connection: keeper_files.MemberConnection
    ) -> stall.StallSample | None:
        """Return a sample if a request to this unit's member times out, otherwise None.

        A learner and a member without a leader never serve reads, so they are not stalled.
        """
        with Client([connection.local], connection.tls, _DEADLINE) as online:
            began = time.monotonic()
            try:
                status = online.status(connection.local)
            except errors.EtcdError:
                timed_out = time.monotonic() - began >= _DEADLINE
                return (
                    stall.take_sample(online, connection.local, None, self._size)
                    if timed_out
                    else None
                )
            self._size = status.db_size
            if status.learner or not status.leader:
                return None
            if online.read_revisions({status.member_id: connection.local}, _DEADLINE):
                return None
            return stall.take_sample(online, connection.local, status)


def choose_hash_interval(size: int) -> float:
    """Return the seconds between two comparisons of a database of `size` bytes."""
    return min(max(HASH_INTERVALS[0], size / HASH_BUDGET), HASH_INTERVALS[1])


def _interval_of(comparison: Comparison) -> float:
    return choose_hash_interval(max(member.size for member in comparison.voters))


def _read_mtime(path: pathlib.Path) -> float:
    """Return the Unix time of a file's last change, or 0 if there is no such file."""
    with contextlib.suppress(OSError):
        return path.lstat().st_mtime
    return 0.0


class DataWatchdog:
    """Compares this unit's member with the others: revisions often, and hashes rarely.

    A backup that has compared the member postpones the periodic comparison of hashes.
    """

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        status: pathlib.Path = keeper_status.FILE.path,
    ) -> None:
        self._notifier = _Notifier(trigger_hook)
        self._status = status
        # This time is stored, or the keeper's restarts could postpone the comparison for ever.
        self._record = keeper_files.DATA_CONFIRMED.beside(status)
        self._confirmed_at = _read_mtime(self._record.path)
        if not self._confirmed_at:
            self._record_confirmation(time.time())
        self._unchecked_at = 0.0  # the Unix time of the last start that was left to the keeper
        # etcd's own check is off for a planned start, and a power cut may have come right after.
        if self._record.read() not in ("", procfs.boot_id()):
            self._unchecked_at = time.time()
        self._copy = CopyTracker(trigger_hook)
        self._was_serving = False  # at the previous check
        self._not_before = 0.0  # monotonic seconds
        self._backoff = Backoff(_HASH_RETRY, HASH_INTERVALS[1])
        self._suspicious = False
        self._deadline = (last := check_reports.FILE.read()).deadline
        self._problem = last.problem
        self._agreed = last.agreed
        self._announced = True  # An earlier keeper process may have announced an overdue check.

    def check(self, inputs: keeper_files.Inputs) -> float:
        """Check once, and return the seconds until the next check."""
        if not service.blocks_clients():
            try:
                self._compare(inputs.config)
            except errors.EtcdError as error:  # Keep the previous fault report.
                check_reports.write(
                    check_reports.CheckReport(self._deadline, str(error), self._agreed)
                )
        self._notifier.update(fault_reports.DATA.read().fault)
        return _REVISION_INTERVAL

    def _compare(self, config: keeper_files.Config) -> None:
        root = DataRoot(config.workspace.data_root)
        was_serving = self._was_serving
        self._was_serving = False
        with Client([config.connection.local], config.connection.tls) as online:
            here = online.status(config.connection.local)
            if fault_reports.DATA.read().member_id != here.member_id:
                fault_reports.write(fault_reports.DATA, fault_reports.FaultReport())
            self._copy.notice_transfer(root, online.metrics(config.connection.local))
            found = online.observe(here)
            self._give_way_to_defrag(found.members, was_serving)
            comparison = found.comparison
            if comparison is None or here.member_id not in comparison.revisions:
                return
        fault = None
        self._was_serving = True
        if here.member_id in comparison.diverged:
            fault = Fault.DIVERGED
        elif len(comparison.voters) == 1:
            fault = Fault.NONE
            self._copy.confirm(root)
        elif any("NOSPACE" in error for error in here.errors):  # No attempt, so no back-off.
            self._problem = consistency.NO_SPACE
        elif self._copy_check_due(root, comparison):
            fault = self._compare_hashes(
                config.connection, config.workspace, comparison, here.cluster_id, with_all=True
            )
        elif self._hash_due(comparison, here.member_id):
            fault = self._compare_hashes(
                config.connection, config.workspace, comparison, here.cluster_id
            )
        if fault is not None:
            fault_reports.write(
                fault_reports.DATA, fault_reports.FaultReport(fault, here.member_id)
            )
        self._report(config.lineage, config.connection, comparison, here)

    def _give_way_to_defrag(self, members: Iterable[Member], was_serving: bool) -> None:
        """Postpone routine comparisons, whose snapshots would burden the members that serve."""
        # This task cannot reach its own member while that is hidden, so it finds out afterwards.
        was_hidden = not was_serving and hiding.was_used()
        if was_hidden or any(member.defragmenting for member in members):
            self._not_before = max(self._not_before, time.monotonic() + _WAIT_AFTER_DEFRAG)

    def _copy_check_due(self, root: DataRoot, comparison: Comparison) -> bool:
        """Return whether to compare an unchecked copy now, which takes every voter."""
        complete = len(comparison.revisions) == len(comparison.voters)
        return root.is_unchecked_copy() and complete and time.monotonic() >= self._not_before

    def _due_at(self, comparison: Comparison, member_id: int) -> float:
        """Return the Unix time from which the member's hash must be compared again.

        That is one interval after this keeper or a backup last confirmed the member. It is at once
        if a backup has found a difference, or etcd's own check at a start was left to the keeper.
        """
        now = time.time()
        shared = shared_checks.FILE.beside(self._status).read()
        name = f"{member_id:x}"
        if not hiding.was_used():  # That restart was planned.
            self._unchecked_at = _read_mtime(service.UNCHECKED_CONFIG) or self._unchecked_at
        doubts = (self._unchecked_at, shared.differing.get(name, 0.0))
        if self._confirmed_at > now + schedule.MAX_CLOCK_SKEW:  # The clock was set back.
            self._record_confirmation(now - _interval_of(comparison))
        by_backup = shared.confirmed.get(name, 0.0)
        last = max(self._confirmed_at, by_backup if by_backup <= now else 0.0)
        periodic = last + _interval_of(comparison)
        return min([periodic, *(at for at in doubts if self._confirmed_at < at <= now)])

    def _hash_due(self, comparison: Comparison, member_id: int) -> bool:
        """Return whether to compare the members' data hashes now.

        They are compared from `_due_at` on, and also at the first sign of different data: a backup
        fails verification, or the members' revisions differ and no majority agrees.
        """
        suspicious = comparison.disputed or bool(
            keeper_status.FILE.at(self._status).read().verification.verification_error
        )
        new_sign = suspicious and not self._suspicious
        self._suspicious = suspicious
        reported = fault_reports.DATA.read().fault is not Fault.NONE
        due = self._due_at(comparison, member_id) <= time.time() or reported
        return new_sign or (due and time.monotonic() >= self._not_before)

    def _compare_hashes(
        self,
        connection: keeper_files.MemberConnection,
        workspace: keeper_files.Workspace,
        comparison: Comparison,
        cluster_id: int,
        *,
        with_all: bool = False,
    ) -> Fault | None:
        """Compare the hashes and schedule the next comparison. Return the fault, if known."""
        began = time.time()
        timeout = 4 * copy_hashes.estimate_timeout(comparison.voters)
        verdict = worker.check_member(
            worker.cluster_from_config(connection), timeout, with_all=with_all
        )
        self._problem = verdict.problem
        if verdict.fault is Fault.NONE:
            self._record_confirmation(began)
            self._agreed = verdict.hash and AgreedHash(cluster_id, verdict.hash, time.time())
        all_equal = {member.id for member in comparison.voters} <= set(verdict.confirmed)
        if with_all and all_equal:
            self._copy.confirm(DataRoot(workspace.data_root))
        if verdict.fault is Fault.NONE and (all_equal or not with_all):
            self._not_before = 0.0
            self._backoff.reset()
        else:
            delay = min(self._backoff.next_delay(), _interval_of(comparison) / 10)
            self._not_before = time.monotonic() + delay
        if verdict.fault is None:
            log.warning("Cannot compare the members' data hashes: %s", verdict.problem)
        return verdict.fault

    def _report(
        self,
        lineage: keeper_files.Lineage,
        connection: keeper_files.MemberConnection,
        comparison: Comparison,
        here: EndpointStatus,
    ) -> None:
        """Publish when the check is overdue. A member with a known fault has had its check."""
        self._deadline = 0.0
        if len(comparison.voters) > 1 and not fault_reports.DATA.exists():
            grace = max(_GRACE, _interval_of(comparison) / 10)
            self._deadline = self._due_at(comparison, here.member_id) + grace
        report = check_reports.CheckReport(self._deadline, self._problem, self._agreed)
        check_reports.write(report)
        overdue = bool(report.overdue(time.time()))
        if (overdue or self._announced) and not lineage.takeover:
            self._announced = True  # A request that fails may still take effect.
            with (
                contextlib.suppress(errors.EtcdError),
                Client([connection.local], connection.tls) as own,
            ):
                check_reports.announce(own, here.member_id, overdue=overdue)
                self._announced = overdue

    def _record_confirmation(self, at: float) -> None:
        self._confirmed_at = at
        with contextlib.suppress(OSError):  # A full disk must not stop the checks.
            self._record.write(procfs.boot_id())
            os.utime(self._record.path, (at, at))


class CopyTracker:
    """Marks the member's data as a copy, or as checked, and has a hook publish the change.

    A failure to write is ignored, because a full disk must not stop the checks.
    """

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._transfers = ""  # at the last poll

    def notice_transfer(self, root: DataRoot, page: str) -> None:
        """Mark the data if the raft leader may have sent its database since the last check.

        `page` has the member's metrics.
        """
        self._transfers = metrics.describe_transfers(page)
        record = inspection.COPIES_FILE.inside(root.current)
        before = record.read()
        started = metrics.start_time(page)
        inode = inspection.database_inode(root.etcd_dir)
        # A restart resets etcd's count. Only a hidden defragmentation explains a new file then.
        restarted = started != before.started and not hiding.was_used()
        replaced = restarted and before.inode not in (0, inode)
        with contextlib.suppress(OSError):
            if replaced or self._transfers not in ("", before.checked):
                self._mark(root, unchecked=True)
            now = structs.replace(before, started=started, inode=inode)
            record.write(now)

    def confirm(self, root: DataRoot) -> None:
        """Record that all voters were equal, in a comparison that began after the last poll."""
        record = inspection.COPIES_FILE.inside(root.current)
        with contextlib.suppress(OSError):
            now = structs.replace(record.read(), checked=self._transfers)
            record.write(now)
            self._mark(root, unchecked=False)

    def _mark(self, root: DataRoot, *, unchecked: bool) -> None:
        if root.is_unchecked_copy() != unchecked:
            root.set_unchecked_copy(unchecked)
            self._trigger_hook()
