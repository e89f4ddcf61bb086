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
import time
from typing import TYPE_CHECKING

import errors
from backup import keeper_files
from cluster.model.view import Fault
from etcd.client.api import Client
from etcd.client.comparison import Comparison
from etcd.faults import copy_hashes, fault_reports, stall
from etcd.server import offline_defrag, service
from machine import processes

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable


log = logging.getLogger("etcd-keeper")

_DEADLINE = 2.0  # seconds for a status request, and for a read
_INTERVAL = 4.0  # seconds between two reads
_STALLED_INTERVAL = 2.0  # seconds between two reads while reads fail
# A stall is diagnosed from the samples taken in this many most recent seconds.
_WINDOW = 60.0
# The minimum seconds between two triggered hooks. Otherwise a member that keeps failing and
# recovering could trigger so many hooks that Juju's own events never run.
_TRIGGER_GAP = 15.0
_REVISION_INTERVAL = 15.0  # seconds between two comparisons of revisions
HASH_INTERVALS = (600.0, 86400.0)  # least and most seconds between two comparisons of hashes
HASH_BUDGET = 50_000
"""The bytes of database that add one second to that interval. This bounds the average traffic."""
_HASH_RETRY = 60.0  # seconds until a comparison that did not confirm the data is first repeated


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
        self._fault, self._at = fault, time.monotonic()
        log.warning("The fault state of this unit's etcd member is now: %s", fault.value)


def _read_config(path: pathlib.Path) -> keeper_files.Config | None:
    """Return the keeper's configuration, or None while it cannot act as a client of etcd."""
    try:
        return None if service.blocks_clients() else keeper_files.Config.read(path)
    except ValueError:
        return None


class StallWatchdog:
    """Reads from this unit's member, and diagnoses it when two reads in a row time out."""

    def __init__(
        self, trigger_hook: Callable[[], object], config: pathlib.Path = keeper_files.CONFIG
    ) -> None:
        self._notifier = _Notifier(trigger_hook)
        self._config = config
        self._samples: collections.deque[stall.Sample] = collections.deque()
        self._pid = 0
        self._began = 0.0
        self._size = 0  # of the database, when the member last reported it

    def check(self) -> float:
        """Check once, and return the seconds until the next check."""
        config = _read_config(self._config)
        sample = self._sample_if_stalled(config) if config else None
        pid = fault_reports.ready_pid() if sample else 0
        if pid != self._pid:
            self._samples.clear()
            self._pid, self._began = pid, time.monotonic()
        fault = self._diagnose(sample) if sample and pid else Fault.NONE
        report = fault_reports.Report(fault, pid=pid, at=time.monotonic())
        fault_reports.write(fault_reports.STALL, report)
        self._notifier.update(fault)
        return _STALLED_INTERVAL if pid else _INTERVAL

    def _diagnose(self, sample: stall.Sample) -> Fault:
        samples = self._samples
        samples.append(sample)
        while len(samples) > 2 and sample.at - samples[0].at > _WINDOW:
            samples.popleft()
        if len(samples) < 2:
            return Fault.NONE
        return stall.diagnose(samples[0], sample, sample.at - self._began)

    def _sample_if_stalled(self, config: keeper_files.Config) -> stall.Sample | None:
        """Return a sample if a request to this unit's member times out, otherwise None.

        A learner and a member without a leader never serve reads, so they are not stalled.
        """
        with Client([config.local], config.tls, _DEADLINE) as online:
            began = time.monotonic()
            try:
                status = online.status(config.local)
            except errors.EtcdError:
                timed_out = time.monotonic() - began >= _DEADLINE
                return (
                    stall.take_sample(online, config.local, None, self._size)
                    if timed_out
                    else None
                )
            self._size = status.db_size
            if status.learner or not status.leader:
                return None
            if online.read_revisions({status.member_id: config.local}, _DEADLINE):
                return None
            return stall.take_sample(online, config.local, status)


def choose_hash_interval(size: int) -> float:
    """Return the seconds between two comparisons of a database of `size` bytes."""
    return min(max(HASH_INTERVALS[0], size / HASH_BUDGET), HASH_INTERVALS[1])


def _read_mtime(path: pathlib.Path) -> float:
    """Return the Unix time of a file's last change, or 0 if there is no such file."""
    with contextlib.suppress(OSError):
        return path.lstat().st_mtime
    return 0.0


