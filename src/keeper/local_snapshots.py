"""Takes this unit's local snapshots, and deletes them when they expire or the disk fills.

`keeper.backups.local_policy` decides each step, and this module only observes and performs them.
A failure shows in `health`. If it lasts, the unit's status gets a note. It never blocks the unit,
because the operator did not ask for these snapshots.
"""

from __future__ import annotations

import contextlib
import functools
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
from cluster.maintenance.model import Hold
from etcd.admin import lease_locks
from etcd.client import metrics
from etcd.client.api import Client
from keeper.backups import changes, local_policy
from keeper.backups.local_policy import EndPoll, LocalView, MemberReply, Polls, Step
from keeper.host import REAL, KeeperHost
from machine import files

if TYPE_CHECKING:
    from collections.abc import Callable

    from backup.keeper_files import Config, Status

log = logging.getLogger("etcd-keeper")

INTERVAL = 3.0  # seconds between polls; shorter than the time in which a member may start
_LASTING = 4  # consecutive failures that a restart of etcd does not explain


class _CancelledError(Exception):
    """A snapshot in progress gives way to a restore, a restart or an upgrade."""


class SnapshotPaths(msgspec.Struct, frozen=True):
    """The files that the task shares with the charm and the other tasks."""

    config: pathlib.Path = keeper_files.INPUTS.path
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
        host: KeeperHost = REAL,
    ) -> None:
        self._etcd = host.etcd
        self._clock = host.clock
        self._paths = paths
        self._trigger_hook = trigger_hook
        self._memory = Polls()
        self._first_data = changes.FirstData()
        self._announced: set[str] = set()
        self.status: LocalStatus | None = None

    def poll(self, inputs: keeper_files.Inputs) -> None:
        """Free space if necessary, take a snapshot if one is due, and announce any change."""
        config = inputs.config
        store = LocalStore(config.data_root)
        status = keeper_status.FILE.at(self._paths.status).read()
        try:
            with contextlib.ExitStack() as stack:
                connect = functools.cache(
                    lambda: stack.enter_context(self._etcd.connect_local(config))
                )
                view = self._observe(config, status, MemberReply(), ())
                while not isinstance(step := local_policy.next_step(view), EndPoll):
                    member = self._perform(step, view, connect)
                    view = self._observe(config, status, member, (*view.done, type(step)))
            if step.error:
                self._fail(step.error, status)
            elif step.sound:
                progress = schedule.ScheduleProgress(unchanged_at=step.unchanged_at)
                self._remember(progress=progress, due_since=math.inf)
                self.status = LocalStatus()
        except _CancelledError:
            log.info("Cancelled a local snapshot, because an operation on the cluster has begun")
        except (errors.EtcdError, RemoteError, OSError) as error:
            self._fail(error, status)
        self._announce(store)

    def _observe(
        self, config: Config, status: Status, member: MemberReply, done: tuple[type[Step], ...]
    ) -> LocalView:
        snapshots = tuple(LocalStore(config.data_root).read())
        last = next((each.manifest for each in snapshots if not each.manifest.damage), None)
        size, _, free = shutil.disk_usage(config.data_root) if snapshots else (0, 0, 0)
        takes = config.takes_local_snapshots(status)
        view = LocalView(
            now=self._clock.time(),
            uptime=self._clock.monotonic(),
            config=config,
            status=status,
            hold=self._read_hold(),
            token=self._etcd.served_token(config) if takes else None,
            snapshots=snapshots,
            disk_size=size,
            disk_free=free,
            memory=self._memory,
            member=member,
            awaits_keys=last is not None and self._first_data.is_awaited(last),
            first_data_at=self._first_data.unsaved_since(last) if last else 0.0,
            done=done,
        )
        since = min(self._memory.short_since, view.uptime)
        self._remember(short_since=since if view.is_short else math.inf)
        return structs.replace(view, memory=self._memory)

    def _perform(self, step: Step, view: LocalView, connect: Callable[[], Client]) -> MemberReply:
        """Perform a step, and return what is known of the member afterwards."""
        config = view.config
        store = LocalStore(config.data_root)
        match step:
            case local_policy.Measure():
                self._remember(database_size=0, measured_at=view.uptime)
                with contextlib.suppress(errors.EtcdError):
                    here = connect().status(config.local)
                    self._remember(database_size=here.db_size if here.leader else 0)
            case local_policy.Delete():
                for each in step.snapshots:
                    log.warning("Deleting the snapshot %s, because %s", each.id, step.reason)
                    each.delete()
            case local_policy.CheckFiles():
                self._mark_damaged(store)
                self._remember(checked_at=self._clock.monotonic())
            case local_policy.FindKeys():
                self._remember(sampled_at=view.uptime)
                with contextlib.suppress(errors.EtcdError):
                    self._first_data.poll(connect(), step.last, view.now)
            case local_policy.AskMember():
                self._remember(due_since=min(self._memory.due_since, view.uptime))
                return self._ask_member(config, connect())
            case local_policy.AskOthers():
                return structs.replace(view.member, others_busy=_is_any_busy(connect()))
            case local_policy.CheckChanged():
                last = step.last
                same = changes.is_up_to_date(
                    connect(), config.local, last, last.taken_at, view.now
                )
                return structs.replace(view.member, unchanged=same)
            case local_policy.Take():
                taken = self._take(config, connect(), store, view.member.size)
                log.info("Took the snapshot %s", taken.id)
            case local_policy.PruneSnapshots():
                store.delete_expired(view.now)
            case EndPoll():
                raise AssertionError(step)
        return view.member

    def _remember(self, **changes: object) -> None:
        self._memory = structs.replace(self._memory, **changes)

    def _fail(self, error: Exception, before: Status) -> None:
        if str(error) != before.local_error:
            log.warning("Local snapshots are failing: %s", error)
        failures = self._memory.progress.failures + 1
        progress = schedule.ScheduleProgress(failed_at=self._clock.time(), failures=failures)
        self._remember(progress=progress)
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
        return keeper_files.INPUTS.at(self._paths.config).read().hold

    def _mark_damaged(self, store: LocalStore) -> None:
        for each in store.read_sound():
            if each.is_intact():
                return
            log.warning("The snapshot %s is damaged. Check this unit's disk", each.id)
            error = errors.BadHashError("its file has changed since it was stored")
            each.update_manifest(each.manifest.with_damage(error))
            self._remember(progress=schedule.ScheduleProgress())

    def _ask_member(self, config: Config, client: Client) -> MemberReply:
        try:
            here = client.status(config.local)
            voters = [each.id for each in client.members().members if not each.learner]
        except errors.EtcdError as error:
            outage = isinstance(error, errors.NoQuorumError) or self._etcd.is_down()
            return MemberReply(error=None if outage else error)
        position = voters.index(here.member_id) if here.member_id in voters else None
        return MemberReply(position, len(voters), here.db_size)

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
            if (current := self._read_hold()) is not hold and current in local_policy.OPERATIONS:
                raise _CancelledError
            if files.missing_bytes(config.data_root, 0, margin):
                raise errors.TargetError(f"{config.data_root} is nearly full. Free some space")

        with self._etcd.stage_local_snapshot(config, client, size, give_way) as staged:
            return store.add(*staged, local_policy.read_schedule(config).shortest_gap)


def _is_any_busy(client: Client) -> bool:
    """Return whether a voter is busy or a defragmentation is under way, or that is unknown."""
    with contextlib.suppress(errors.EtcdError):
        if not client.granted_ttl(lease_locks.DEFRAG.lease):
            voters = (each for each in client.members().members if not each.learner)
            return any(_is_busy(client, url) for each in voters for url in each.client_urls[:1])
    return True


def _is_busy(client: Client, url: str) -> bool:
    """Return whether a member is sending a snapshot or defragmenting. A dead member is not."""
    with contextlib.suppress(errors.EtcdError):
        page = client.metrics(url)
        return any(metrics.is_handling(page, method) for method in ("Snapshot", "Defragment"))
    return False
