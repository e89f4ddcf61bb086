"""Takes this unit's local snapshots, and deletes them when they expire or the disk fills.

A failure shows in `health` and in the log. It does not change the unit's status, because the
operator did not ask for these snapshots.
"""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import math
import pathlib
import shutil
import time
from typing import TYPE_CHECKING

import errors
from backup import create, keeper_files, schedule, worker
from backup.local import policy
from backup.local import store as local_store
from backup.local.store import LocalSnapshot, LocalStore
from backup.remote.error_map import RemoteError
from cluster.maintenance.model import Hold
from etcd.admin import lease_locks
from etcd.client import metrics
from etcd.client.api import Client
from etcd.datadir.root import DataRoot
from etcd.offline import snapshot
from keeper.maintenance import store as maintenance_store
from machine import files, processes

if TYPE_CHECKING:
    from backup.keeper_files import Config
    from etcd.client.responses import EndpointStatus

log = logging.getLogger("etcd-keeper")

INTERVAL = 3.0  # seconds between polls; shorter than the time in which a member may start
_STATUS_INTERVAL = 60.0  # seconds between requests to etcd while no snapshot is due
_MAX_WAIT = 3600.0  # seconds that a snapshot waits for other work, which may be stuck
_OPERATIONS = (Hold.RESTORE, Hold.RESTART, Hold.UPGRADE)


class _CancelledError(Exception):
    """A snapshot in progress gives way to a restore, a restart or an upgrade."""


@dataclasses.dataclass(frozen=True)
class Paths:
    """The files that the task shares with the charm and the other tasks."""

    config: pathlib.Path = keeper_files.CONFIG
    instructions: pathlib.Path = keeper_files.MAINTENANCE_INSTRUCTIONS
    status: pathlib.Path = keeper_files.STATUS
    error: pathlib.Path = keeper_files.LOCAL_SNAPSHOT_ERROR
    lock: pathlib.Path = create.LOCK


