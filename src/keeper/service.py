#!/usr/bin/env python3
"""Entry point of etcd-keeper, the service on every unit that does what cannot wait for a hook.

Hooks instruct the keeper through the files in `backup.keeper_files`. The keeper never changes Juju
state. When it finds something that the charm must act on, it triggers a hook.

The main thread runs the backup scheduler (`keeper.backups.scheduler`). The schedulers of all units
elect one of them through a key in etcd. That unit takes and prunes the backups. It also verifies
them and copies them to the secondary remote, each in a background task, and runs the archiver
(`keeper.archiver`) as a child process.

The other parts are listed in `_start_tasks`. Each is a `background.Task` with its own thread, so
that a slow backup cannot delay it and an error cannot end it.

The keeper exits when the charm is refreshed, and systemd restarts it with the new code. Do not
move this file: the systemd unit names it, and a running keeper detects a refresh by its ctime.
"""

from __future__ import annotations

import contextlib
import logging
import os
import pathlib
import signal
import sys
import time
from collections.abc import Callable

import background
import errors
from backup import keeper_files
from backup.keeper_files import Inputs
from cluster.modes import table
from etcd.admin import drain
from etcd.client import grpc_channel
from etcd.client.api import Client
from etcd.usage import trend
from keeper import disk_watch, local_snapshots, reporting, systemd_unit, watchdog
from keeper.backups.scheduler import BackupScheduler
from keeper.exporter import Exporter
from keeper.fencing import FenceGuard
from keeper.maintenance import disk_space
from keeper.maintenance.maintainer import Maintainer, MaintenancePaths
from keeper.monitor import AuthWatch, ClusterMonitor, CrashWatch, RebootWatch
from keeper.standby.primary import PrimaryLink, UpdatePublisher
from keeper.standby.tasks import StandbyTasks
from machine import untrusted

log = logging.getLogger("etcd-keeper")

_STEP_TIMEOUT = 3600.0  # seconds after which a step of a task counts as hung
_RETRY = 5.0  # seconds before the scheduler runs again after an unexpected error


def _code_ctime() -> int:
    """Return this file's ctime, which every refresh changes, or 0 if the file is missing."""
    try:
        return pathlib.Path(__file__).stat().st_ctime_ns
    except OSError:
        return 0


def _with_inputs(name: str, step: Callable[[Inputs], object]) -> Callable[[], object]:
    """Return a step that gets the current inputs.

    It does nothing without a configuration, or in the modes that the task's row excludes.
    """

    def run() -> object:
        inputs = keeper_files.INPUTS.read()
        allowed = inputs.optional_config and table.TASKS[name].allow(inputs.mode)
        return step(inputs) if allowed else None

    return run