class DataWatchdog:
    """Compares this unit's member with the others: revisions often, and hashes rarely."""

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        config: pathlib.Path = keeper_files.CONFIG,
        status: pathlib.Path = keeper_files.STATUS,
    ) -> None:
        self._notifier = _Notifier(trigger_hook)
        self._config = config
        self._status = status
        # This time is stored, or the keeper's restarts could postpone the comparison for ever.
        self._record = status.with_name(keeper_files.DATA_CONFIRMED.name)
        self._confirmed_at = _read_mtime(self._record)
        if not self._confirmed_at:
            self._record_confirmation(time.time())
        self._unchecked_at = 0.0  # the Unix time of the last start that was left to the keeper
        self._not_before = 0.0  # monotonic seconds
        self._retry = _HASH_RETRY
        self._suspicious = False

    def check(self) -> float:
        """Check once, and return the seconds until the next check."""
        if config := _read_config(self._config):
            # If etcd does not respond, keep the previous fault report.
            with contextlib.suppress(errors.EtcdError):
                self._compare(config)
        self._notifier.update(fault_reports.read(fault_reports.DATA).fault)
        return _REVISION_INTERVAL

    def _compare(self, config: keeper_files.Config) -> None:
        with Client([config.local], config.tls) as online:
            here = online.status(config.local)
            if fault_reports.read(fault_reports.DATA).member_id != here.member_id:
                fault_reports.write(fault_reports.DATA, fault_reports.Report())
            comparison = online.observe(here).comparison
        if comparison is None or here.member_id not in comparison.revisions:
            return
        if here.member_id in comparison.diverged:
            fault = Fault.DIVERGED
        elif len(comparison.voters) == 1:
            fault = Fault.NONE
        else:
            # A snapshot would delay the recovery from NOSPACE.
            due = not any("NOSPACE" in e for e in here.errors) and self._hash_due(comparison)
            fault = self._compare_hashes(comparison) if due else None
        if fault is not None:
            fault_reports.write(fault_reports.DATA, fault_reports.Report(fault, here.member_id))

    def _hash_due(self, comparison: Comparison) -> bool:
        """Return whether to compare the members' data hashes now.

        They are compared at regular intervals, and also at the first sign of different data: a
        backup fails verification, or the members' revisions differ and no majority agrees. They
        are also compared after a start at which etcd's own check was left to the keeper.
        """
        suspicious = comparison.disputed or bool(
            keeper_files.Status.read(self._status).verification_error
        )
        new_sign, self._suspicious = suspicious and not self._suspicious, suspicious
        reported = fault_reports.read(fault_reports.DATA).fault is not Fault.NONE
        now = time.time()
        if not offline_defrag.SUCCEEDED.exists():  # That restart was planned.
            self._unchecked_at = _read_mtime(service.UNCHECKED_CONFIG) or self._unchecked_at
        unchecked = self._confirmed_at < self._unchecked_at <= now
        interval = choose_hash_interval(max(m.size for m in comparison.voters))
        due = reported or unchecked or abs(now - self._confirmed_at) >= interval
        return new_sign or (due and time.monotonic() >= self._not_before)

    def _compare_hashes(self, comparison: Comparison) -> Fault | None:
        """Compare the hashes and schedule the next comparison. Return the verdict, if any."""
        began = time.time()
        fault = self._run_hash_check(4 * copy_hashes.estimate_timeout(comparison.voters))
        if fault is Fault.NONE:
            self._record_confirmation(began)
            self._not_before, self._retry = 0.0, _HASH_RETRY
        else:
            interval = choose_hash_interval(max(m.size for m in comparison.voters))
            self._not_before = time.monotonic() + self._retry
            self._retry = min(2 * self._retry, interval / 10)
        return fault

    def _run_hash_check(self, timeout: float) -> Fault | None:
        command = processes.python("keeper.hash_check", str(self._config))
        try:
            done = processes.run_tool(command, timeout)
        except errors.ToolError as error:
            log.warning("Cannot compare the members' data hashes: %s", error)
            return None
        verdict = done.stdout.partition(" ")[0]
        if (fault := next((each for each in Fault if each.value == verdict), None)) is None:
            cause = done.stderr.strip() or "too few members could be copied"
            log.warning("Cannot compare the members' data hashes: %s", cause)
        return fault

    def _record_confirmation(self, at: float) -> None:
        self._confirmed_at = at
        with contextlib.suppress(OSError):  # A full disk must not stop the checks.
            self._record.touch()
            os.utime(self._record, (at, at))
