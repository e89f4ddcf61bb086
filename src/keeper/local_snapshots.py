"""Takes this unit's local snapshots, and deletes them when they expire or the disk fills.

A failure shows in `health`. If it lasts, the unit's status gets a note. It never blocks the unit,
because the operator did not ask for these snapshots.
"""

from __future__ import annotations

import contextlib
import logging
import math
import pathlib
import shutil
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from backup import create, keeper_files, keeper_status, schedule
from backup.keeper_status import LocalStatus
from backup.local import policy
from backup.local.store import LocalSnapshot, LocalStore
from backup.remote.error_map import RemoteError
from cluster.maintenance import room
from cluster.maintenance.model import Hold
from etcd.admin import lease_locks
from etcd.client import metrics
from etcd.client.api import Client
from keeper.backups import changes
from keeper.host import REAL, Host
from keeper.maintenance import store as maintenance_store
from machine import files

if TYPE_CHECKING:
    from collections.abc import Callable

    from backup.catalog.manifest import Manifest
    from backup.keeper_files import Config
    from etcd.client.responses import EndpointStatus

log = logging.getLogger("etcd-keeper")

INTERVAL = 3.0  # seconds between polls; shorter than the time in which a member may start
_STATUS_INTERVAL = 60.0  # seconds between requests to etcd while no snapshot is due
_MAX_WAIT = 3600.0  # seconds that a snapshot waits for other work, which may be stuck
_CHECK_INTERVAL = 3600.0  # the least seconds between two readings of the newest snapshot
_LASTING = 4  # consecutive failures that a restart of etcd does not explain
_OPERATIONS = (Hold.RESTORE, Hold.RESTART, Hold.UPGRADE)


class _CancelledError(Exception):
    """A snapshot in progress gives way to a restore, a restart or an upgrade."""


class SnapshotPaths(msgspec.Struct, frozen=True):
    """The files that the task shares with the charm and the other tasks."""

    config: pathlib.Path = keeper_files.CONFIG.path
    instructions: pathlib.Path = maintenance_store.INSTRUCTIONS.path
    status: pathlib.Path = keeper_status.FILE.path
    changed: pathlib.Path = keeper_files.SNAPSHOTS_CHANGED.path


