"""The ports of the keeper's backup tasks: those of `backup.host`, more of etcd, and a clock.

The tasks reach the remotes, etcd and their child processes through these classes alone.
"""

from __future__ import annotations

import contextlib
import logging
import pathlib
import time
from typing import TYPE_CHECKING, Protocol

import errors
import progress
from backup import create, keeper_files, schedule, source, worker
from backup.host import BackupHost, MemberAccess
from cluster.model.mode import RESTORES
from cluster.model.unit_record import Fault
from etcd.changelog import watch_stream
from etcd.changelog.segment import SegmentWriter
from etcd.client.api import Client
from etcd.datadir.root import DataRoot
from etcd.faults import fault_reports
from etcd.offline import snapshot
from etcd.server import service
from keeper.archiver.child import ArchiverProcess
from machine import writeback

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Generator

    from backup.catalog.manifest import Manifest
    from backup.keeper_files import Config, MemberConnection, Workspace
    from backup.pitr.recovery_points import RebuildPlan
    from backup.remote import rclone
    from backup.verify import Verification
    from etcd.datadir.stamp import Stamp
    from keeper.archiver.start import Base

log = logging.getLogger("etcd-keeper")

_DEFRAG_WAIT = 600.0  # seconds that a backup waits for a defragmentation of this member
_PROGRESS_INTERVAL = 5.0  # seconds between log messages during a backup
# The longest time, in seconds, that a restore is assumed to need to download and prepare its
# snapshot. It allows for the largest database over a slow link.
_RESTORE_TIMEOUT = 6 * 3600.0


class Clock(Protocol):
    """The part of the module `time` that the tasks use."""

    def time(self) -> float:
        """Return the Unix time."""
        ...

    def time_ns(self) -> int:
        """Return the Unix time in nanoseconds."""
        ...

    def monotonic(self) -> float:
        """Return the seconds on a clock that is never set."""
        ...

    def sleep(self, seconds: float, /) -> None:
        """Wait."""


