#!/usr/bin/env python3
"""Entry point of etcd-keeper, the service on every unit that does what cannot wait for a hook.

The charm configures the keeper through one file and reads its status from another
(`backup.keeper_files`). The keeper never changes Juju state. When it finds something that the
charm must act on, it triggers a hook.

The main thread runs the backup scheduler (`keeper.backups.scheduler`). The schedulers of all units
elect one of them through a key in etcd. That unit takes and prunes the backups. It also verifies
them and copies them to the secondary remote, each in a background thread, and runs the archiver
(`keeper.archiver`) as a child process.

The other parts have their own threads, so that a slow backup cannot delay them:

- `keeper.monitor` notices alarms and unreachable members.
- `keeper.watchdog` notices that this unit's member is stalled or has different data.
- `keeper.maintenance` defragments this unit's member, and recovers from NOSPACE.
- `keeper.auth_watch` notices that authentication was enabled or disabled.
- `keeper.fencing` stops an etcd whose data has been replaced, or whose unit was removed.
- `keeper.size_recorder` records the size of the database, for the forecast of `usage`.
- `keeper.metrics` serves etcd's metrics and the keeper's own to Prometheus.

The keeper exits when the charm is refreshed, and systemd restarts it with the new code. Do not
move this file: the systemd unit names it, and a running keeper detects a refresh by its ctime.
"""

from __future__ import annotations

import logging
import os
import pathlib
import signal
import sys
import threading

from etcd.admin import drain
from keeper import auth_watch, metrics, size_recorder, systemd_unit, watchdog
from keeper.backups.scheduler import BackupScheduler
from keeper.fencing import FenceGuard
from keeper.maintenance.maintainer import Maintainer, Paths
from keeper.monitor import ClusterMonitor
from machine import juju_exec, untrusted

log = logging.getLogger("etcd-keeper")


def _code_ctime() -> int:
    """Return this file's ctime, which every refresh changes, or 0 if the file is missing."""
    try:
        return pathlib.Path(__file__).stat().st_ctime_ns
    except OSError:
        return 0


def main() -> int:
    """Run the keeper until it is stopped, the charm is refreshed, or the unit is removed."""
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s", stream=sys.stderr)
    untrusted.sanitize_logs()
    stop = threading.Event()

    def on_signal(*_: object) -> None:
        stop.set()
        sys.exit(0)

    signal.signal(signal.SIGTERM, on_signal)
    signal.signal(signal.SIGINT, on_signal)
    os.environ.setdefault("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python")
    monitor = ClusterMonitor(juju_exec.trigger_hook)
    keeper, exporter = BackupScheduler(), metrics.Exporter(sight=lambda: monitor.reachability)
    started_with = _code_ctime()
    for run in (
        monitor.run,
        Maintainer(juju_exec.trigger_hook, drain.drained, Paths()).run,
        size_recorder.run,
        FenceGuard(juju_exec.trigger_hook).run,
        auth_watch.AuthWatch(juju_exec.trigger_hook).run,
    ):
        threading.Thread(target=run, args=(stop,), daemon=True).start()
    for kind in (watchdog.StallWatchdog, watchdog.DataWatchdog):
        check = kind(juju_exec.trigger_hook).check
        threading.Thread(target=watchdog.run, args=(check, stop), daemon=True).start()
    try:
        exporter.apply_config()
        while not stop.wait(keeper.step()):
            exporter.apply_config()
            # A ctime of 0 means that the charm was removed rather than refreshed. `keeper.fencing`
            # handles that case.
            if _code_ctime() not in (started_with, 0):
                log.info("The charm was refreshed; exiting so that systemd starts the new code")
                return 0
    finally:
        keeper.close()
    # The loop ends only when `keeper.fencing` sets `stop`, because the unit was removed.
    return systemd_unit.ORPHANED_EXIT_CODE


if __name__ == "__main__":
    sys.exit(main())
