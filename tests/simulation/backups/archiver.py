"""Runs the real archiver one segment at a time, on a simulated watch."""

from __future__ import annotations

from typing import TYPE_CHECKING

import errors
from backup import archiver_status
from backup.remote.error_map import RemoteError
from etcd.changelog.auth import AuthState
from etcd.changelog.events import KeyChange
from etcd.changelog.segment import Header, SegmentWriter
from etcd.client.responses import KeyValue
from keeper.archiver.process import Archiver
from keeper.backups import election
from simulation.backups import duties
from simulation.backups.world import CLOCK, HOUR, Changes, State, require
from support import watch_messages

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

    from backup.keeper_files import Config
    from keeper.archiver.start import Base
    from keeper.host import KeeperHost

KEY = b"k"
"""The key that every write changes."""


def key_of(state: State | None) -> KeyValue | None:
    return state and KeyValue(
        KEY, str(state.number).encode(), state.revision, state.revision, 1, 0
    )


class Process:
    """Stands in for `ArchiverProcess`. It archives only when the history calls `step`."""

    def __init__(self, config: Config, base: Base, status: pathlib.Path, host: KeeperHost) -> None:
        self._config, self._client = config, host.etcd.cluster(config.connection)
        publish = archiver_status.FILE.at(status).write
        self._archiver = Archiver(config, status.with_suffix(""), base, publish, host)
        self.has_exited = self.is_replaced = self._watched = False
        self._auth = AuthState(base.auth_revision, base.auth_enabled)  # the last that it saw
        self.reached, self.changed_at = 0, CLOCK.world.now  # by its own segments
        CLOCK.world.machine.archiver = self
        duties.check_archiver_start(CLOCK.world)

    def step(self) -> None:
        """Exit if another unit is elected. Otherwise write a segment, and upload the spool."""
        try:
            self.is_replaced = election.is_other_elected(
                self._client, self._config.identity, self._config.lineage
            )
        except errors.EtcdError:
            return
        if self.is_replaced:
            self.stop()
        else:
            self._archive()

    def stop(self) -> None:
        """Upload the last segment and exit."""
        if not self.has_exited:
            self.has_exited = True
            CLOCK.world.machine.archiver = None
            if self._watched:
                self._archiver._stopping.set()
                self._archive()

    def _archive(self) -> None:
        archiver, spool = self._archiver, self._archiver._spool
        self._watched = True
        try:
            archiver._poller.poll()
        except errors.EtcdError:
            return
        wanted = archiver.reporter.status.wanted
        archiver.follow("here")
        self._check_request(asked=archiver.reporter.status.wanted != wanted)
        try:
            spool.upload_waiting()
            spool.error = ""
        except RemoteError as error:
            spool.error = str(error)
        archiver._publish_status()

    def _check_request(self, *, asked: bool) -> None:
        """Check that the archiver asks for a backup exactly if the users have changed."""
        world, seen = CLOCK.world, self._auth
        self._auth = AuthState(*self._archiver._progress.auth)
        if world.is_calm and not self.has_exited and not self._archiver.reporter.error:
            now = world.machine.app.cluster.auth
            changed = now != seen if seen.revision else now.enabled != seen.enabled
            require(asked == changed, "the archiver misjudges the need for a backup", seen)


class Stream:
    """A watch that delivers the changes so far, and ends once their segment is due."""

    waited = 0.0

    def __init__(self, after: int) -> None:
        self._after = after

    def __iter__(self) -> Iterator[bytes]:
        world = CLOCK.world
        cluster = world.machine.app.cluster
        events = (
            watch_messages.put(each.revision, KEY, key_of(each).value)
            for each in cluster.head.since(self._after)
        )
        yield watch_messages.response(*events, cluster_id=cluster.id)
        stuck = world.buckets["primary"].down or world.buckets["primary"].read_only
        world.now += 60 if stuck or world.random.random() < 0.1 else 10
        yield watch_messages.response(cluster_id=cluster.id)

    def request_response_at(self, _: float) -> None:
        pass

    def close(self) -> None:
        pass


class Writer(SegmentWriter):
    """Writes a real segment, checks its timing, and records the truth in `World.files`."""

    def __init__(self, path: pathlib.Path, cluster_id: int, after: int) -> None:
        super().__init__(path, cluster_id, after)
        self._state: State | None = None
        self._opened_at, self._finished = CLOCK.world.now, False

    def add(self, at: int, message: bytes) -> list[KeyChange]:
        if changes := super().add(at, message):
            self._state = CLOCK.world.machine.app.cluster.head.at(self.last)
        return changes

    def finish(self, header: Header) -> tuple[Header, str]:
        world = CLOCK.world
        header, sha256 = super().finish(header)
        self._finished = True
        if process := world.machine.archiver:
            seconds = world.now - self._opened_at
            # A store that is behind gets fewer, larger segments.
            least = (
                process._config.backups.archive_interval if process._archiver._spool.idle else 60
            )
            require(seconds >= least, "a segment is finished early", seconds)
            duties.check_new_segment(world, header, process.reached, seconds)
            process.reached = self.last
            process.changed_at = world.now if self.size else process.changed_at
        else:
            require(world.now == self._opened_at, "a stopping archiver waits for more changes")
        deployment = world.machine.app.deployment
        world.files[self._path.read_bytes()] = Changes(header, self._state, deployment, world.now)
        return header, sha256

    def discard(self) -> None:
        """Check that the archive of a cluster that was active lately says that it is idle."""
        super().discard()
        world, process = CLOCK.world, CLOCK.world.machine.archiver
        if world.is_calm and process and world.now < process.changed_at + HOUR / 2:
            idle = world.now - self._opened_at
            require(self._finished or idle < 60, "an empty segment is overdue")