class LocalSnapshots:
    """The keeper's task for local snapshots."""

    def __init__(self, paths: Paths) -> None:
        self._paths = paths
        self._database_size = 0  # bytes, or 0 if this unit's member is not serving
        self._failures = 0
        self._unchanged_at = 0.0  # the Unix time when a snapshot was last skipped as unchanged
        # The other times are on the monotonic clock.
        self._retry_at = self._measured_at = -math.inf
        self._due_since = self._short_since = math.inf

    def poll(self) -> None:
        """Free space if necessary, and take a snapshot if one is due."""
        try:
            config = keeper_files.Config.read(self._paths.config)
        except ValueError:  # The charm has not configured the keeper yet.
            return
        store = LocalStore(config.data_root)
        try:
            self._free_space(config, store)
            # While the remote disagrees with the cluster, it gets no backups.
            if config.remote and not keeper_files.Status.read(self._paths.status).mismatch:
                self._delete_superseded(store)
            elif config.local_snapshot_interval and time.monotonic() >= self._retry_at:
                self._take_if_due(config, store)
        except _CancelledError:
            log.info("Cancelled a local snapshot, because an operation on the cluster has begun")
        except (errors.EtcdError, RemoteError, OSError) as error:
            self._failures += 1
            self._retry_at = schedule.next_retry_time(
                time.monotonic(), self._failures, config.local_snapshot_interval
            )
            if files.read_or_empty(self._paths.error) != str(error):
                log.warning("Local snapshots are failing: %s", error)
                keeper_files.write(self._paths.error, str(error))

    def _read_hold(self) -> Hold:
        found = maintenance_store.read_instructions(self._paths.instructions)
        return found.hold if found else Hold.NONE

    def _free_space(self, config: Config, store: LocalStore) -> None:
        """Delete the oldest snapshots until the disk has enough free space."""
        if not (snapshots := store.read()):
            return
        now, disk = time.monotonic(), shutil.disk_usage(config.data_root)
        if now - self._measured_at >= _STATUS_INTERVAL:
            self._database_size, self._measured_at = _measure_database(config), now
        needed = policy.reserve(disk.total, self._database_size)
        # An operation may use the reserve for as long as it takes.
        short = disk.free < needed and self._read_hold() not in _OPERATIONS
        self._short_since = min(self._short_since, now) if short else math.inf
        if now - self._short_since < policy.SHORTAGE_WAIT:
            needed = policy.min_free(disk.total)
        for each in local_store.select_oldest(snapshots, needed - disk.free):
            if each is snapshots[0] and not _measure_database(config):
                break  # This may be the last good copy of the data.
            log.warning("Deleting the snapshot %s, because the data disk is filling up", each.id)
            each.delete()

    def _delete_superseded(self, store: LocalStore) -> None:
        for each in store.read():
            old = time.time() - each.manifest.taken_at > policy.MAX_AGE_WITH_REMOTE
            if old and keeper_files.Status.read(self._paths.status).verified_id:
                log.info("Deleting the snapshot %s, because the remote has backups", each.id)
                each.delete()

    def _take_if_due(self, config: Config, store: LocalStore) -> None:
        root, now = DataRoot(config.data_root), time.time()
        stamp, snapshots = root.stamp(), store.read()
        if stamp is None or root.blocks_clients() or self._read_hold() is Hold.RESTORE:
            return
        # A snapshot from before a restore does not protect the current data.
        last = next((s.manifest for s in snapshots[:1] if s.manifest.token == stamp.token), None)
        if last and not all(
            policy.is_due(at, config.local_snapshot_interval, now)
            for at in (last.taken_at, self._unchanged_at)
        ):
            return
        self._due_since = min(self._due_since, time.monotonic())
        with Client([config.local], config.tls) as client:
            try:
                status, revision = client.status(config.local), client.revision()
                if self._must_wait(client, status):
                    return
            except errors.EtcdError:  # The unit's status reports a member that is not serving.
                return
            if last and schedule.can_skip_backup(
                (last.cluster_id, last.revision), (status.cluster_id, revision), last.taken_at, now
            ):
                self._unchanged_at = now
            else:
                taken = self._take(config, client, store, status.db_size)
                log.info("Took the snapshot %s", taken.id)
                # The first snapshot after a restore replaces none, because the operator may be
                # trying one snapshot after another.
                if last:
                    store.delete_older_than([taken, *snapshots][: policy.COUNT][-1])
        self._failures, self._due_since = 0, math.inf
        self._paths.error.unlink(missing_ok=True)

    def _must_wait(self, client: Client, status: EndpointStatus) -> bool:
        """Return whether another member, or an operation on the cluster, goes first."""
        voters = [member for member in client.members().members if not member.learner]
        position = next((n for n, m in enumerate(voters) if m.id == status.member_id), None)
        if position is None or not policy.may_start(position, len(voters), time.time()):
            return True
        if time.monotonic() - self._due_since > _MAX_WAIT:
            return False
        if self._read_hold() in _OPERATIONS or client.granted_ttl(lease_locks.DEFRAG.lease):
            return True
        return any(_is_busy(client, url) for member in voters for url in member.client_urls[:1])

    def _take(self, config: Config, client: Client, store: LocalStore, size: int) -> LocalSnapshot:
        workdir = pathlib.Path(config.workdir)  # The scheduler may clear `own_workdir`.
        create.remove_stale_directories(workdir)
        disk, hold = shutil.disk_usage(config.data_root), self._read_hold()
        needed = policy.reserve(disk.total, size) + size
        if disk.free + store.make_room(needed - disk.free, keep=1) < needed:
            raise errors.TargetError(
                f"a snapshot is taken only if {config.data_root} has {(needed >> 20) + 1} MiB "
                "free, which leaves room for a restore. Free some space"
            )

        def give_way() -> None:
            if (current := self._read_hold()) is not hold and current in _OPERATIONS:
                raise _CancelledError
            if files.free_bytes(config.data_root) < policy.min_free(disk.total):
                raise errors.TargetError(f"{config.data_root} is nearly full. Free some space")

        rate = schedule.rate_limits(size, config.local_snapshot_interval).read
        with create.stage_snapshot(
            client,
            worker.cluster_from_config(config),
            workdir,
            create.Origin(config.unit, config.data_root, config.highest_revision),
            pace=rate,
            progress=lambda _: give_way(),
            lock=self._paths.lock,
            lock_timeout=0.0,
        ) as (manifest, path):
            _check_pages(path)
            give_way()
            # Always compress. A restore then works on its own unpacked copy, and is not disturbed
            # if this snapshot is deleted meanwhile.
            method = "zstd" if processes.which("zstd") else "gzip"
            return store.add(*create.compress_snapshot(manifest, path, method), rate, give_way)


def _check_pages(path: pathlib.Path) -> None:
    """Raise `errors.BadHashError` if a snapshot's pages are damaged."""
    try:
        snapshot.check_pages(path)
    except errors.ToolError as error:  # A large database may exceed the keeper's memory limit.
        log.warning("Only the SHA-256 of the new local snapshot was checked: %s", error)


def _measure_database(config: Config) -> int:
    """Return the bytes of this member's database, or 0 if the member is not serving."""
    with contextlib.suppress(errors.EtcdError), Client([config.local], config.tls) as client:
        status = client.status(config.local)
        return status.db_size if status.leader else 0
    return 0


def _is_busy(client: Client, url: str) -> bool:
    """Return whether a member is sending a snapshot or defragmenting. A dead member is not."""
    with contextlib.suppress(errors.EtcdError):
        page = client.metrics(url)
        return any(metrics.is_handling(page, method) for method in ("Snapshot", "Defragment"))
    return False