class LocalSnapshots:
    """The keeper's task for local snapshots.

    Attributes:
        status: its part of `keeper_files.Status`, which the backup scheduler writes. It is
            None until there is a result, so that a restart of the keeper clears no error.
    """

    def __init__(
        self,
        paths: SnapshotPaths,
        trigger_hook: Callable[[], object] = lambda: None,
        host: Host = REAL,
    ) -> None:
        self._etcd = host.etcd
        self._clock = host.clock
        self._paths = paths
        self._trigger_hook = trigger_hook
        self._database_size = 0  # bytes, or 0 if this unit's member is not serving
        self._progress = schedule.ScheduleProgress()
        self._first_data = changes.FirstData()
        self._announced: set[str] = set()
        # These times are on the monotonic clock.
        self._sampled_at = self._measured_at = self._checked_at = -math.inf
        self._due_since = self._short_since = math.inf
        self.status: LocalStatus | None = None

    def poll(self) -> None:
        """Free space if necessary, take a snapshot if one is due, and announce any change."""
        config = keeper_files.CONFIG.at(self._paths.config).read()
        if config is None:  # The charm has not configured the keeper yet.
            return
        store = LocalStore(config.data_root)
        status = keeper_status.FILE.at(self._paths.status).read()
        try:
            self._free_space(config, store)
            if config.takes_local_snapshots(status):
                self._take_if_due(config, store)
            else:
                self._succeed()
                if config.remote and status.verified_id and self._may_prune(config):
                    _delete_superseded(store, self._clock.time())
        except _CancelledError:
            log.info("Cancelled a local snapshot, because an operation on the cluster has begun")
        except (errors.EtcdError, RemoteError, OSError) as error:
            self._fail(error, status)
        self._announce(store)

    def _succeed(self, unchanged_at: float = 0.0) -> None:
        self._progress = schedule.ScheduleProgress(unchanged_at=unchanged_at)
        self._due_since = math.inf
        self.status = LocalStatus()

    def _fail(self, error: Exception, before: keeper_files.Status) -> None:
        if str(error) != before.local_error:
            log.warning("Local snapshots are failing: %s", error)
        failures = self._progress.failures + 1
        self._progress = schedule.ScheduleProgress(failed_at=self._clock.time(), failures=failures)
        stuck = before.local_stuck or failures >= _LASTING or isinstance(error, errors.TargetError)
        self.status = LocalStatus(str(error), stuck)

    def _announce(self, store: LocalStore) -> None:
        """Trigger a hook if the snapshots that the charm publishes may have changed."""
        found = {each.id for each in store.read_sound() if each.manifest.revision > 1}
        if found != self._announced:
            keeper_files.SNAPSHOTS_CHANGED.at(self._paths.changed).write("")
            self._trigger_hook()
        self._announced = found

    def _read_hold(self) -> Hold:
        found = maintenance_store.INSTRUCTIONS.at(self._paths.instructions).read()
        return found.hold if found else Hold.NONE

    def _is_restoring(self) -> bool:
        """Return whether a restore may need any snapshot. Only the restore deletes some then."""
        return self._read_hold() is Hold.RESTORE

    def _may_prune(self, config: Config) -> bool:
        return not (config.keeps_local_snapshots or self._is_restoring())

    def _free_space(self, config: Config, store: LocalStore) -> None:
        """Delete the oldest snapshots if the disk is short of space, and that helps."""
        if not (snapshots := store.read()) or self._is_restoring():
            self._short_since = math.inf
            return
        now = self._clock.monotonic()
        disk = shutil.disk_usage(config.data_root)
        if now - self._measured_at >= _STATUS_INTERVAL:
            self._database_size = self._measure_database(config)
            self._measured_at = now
        needed = policy.reserve(disk.total, self._database_size)
        # An operation may use the reserve for as long as it takes.
        short = disk.free < needed and self._read_hold() not in _OPERATIONS
        self._short_since = min(self._short_since, now) if short else math.inf
        goals = [room.margin(disk.total)]
        if now - self._short_since >= policy.SHORTAGE_WAIT:
            goals.append(needed)
        snapshots.sort(key=lambda each: bool(each.manifest.damage))  # Damaged ones go first.
        sizes = [each.manifest.stored_size for each in snapshots]
        for each in reversed(snapshots[policy.count_to_keep(sizes, disk.free, goals) :]):
            if each is snapshots[0] and not self._measure_database(config):
                break  # This may be the last good copy of the data.
            log.warning("Deleting the snapshot %s, because the data disk is filling up", each.id)
            each.delete()

    def _take_if_due(self, config: Config, store: LocalStore) -> None:
        now = self._clock.time()
        token = self._etcd.served_token(config)
        if token is None or self._is_restoring():
            return
        snapshots = self._check_newest(config, store)
        # A snapshot from before a restore does not protect the current data.
        last = next((s.manifest for s in snapshots[:1] if s.manifest.token == token), None)
        if now < self._due_at(config, last, token, now):
            if not self._progress.failures:
                self._succeed(self._progress.unchanged_at)
            return
        self._due_since = min(self._due_since, self._clock.monotonic())
        with self._etcd.connect_local(config) as client:
            try:
                status = client.status(config.local)
                if self._must_wait(client, status):
                    return
            except errors.EtcdError as error:
                # The unit's status reports a member that is not serving. But it may be only the
                # keeper that cannot connect.
                overdue = self._clock.monotonic() - self._due_since > _MAX_WAIT
                if overdue and not (
                    isinstance(error, errors.NoQuorumError) or self._etcd.is_down()
                ):
                    raise
                return
            if last and changes.is_up_to_date(client, config.local, last, last.taken_at, now):
                self._succeed(now)
                return
            log.info("Took the snapshot %s", self._take(config, client, store, status.db_size).id)
        self._succeed()
        # The first snapshot after a restore replaces none, because the operator may be trying one
        # snapshot after another.
        if last and self._may_prune(config):
            store.delete_expired(now)

    def _check_newest(self, config: Config, store: LocalStore) -> list[LocalSnapshot]:
        """Mark the newest snapshot if its file has changed, and return the sound snapshots.

        This is repeated once in each interval, because an idle cluster keeps that snapshot for
        ever.
        """
        now = self._clock.monotonic()
        if now - self._checked_at >= max(config.local_snapshot_interval, _CHECK_INTERVAL):
            for each in store.read_sound():
                if each.is_intact():
                    break
                log.warning("The snapshot %s is damaged. Check this unit's disk", each.id)
                error = errors.BadHashError("its file has changed since it was stored")
                each.update_manifest(each.manifest.with_damage(error))
                self._progress = schedule.ScheduleProgress()
            self._checked_at = now
        return store.read_sound()

    def _due_at(self, config: Config, last: Manifest | None, seed: str, now: float) -> float:
        """Return the Unix time at which the snapshot after `last` is due."""
        progress = self._progress
        if last:
            stale = self._clock.monotonic() - self._sampled_at >= _STATUS_INTERVAL
            if stale and self._first_data.is_awaited(last):
                self._sampled_at = self._clock.monotonic()
                with (
                    contextlib.suppress(errors.EtcdError),
                    self._etcd.connect_local(config) as client,
                ):
                    self._first_data.poll(client, last, now)
            unsaved = self._first_data.unsaved_since(last)
            progress = structs.replace(progress, taken_at=last.taken_at, first_data_at=unsaved)
        return _read_schedule(config).due_at(progress, seed, now)

    def _must_wait(self, client: Client, status: EndpointStatus) -> bool:
        """Return whether another member, or an operation on the cluster, goes first."""
        voters = [member for member in client.members().members if not member.learner]
        position = next((n for n, m in enumerate(voters) if m.id == status.member_id), None)
        if position is None or not policy.may_start(position, len(voters), self._clock.time()):
            return True
        if self._clock.monotonic() - self._due_since > _MAX_WAIT:
            return False
        if self._read_hold() in _OPERATIONS or client.granted_ttl(lease_locks.DEFRAG.lease):
            return True
        return any(_is_busy(client, url) for member in voters for url in member.client_urls[:1])

    def _take(self, config: Config, client: Client, store: LocalStore, size: int) -> LocalSnapshot:
        create.remove_stale_directories(pathlib.Path(config.workdir))
        disk = shutil.disk_usage(config.data_root)
        hold = self._read_hold()
        needed, margin = policy.space_to_take(disk.total, size)
        if disk.free + store.make_room(needed - disk.free, keep=1) < needed:
            raise errors.TargetError(
                f"{config.data_root} needs {(needed >> 20) + 1} MiB free, which leaves room for a "
                "restore. Free some space"
            )

        def give_way() -> None:
            if (current := self._read_hold()) is not hold and current in _OPERATIONS:
                raise _CancelledError
            if files.missing_bytes(config.data_root, 0, margin):
                raise errors.TargetError(f"{config.data_root} is nearly full. Free some space")

        with self._etcd.stage_local_snapshot(config, client, size, give_way) as staged:
            return store.add(*staged, _read_schedule(config).shortest_gap)

    def _measure_database(self, config: Config) -> int:
        """Return the bytes of this member's database, or 0 if the member is not serving."""
        with contextlib.suppress(errors.EtcdError), self._etcd.connect_local(config) as client:
            status = client.status(config.local)
            return status.db_size if status.leader else 0
        return 0


def _read_schedule(config: Config) -> schedule.Schedule:
    return schedule.Schedule(config.local_snapshot_interval, config.local_snapshot_cron)


def _delete_superseded(store: LocalStore, now: float) -> None:
    for each in store.read():
        if now - each.manifest.taken_at > policy.MAX_AGE_WITH_REMOTE:
            log.info("Deleting the snapshot %s, because the remote has backups", each.id)
            each.delete()


def _is_busy(client: Client, url: str) -> bool:
    """Return whether a member is sending a snapshot or defragmenting. A dead member is not."""
    with contextlib.suppress(errors.EtcdError):
        page = client.metrics(url)
        return any(metrics.is_handling(page, method) for method in ("Snapshot", "Defragment"))
    return False
