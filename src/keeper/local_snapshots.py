"""Takes this unit's local snapshots, and deletes them when they expire or the disk fills.

Each poll frees space first, and then takes a snapshot if one is due. `backup.local.policy` has the
rules. A failure shows in `health`. If it lasts, the unit's status gets a note. It never blocks the
unit, because the operator did not ask for these snapshots.
"""

from __future__ import annotations

import contextlib
import logging
import math
import pathlib
import shutil
from collections.abc import Callable, Collection

from msgspec import structs

import errors
from backup import create, keeper_files, keeper_status, schedule
from backup.catalog.manifest import Manifest
from backup.keeper_files import Config, MemberConnection, SnapshotOptions, Workspace
from backup.keeper_status import LocalStatus
from backup.local import policy
from backup.local.store import LocalSnapshot, LocalStore
from backup.remote.error_map import RemoteError
from cluster.maintenance.model import Hold
from cluster.model.view import Member
from etcd.admin import lease_locks
from etcd.client import metrics
from etcd.client.api import Client
from keeper.backups import changes
from keeper.host import REAL, KeeperHost
from machine import files

log = logging.getLogger("etcd-keeper")

INTERVAL = 3.0  # seconds between polls; shorter than the time in which a member may start
_STATUS_INTERVAL = 60.0  # seconds between requests to etcd while no snapshot is due
_CHECK_INTERVAL = 3600.0  # the least seconds between two readings of the newest snapshot
_LASTING = 4  # consecutive failures that a restart of etcd does not explain


class _CancelledError(Exception):
    """A snapshot in progress gives way to a restore, a restart or an upgrade."""