def _start_tasks(
    hooks: reporting.HookTrigger,
    snapshots: local_snapshots.LocalSnapshots,
    on_removal: Callable[[], object],
) -> list[background.Task]:
    """Start every task except the scheduler. `on_removal` is called if the unit is removed."""
    trigger = hooks.request
    monitor = ClusterMonitor(trigger)
    guard = FenceGuard(trigger, on_removal)
    exporter = Exporter(sight=lambda: monitor.reachability)
    remote_exporter = Exporter(sight=lambda: monitor.reachability, remote=True)
    exporter.apply_config(keeper_files.INPUTS.read())
    standby = StandbyTasks(trigger)
    # Verifying a large backup can take hours, so this task has no timeout.
    tasks = [background.Task("standby-backups")]
    tasks[0].repeat(_with_inputs("standby-backups", standby.follow_backups), 5.0, 60.0)
    # The time for a snapshot also grows with the database.
    tasks.append(background.Task("local-snapshots"))
    tasks[-1].repeat(
        _with_inputs("local-snapshots", snapshots.poll), local_snapshots.INTERVAL, 60.0
    )
    # Each row has the task's name, its step, its usual interval, and the delay after an error.
    for name, step, interval, retry in (
        ("monitor", monitor.poll, 5.0, 5.0),
        ("fencing", guard.check, 2.0, 2.0),
        ("stall-watchdog", watchdog.StallWatchdog(trigger).check, 4.0, 15.0),
        ("data-watchdog", watchdog.DataWatchdog(trigger).check, 4.0, 15.0),
        ("maintenance", Maintainer(trigger, drain.drained, MaintenancePaths()).poll, 2.0, 60.0),
        ("disk-space", disk_space.DiskSpace(trigger).poll, disk_space.INTERVAL, 10.0),
        ("auth-watch", AuthWatch(trigger).poll, 5.0, 5.0),
        ("size-recorder", record_size, trend.INTERVAL, 60.0),
        ("metrics-port", exporter.apply_config, 5.0, 5.0),
        ("remote-metrics-port", remote_exporter.apply_config, 5.0, 5.0),
        ("disk-watch", disk_watch.DiskWatch(trigger).poll, disk_watch.INTERVAL, 60.0),
        ("crash-watch", CrashWatch(trigger).poll, 5.0, 60.0),
        ("reboot-watch", RebootWatch(trigger).poll, 5.0, 60.0),
        ("standby-archive", standby.follow_archive, 1.0, 30.0),
        ("standby-fencing", PrimaryLink(trigger).check, 1.0, 5.0),
        ("standby-fencing-copy", PrimaryLink(trigger, copy=True).check, 1.0, 5.0),
        ("standby-update", UpdatePublisher().publish, 2.0, 30.0),
    ):
        tasks.append(background.Task(name, _STEP_TIMEOUT))
        tasks[-1].repeat(_with_inputs(name, step), interval, retry)
    # These two also report inputs that cannot be read.
    tasks.append(background.Task("hook-trigger", _STEP_TIMEOUT))
    tasks[-1].repeat(hooks.deliver, 0.0, 5.0)
    tasks.append(background.Task("task-report", _STEP_TIMEOUT))
    tasks[-1].repeat(lambda: reporting.report_failures(trigger), 5.0, 5.0)
    return tasks


def _exit(*_: object) -> None:
    sys.exit(0)


def main() -> int:
    """Run the keeper until it is stopped, the charm is refreshed, or the unit is removed."""
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s", stream=sys.stderr)
    untrusted.sanitize_logs()
    signal.signal(signal.SIGTERM, _exit)
    signal.signal(signal.SIGINT, _exit)
    os.environ.setdefault("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python")
    if keeper_files.read_config() is None:
        # The machine has rebooted before its unit had data, or `upgrade-charm` has yet to run.
        log.info("Waiting for the charm to write the configuration")
        while keeper_files.read_config() is None:
            time.sleep(1.0)
        return 0  # systemd restarts the keeper, in a sandbox that includes the new data root.
    hooks = reporting.HookTrigger()
    started_with = _code_ctime()
    snapshots = local_snapshots.LocalSnapshots(hooks.request)
    scheduler = BackupScheduler(hooks.request, local_status=lambda: snapshots.status)

    def step() -> float:
        # A ctime of 0 means that the charm was removed rather than refreshed. `keeper.fencing`
        # handles that case.
        if _code_ctime() not in (started_with, 0):
            log.info("The charm was refreshed; exiting so that systemd starts the new code")
            sys.exit(0)
        return scheduler.step()

    # The scheduler runs in the main thread, so that a signal interrupts a backup and cleans up
    # after it. It has no timeout, because a backup can take hours.
    backups = background.Task("backups")
    tasks = _start_tasks(hooks, snapshots, on_removal=backups.stop)
    try:
        with grpc_channel.keep_library_started():
            backups.run(step, 0.0, _RETRY)
    finally:
        for task in tasks:
            task.stop(0)
        scheduler.close()
    return systemd_unit.ORPHANED_EXIT_CODE


def record_size(inputs: Inputs, path: pathlib.Path = trend.FILE.path) -> None:
    """Ask this unit's member for its size and the cluster's revision, and record them."""
    # The monitor reports an etcd that does not respond. A measurement that is missing for that
    # reason, or because the root disk is full, does no harm.
    with contextlib.suppress(ValueError, OSError, errors.EtcdError):
        connection = inputs.config.connection
        with Client([connection.local], connection.tls) as client:
            status = client.status(connection.local)
            # The revision in the status would be stale on a member without quorum.
            revision = client.revision()
        in_use = status.db_in_use or status.db_size
        trend.record(status.cluster_id, in_use, time.time(), path, revision=revision)


if __name__ == "__main__":
    sys.exit(main())