class EtcdAccess(MemberAccess):
    """The cluster, this unit's member, and the work that needs etcd's files or programs."""

    def __init__(self, lock: pathlib.Path = create.LOCK) -> None:
        """Create the handle. `lock` is the file for `create.member_lock`."""
        self._lock = lock

    def cluster(self, connection: MemberConnection) -> worker.Cluster:
        """Return the settings from which to create clients of the whole cluster."""
        return worker.cluster_from_config(connection)

    def connect_local(self, connection: MemberConnection) -> Client:
        """Return a client of this unit's member alone."""
        return Client([connection.local], connection.tls)

    def blocks_clients(self) -> bool:
        """Return whether this unit's etcd blocks clients, which includes the keeper."""
        return service.blocks_clients()

    def is_down(self) -> bool:
        """Return whether this unit's etcd is stopped, still starting, or stalled."""
        stalled = fault_reports.current_stall() is not Fault.NONE
        return stalled or not fault_reports.ready_pid()

    def is_diverged(self) -> bool:
        """Return whether this member's data is known to differ from that of a majority."""
        return fault_reports.DATA.read().fault is Fault.DIVERGED

    def is_restoring(self, workspace: Workspace) -> bool:
        """Return whether a restore is being prepared, so that units may still download backups."""
        proposed = keeper_files.INPUTS.read().mode.has(*RESTORES)
        return proposed or DataRoot(workspace.data_root).is_preparing(_RESTORE_TIMEOUT)

    def served_token(self, workspace: Workspace) -> str | None:
        """Return the token of this unit's data, or None if it has none or blocks clients."""
        root = DataRoot(workspace.data_root)
        stamp = root.stamp()
        return None if stamp is None or root.blocks_clients() else stamp.token

    def read_stamp(
        self, connection: MemberConnection, workspace: Workspace, client: Client, cluster_id: int
    ) -> Stamp:
        """Return the stamp of the data that this unit serves. See `source.read_stamp`."""
        return source.read_stamp(client, connection.local, workspace.data_root, cluster_id)

    def back_up(
        self,
        config: Config,
        client: Client,
        remote: rclone.Remote,
        cache: pathlib.Path | None = None,
        compare: bool = True,
        urgent: bool = False,
    ) -> Manifest:
        """Take a scheduled backup, rate-limited to keep its effect on etcd's writes small.

        An `urgent` backup has higher limits.

        Raises:
            errors.EtcdError: the snapshot failed.
            RemoteError: the upload failed.
        """
        size = client.status(config.connection.local).db_size
        pace = schedule.rate_limits(size, config.backups.interval, urgent=urgent)
        logged = progress.reporting(lambda report: log.info("%s", report), _PROGRESS_INTERVAL)
        with writeback.flush_steadily(config.workspace.own_workdir), logged:
            return create.create_backup(
                client,
                self.cluster(config.connection),
                config.storage.catalog(remote.with_rate_limit(pace.transfer), cache),
                config.workspace.own_workdir,
                create.Origin(
                    config.identity.unit,
                    config.workspace.data_root,
                    config.lineage.highest_revision,
                ),
                pace=pace.read,
                say=log.info,
                lock=self._lock,
                lock_timeout=_DEFRAG_WAIT,
                compact=config.backups.compact,
                comparison_wait=config.backups.interval if compare else 0.0,
                write_rate=pace.write,
            )

    @contextlib.contextmanager
    def stage_local_snapshot(
        self, config: Config, client: Client, size: int, give_way: Callable[[], None]
    ) -> Generator[tuple[Manifest, pathlib.Path]]:
        """Yield the manifest and the compressed file of a new, checked snapshot of this member.

        `size` is the database's bytes. `give_way` is called often, and may raise to cancel.
        """
        workdir = pathlib.Path(config.workspace.workdir)  # The scheduler may clear `own_workdir`.
        pace = schedule.rate_limits(size, config.snapshots.local_snapshot_interval)
        with (
            writeback.flush_steadily(workdir),
            create.stage_snapshot(
                client,
                self.cluster(config.connection),
                workdir,
                create.Origin(
                    config.identity.unit,
                    config.workspace.data_root,
                    config.lineage.highest_revision,
                ),
                pace=pace.read,
                check=give_way,
                lock=self._lock,
                lock_timeout=0.0,
            ) as (manifest, path),
        ):
            _check_pages(path)
            # Always compress: `backup.restore.fetch` relies on that.
            yield create.compress_snapshot(manifest, path, pace.write, give_way)

    def verify_backup(
        self, config: Config, manifest: Manifest, cancelled: threading.Event | None
    ) -> Verification:
        """Restore a backup into a temporary etcd. See `worker.verify_backup`."""
        with writeback.flush_steadily(config.workspace.own_workdir):
            return worker.verify_backup(config, manifest, cancelled)

    def verify_archive(
        self,
        config: Config,
        plan: RebuildPlan,
        target: Manifest,
        cancelled: threading.Event | None,
    ) -> None:
        """Check that a plan reproduces the backup `target`. See `worker.verify_archive`."""
        with writeback.flush_steadily(config.workspace.own_workdir):
            worker.verify_archive(config, plan, target, cancelled)

    def start_archiver(self, config: Config, base: Base, status: pathlib.Path) -> ArchiverProcess:
        """Start the process that follows the cluster's changes."""
        return ArchiverProcess(config, base, status)

    def watch(
        self, connection: MemberConnection, endpoint: str, after: int
    ) -> watch_stream.WatchStream:
        """Return one member's stream of the changes after a revision."""
        return watch_stream.WatchStream(endpoint, connection.tls, after + 1)

    def open_segment(self, path: pathlib.Path, cluster_id: int, after: int) -> SegmentWriter:
        """Return the writer of a segment for the messages of `watch`."""
        return SegmentWriter(path, cluster_id, after)


class KeeperHost(BackupHost, frozen=True):
    """The ports of the keeper."""

    etcd: EtcdAccess = EtcdAccess()
    clock: Clock = time


REAL = KeeperHost()


def _check_pages(path: pathlib.Path) -> None:
    """Raise `errors.BadHashError` if a snapshot's pages are damaged."""
    try:
        snapshot.check_pages(path)
    except errors.ToolError as error:  # A large database may exceed the keeper's memory limit.
        log.warning("Only the SHA-256 of the new local snapshot was checked: %s", error)