class LocalSnapshots:
    """The keeper's task for local snapshots.

    Attributes:
        status: its part of the keeper's status, which the backup scheduler writes. It is
            None until there is a result, so that a restart of the keeper clears no error.
    """

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        config: pathlib.Path = keeper_files.INPUTS.path,
        status: pathlib.Path = keeper_status.FILE.path,
        host: KeeperHost = REAL,
    ) -> None:
        self._trigger_hook = trigger_hook
        self._inputs = keeper_files.INPUTS.at(config)
        self._status_file = keeper_status.FILE.at(status)
        self._etcd = host.etcd
        self._clock = host.clock
        self._progress = schedule.ScheduleProgress()
        self._first_data = changes.FirstData()
        self._database_size = 0  # in bytes, or 0 if this unit's member was not serving
        self._announced: set[str] = set()
        self.status: LocalStatus | None = None
        # Monotonic times.
        self._measured_at = self._sampled_at = self._checked_at = -math.inf
        self._due_since = math.inf  # since when a snapshot has been waiting
        self._short_since = math.inf  # since when the disk has lacked its reserve

    def poll(self, inputs: keeper_files.Inputs) -> None:
        """Free space if necessary, take a snapshot if one is due, and announce any change."""
        config = inputs.config
        store = LocalStore(config.workspace.data_root)
        status = self._status_file.read()
        try:
            self._free_space(config.connection, config.workspace, store, inputs.hold)
            if config.takes_local_snapshots(status.folder):
                self._keep_current(config, store, inputs.hold)
            else:
                is_saved = config.storage.remote and status.verification.verified_id
                if is_saved and self._may_prune(config.snapshots):
                    old = policy.select_superseded(_read_manifests(store), self._clock.time())
                    _delete(store, old, "the remote has backups")
                self._succeed()
        except _CancelledError:
            log.info("Cancelled a local snapshot, because an operation on the cluster has begun")
        except (errors.EtcdError, RemoteError, OSError) as error:
            self._fail(error, status.snapshots)
        self._announce(store)

    def _free_space(
        self, connection: MemberConnection, workspace: Workspace, store: LocalStore, hold: Hold
    ) -> None:
        """Delete the oldest snapshots if the disk is short of space, and that helps."""
        snapshots = _read_manifests(store)
        if not snapshots or hold is Hold.RESTORE:  # A restore may need any snapshot.
            self._short_since = math.inf
            return
        now = self._clock.monotonic()
        size, _, free = shutil.disk_usage(workspace.data_root)

        def select() -> list[Manifest]:
            short = policy.is_short(size, free, self._database_size, hold)
            self._short_since = min(self._short_since, now) if short else math.inf
            short_for = now - self._short_since
            return policy.select_for_space(snapshots, size, free, self._database_size, short_for)

        # Before the last snapshot goes, make sure that the member is still serving.
        if now - self._measured_at >= _STATUS_INTERVAL or len(select()) == len(snapshots):
            self._measured_at = now
            self._database_size = 0
            with (
                contextlib.suppress(errors.EtcdError),
                self._etcd.connect_local(connection) as client,
            ):
                here = client.status(connection.local)
                self._database_size = here.db_size if here.leader else 0
        _delete(store, select(), "the data disk is filling up")

    def _keep_current(self, config: Config, store: LocalStore, hold: Hold) -> None:
        """Take a snapshot if one is due, and it would add anything to the last."""
        token = self._etcd.served_token(config.workspace)
        if token is None or hold is Hold.RESTORE:
            return
        self._check_files(config.snapshots, store)
        last = policy.find_last(_read_manifests(store), token)
        if not self._is_due(config.connection, config.snapshots, last, token):
            if not self._progress.failures:
                self._succeed(self._progress.unchanged_at)
            return
        with self._etcd.connect_local(config.connection) as client:
            if not self._has_turn(config.connection, client, hold):
                return
            now = self._clock.time()
            if last and changes.is_up_to_date(client, config.connection.local, last, now):
                self._succeed(unchanged_at=now)
                return
            log.info("Took the snapshot %s", self._take(config, client, store, hold).id)
        # The first snapshot after a restore replaces none, because the operator may be trying one
        # snapshot after another.
        if last and self._may_prune(config.snapshots):
            store.delete_expired(self._clock.time())
        self._succeed()

    def _is_due(
        self,
        connection: MemberConnection,
        options: SnapshotOptions,
        last: Manifest | None,
        token: str,
    ) -> bool:
        now = self._clock.time()
        progress = self._progress
        if last:
            stale = self._clock.monotonic() - self._sampled_at >= _STATUS_INTERVAL
            if stale and self._first_data.is_awaited(last):
                self._sampled_at = self._clock.monotonic()
                with (
                    contextlib.suppress(errors.EtcdError),
                    self._etcd.connect_local(connection) as own,
                ):
                    self._first_data.poll(own, last, now)
            first_data_at = self._first_data.unsaved_since(last)
            progress = structs.replace(
                progress, taken_at=last.taken_at, first_data_at=first_data_at
            )
        return now >= _read_schedule(options).due_at(progress, token, now)

    def _has_turn(self, connection: MemberConnection, client: Client, hold: Hold) -> bool:
        """Return whether neither another member nor an operation on the cluster goes first."""
        self._due_since = min(self._due_since, self._clock.monotonic())
        overdue = self._clock.monotonic() - self._due_since > policy.MAX_WAIT
        try:
            own = client.status(connection.local).member_id
            voters = [each for each in client.members().members if not each.learner]
        except errors.EtcdError as error:
            # The unit's status reports a member that is not serving. But it may be only the keeper
            # that cannot connect.
            if overdue and not (isinstance(error, errors.NoQuorumError) or self._etcd.is_down()):
                raise
            return False
        ids = [each.id for each in voters]
        if own not in ids or not policy.may_start(ids.index(own), len(ids), self._clock.time()):
            return False
        return overdue or not (hold in policy.OPERATIONS or _is_any_busy(client, voters))

    def _may_prune(self, options: SnapshotOptions) -> bool:
        return not options.keeps_local_snapshots and self._inputs.read().hold is not Hold.RESTORE

    def _succeed(self, unchanged_at: float = 0.0) -> None:
        """Record that no snapshot is missing, so any earlier failure is over."""
        self._progress = schedule.ScheduleProgress(unchanged_at=unchanged_at)
        self._due_since = math.inf
        self.status = LocalStatus()

    def _fail(self, error: Exception, before: LocalStatus) -> None:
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
            self._trigger_hook()
        self._announced = found

    def _check_files(self, options: SnapshotOptions, store: LocalStore) -> None:
        """Read the newest snapshots until one is intact, and mark the others as damaged.

        An idle cluster keeps its newest snapshot for ever, so this is done once in each interval.
        """
        interval = max(options.local_snapshot_interval, _CHECK_INTERVAL)
        if self._clock.monotonic() - self._checked_at < interval:
            return
        for each in store.read_sound():
            if each.is_intact():
                break
            log.warning("The snapshot %s is damaged. Check this unit's disk", each.id)
            error = errors.BadHashError("its file has changed since it was stored")
            each.update_manifest(each.manifest.with_damage(error))
            self._progress = schedule.ScheduleProgress()
        self._checked_at = self._clock.monotonic()

    def _take(
        self, config: Config, client: Client, store: LocalStore, hold: Hold
    ) -> LocalSnapshot:
        create.remove_stale_directories(pathlib.Path(config.workspace.workdir))
        root = config.workspace.data_root
        disk = shutil.disk_usage(root)
        size = client.status(config.connection.local).db_size
        needed, margin = policy.space_to_take(disk.total, size)
        if disk.free + store.make_room(needed - disk.free, keep=1) < needed:
            raise errors.TargetError(
                f"{root} needs {(needed >> 20) + 1} MiB free, which leaves room for a "
                "restore. Free some space"
            )

        def give_way() -> None:
            if (current := self._inputs.read().hold) is not hold and current in policy.OPERATIONS:
                raise _CancelledError
            if files.missing_bytes(root, 0, margin):
                raise errors.TargetError(f"{root} is nearly full. Free some space")

        with self._etcd.stage_local_snapshot(config, client, size, give_way) as staged:
            return store.add(*staged, _read_schedule(config.snapshots).shortest_gap)


def _read_schedule(options: SnapshotOptions) -> schedule.Schedule:
    return schedule.Schedule(options.local_snapshot_interval, options.local_snapshot_cron)


def _read_manifests(store: LocalStore) -> list[Manifest]:
    return [each.manifest for each in store.read()]


def _delete(store: LocalStore, doomed: Collection[Manifest], reason: str) -> None:
    for each in reversed(store.read() if doomed else []):
        if each.manifest in doomed:
            log.warning("Deleting the snapshot %s, because %s", each.id, reason)
            each.delete()


def _is_any_busy(client: Client, voters: Collection[Member]) -> bool:
    """Return whether a voter is busy or a defragmentation is under way, or that is unknown."""
    with contextlib.suppress(errors.EtcdError):
        if not client.granted_ttl(lease_locks.DEFRAG.lease):
            return any(_is_busy(client, url) for each in voters for url in each.client_urls[:1])
    return True


def _is_busy(client: Client, url: str) -> bool:
    """Return whether a member is sending a snapshot or defragmenting. A dead member is not."""
    with contextlib.suppress(errors.EtcdError):
        page = client.metrics(url)
        return any(metrics.is_handling(page, method) for method in ("Snapshot", "Defragment"))
    return False
