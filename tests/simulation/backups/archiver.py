"""Runs the real archiver one segment at a time, on a simulated watch and segment format."""

from __future__ import annotations

import functools
import hashlib
import types
from typing import TYPE_CHECKING, Any

from msgspec import structs

import errors
from backup import archiver_status
from backup.remote.error_map import RemoteError
from etcd import proto
from etcd.changelog.auth import AuthState
from etcd.changelog.events import KeyChange
from etcd.changelog.segment import Header, SegmentRecord
from etcd.client.responses import KeyValue
from keeper.archiver.process import Archiver
from keeper.backups import election
from simulation.backups import duties
from simulation.backups.world import CLOCK, HOUR, Changes, State, require

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator
    from typing import BinaryIO

    from backup.keeper_files import Config
    from keeper.archiver.start import Base
    from keeper.host import KeeperHost

KEY = b"k"
"""The key that every write changes."""


def key_of(state: State | None) -> KeyValue | None:
    return state and KeyValue(KEY, str(state.number).encode(), 1, state.revision, 1, 0)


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

    def __iter__(self) -> Iterator[list[State]]:
        world = CLOCK.world
        yield world.machine.app.cluster.head.since(self._after)
        stuck = world.buckets["primary"].down or world.buckets["primary"].read_only
        world.now += 60 if stuck or world.random.random() < 0.1 else 10
        yield []

    def request_response_at(self, _: float) -> None:
        pass

    def close(self) -> None:
        pass


class Writer:
    """Stands in for `SegmentWriter`. The file only refers to the truth in `World.files`."""

    def __init__(self, path: pathlib.Path, after: int) -> None:
        self._path, self._first = path, after + 1
        self._state: State | None = None
        self.last, self.size, self._at = after, 0, 0
        self._opened_at, self._finished = CLOCK.world.now, False

    def add(self, at: int, states: list[State]) -> list[Any]:
        if states:
            self._state, self._at = states[-1], at
            self.last, self.size = states[-1].revision, self.size + len(states)
        return [types.SimpleNamespace(revision=each.revision, lease=0) for each in states]

    def finish(self, header: Header) -> tuple[Header, str]:
        world, at = CLOCK.world, self._at
        facts = {"first": self._first, "last": self.last, "size": self.size}
        header = structs.replace(header, began=at, ended=at, **facts)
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
        content = world.add_file(Changes(header, self._state, deployment, world.now))
        self._path.write_bytes(content)
        return header, hashlib.sha256(content).hexdigest()

    def discard(self) -> None:
        """Check that the archive of a cluster that was active lately says that it is idle."""
        world, process = CLOCK.world, CLOCK.world.machine.archiver
        if world.is_calm and process and world.now < process.changed_at + HOUR / 2:
            idle = world.now - self._opened_at
            require(self._finished or idle < 60, "an empty segment is overdue")


def _find(content: bytes) -> Changes:
    if content not in CLOCK.world.files:
        raise errors.ArchiveError("an archive segment is damaged or truncated")
    return CLOCK.world.files[content]


def read_header(file: BinaryIO) -> Header:
    return _find(file.read()).header


def read(path: pathlib.Path) -> Iterator[SegmentRecord]:
    found = _find(path.read_bytes())
    for each in found.state.since(found.header.first - 1) if found.state else ():
        change = KeyChange(each.revision, False, KEY, _row(each.number, each.revision))
        yield SegmentRecord(found.header.ended, [change])


@functools.lru_cache(4096)
def _row(number: int, revision: int) -> bytes:
    facts = {"create_revision": 1, "mod_revision": revision, "version": 1}
    return proto.KeyValue(key=KEY, value=str(number).encode(), **facts).SerializeToString()
