"""The archiver: every change of the cluster, on the remote within seconds.

A process of its own, which the keeper that takes the backups runs (`keeper.archiving`): gRPC's
memory is spent on one unit, and a change does not wait for the end of a backup. It watches all
keys from the last archived revision on and writes segments (`etcd.segment`) to the local disk,
from where they go to the remote. Whoever takes over goes on where the remote ends.

What it cannot have it does not wait for. Where etcd compacted the next revision, or where the
stream is far behind, which costs etcd more than a snapshot does, it begins anew at the newest
revision, and asks for a backup: that one's history closes the gap, unless it was compacted.
"""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import json
import logging
import os
import pathlib
import shutil
import sys
import threading
import time
from typing import TYPE_CHECKING, Any

import errors
from backup import archiver_status, keeper_files, worker
from backup.pitr import archive
from backup.remote.daemon import Uploader
from backup.remote.error_map import RemoteError
from etcd.changelog import auth, segment, watch_stream
from etcd.changelog.events import OversizedError
from etcd.changelog.segment import Writer
from keeper.archiver import poller
from keeper.archiver.poller import Lookout
from keeper.archiver.spool import Spool
from machine import processes, untrusted

if TYPE_CHECKING:
    from collections.abc import Callable


log = logging.getLogger("etcd-archiver")

FAR = 20_000  # revisions behind, above which a watch costs etcd more than a snapshot
_LARGEST = 16 << 20  # bytes of a segment, unpacked
_IDLE = 60.0  # seconds until a segment says that nothing happened
_HELD = 60.0  # seconds until a segment ends though others wait for the remote
_AWAITED = 0.001  # seconds that nobody waits for a change that is there already
_GATHER = 0.1  # seconds for more to come: to wake up for each costs more than the change does
_DRAIN = 6.0  # seconds for the last segment to be written and uploaded before the process exits
_RETRY = (1.0, 30.0)  # seconds until the next try, at first and at most
_ERRORS = (errors.EtcdError, RemoteError, OSError)


class Archiver:
    """Archives one cluster."""

    def __init__(
        self,
        config: keeper_files.Config,
        folder: pathlib.Path,
        base: tuple[int, float, int, int, bool],
        tell: Callable[[archiver_status.Status], object],
    ) -> None:
        """Prepare.

        Args:
            config: what the charm told the keeper.
            folder: where segments wait for the remote.
            base: the newest backup: its revision, when it was taken (seconds since the epoch),
                its auth revision (0 if unknown), its oldest revision, and whether it has
                authentication enabled.
            tell: takes the status, about once a second.

        Raises:
            errors.EtcdError: this unit's member does not answer.
            rclone_errors.RemoteError: the remote's settings cannot be read.
        """
        cluster = worker.reach(config)
        self._config = config
        self._keys = config.seals()
        self._remote = archive.Archive(config.root(), config.folder)
        uploader = Uploader(self._remote.remote)
        self._spool = Spool(folder, uploader)
        self._tell = tell
        self._client = cluster.client()
        self._lookout = Lookout(cluster.client())
        self._endpoints = cluster.endpoints
        self._here = self._client.status(config.local)
        self._base, self._whole = base[:2], base[3]
        self._last = 0  # the newest revision that is archived, or waits for the remote
        self._until = 0.0  # what came before this is archived, or waits; seconds since the epoch
        self._previous = ""  # sha256 of the segment before
        self._head = 0  # the newest revision when the stream began
        self._behind = False  # the stream was given up
        self._tried = (0, 0)  # behind which revision one began, and when the first one did
        self._began = self._minded = 0.0  # of the segment, of the last word; monotonic
        self._came: dict[int, float] = {}  # a segment's last revision to its first change's time
        self._auth = auth.AuthState(base[2], base[4])
        self._auth_changed = False  # since the last segment
        self._error = ""
        self._stopping = threading.Event()
        self._final = 0  # the cluster's revision when the stop was noticed
        self._unwritten = False  # a segment is open, so changes may not be in the spool yet
        self.status = archiver_status.Status(
            cluster_id=self._here.cluster_id, interval=config.archive_interval
        )

    def run(self) -> None:
        """Archive until `drain` is called."""
        for work in (self._spool.run, self._lookout.run):
            threading.Thread(target=work, daemon=True).start()
        wait = _RETRY[0]
        for endpoint in itertools.cycle(self._endpoints):
            began = time.monotonic()
            try:
                self._follow(self._start(), endpoint)
            except _ERRORS as error:
                log.warning("%s", error)
                self._behind = self._behind or isinstance(error, OversizedError)
                self._say(error=str(error))
            wait = _RETRY[0] if time.monotonic() - began > _IDLE else min(2 * wait, _RETRY[1])
            if self._stopping.wait(wait):
                return

    def drain(self, seconds: float = _DRAIN) -> None:
        """Stop archiving, and wait until all changes up to now are on the remote.

        Call this from another thread than `run`. Segments that are not uploaded in time stay in
        the spool, from where the keeper uploads them.
        """
        self._stopping.set()
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            if not self._unwritten and (self._spool.idle or self._spool.error):
                return
            time.sleep(_GATHER / 2)

    def _start(self) -> int:
        """The revision behind which to go on: the last archived one, or the newest of all.

        Raises:
            errors.EtcdError: etcd does not answer.
            rclone_errors.RemoteError: what is archived cannot be seen.
        """
        while self._spool.full():
            self._tried = (0, 0)
            self._say(error="" if self._spool.error else "the disk has no room for more changes")
            time.sleep(_RETRY[0])
        known = (self._last, self._until) if self._last else self._archived()
        self._head = self._client.revision()
        for last, until in (known, self._base):
            near = 0 <= self._head - last <= FAR and not self._behind
            if last and near and self._client.holds(last):
                self._last, self._until = last, until
                if last != known[0] and 0 < known[0] < self._whole - 1:
                    gap = f"revisions {known[0] + 1} to {self._whole - 1} were not archived"
                    self._say(gap=gap, gap_at=time.time())
                return last
        now = time.time()
        gap = f"revisions {max(known[0], self._base[0]) + 1} to {self._head} were not archived"
        log.warning("%s", gap)
        self._last, self._until, self._previous, self._behind = self._head, now, "", False
        self._say(gap=gap, gap_at=now, wanted=now)
        return self._last

    def _archived(self) -> tuple[int, float]:
        """The archive's last revision, what waits here included, and until when it tells.

        A unit that died while it stored the last segment may have left a part of it, under its
        name where the remote has files: that is removed, and archived again. No more than that
        one: where all look damaged, the way here is. What waits here is on its way there
        meanwhile, and is let be. Others' segments do not count: their changes would be left out.
        """
        own, folder = self._here.cluster_id, self._spool.folder / "last"
        shutil.rmtree(folder, ignore_errors=True)  # a part of another one, where it was killed
        waiting = self._spool.waiting()
        stored = sorted(self._remote.read(own), key=lambda s: (s.last, s.ended), reverse=True)
        ours = (s for s in stored if not self._keys or s.authentic(self._keys))
        found = list(itertools.islice((s for s in ours if s not in waiting), 2))
        if found:
            folder.mkdir(mode=0o700, exist_ok=True)
            try:
                whole = self._remote.is_whole(found[0], folder / "segment")
            finally:
                shutil.rmtree(folder, ignore_errors=True)
            if not whole:
                log.warning("the archive's last segment, %s, is damaged", found[0].name)
                self._remote.delete([found.pop(0)])
        found = [*found[:1], *waiting]
        return max(((s.last, s.ended) for s in found if s.cluster_id == own), default=(0, 0.0))

    def _follow(self, after: int, endpoint: str) -> None:
        """Archive what one member streams, until the spool is full or `drain` is called.

        Raises:
            errors.EtcdError: the stream ended, and why.
            OSError: the disk does not take it.
        """
        if self._tried[0] != after:
            self._tried = (after, time.time_ns())
        writer = self._begin(after)
        stream = watch_stream.Stream(endpoint, self._config.tls, after + 1)
        whole, self._unwritten = False, True
        try:
            for message in stream:
                if self._take(writer, message):  # no other change may come for long
                    stream.answer_by(self._began + self._config.archive_interval)
                if not whole and writer.last >= self._head:
                    self._check_not_compacted()
                    whole, self._tried = True, (0, 0)
                    self._say(error="")
                self._mind(writer.last)
                if whole and self._drained(writer):
                    return
                if self._due(writer) if whole else self._is_full_behind(writer):
                    self._finish(writer)
                    if self._spool.full():
                        return
                    writer = self._begin(self._last)
                if stream.waited > _AWAITED and writer.last >= self._lookout.head:
                    time.sleep(_GATHER)
        except errors.EtcdError:
            if whole and writer.last > self._last:
                self._finish(writer)  # what came is good
            raise
        finally:
            stream.close()
            writer.drop()
            self._unwritten = False

    def _drained(self, writer: Writer) -> bool:
        """After `drain`, finish the segment once it has every change; return whether it has."""
        if not self._stopping.is_set():
            return False
        self._final = self._final or self._client.revision()
        if writer.last < self._final:
            return False
        if writer.last > self._last:
            self._finish(writer)
        return True

    def _is_full_behind(self, writer: Writer) -> bool:
        """Return whether a segment must be finished although the watch is still catching up."""
        if writer.size < _LARGEST:
            return False
        self._check_not_compacted()
        self._tried = (
            writer.last,
            time.time_ns(),
        )  # progress: restart the timeout of the catch-up
        return True

    def _check_not_compacted(self) -> None:
        """Raise `errors.GapError` if etcd compacted revisions while the watch was catching up.

        etcd may leave out the deletions of a revision that it compacts during that time.
        """
        if not self._client.holds(self._last):
            raise errors.GapError(f"revision {self._last + 1} was compacted meanwhile")

    def _begin(self, after: int) -> Writer:
        self._began = time.monotonic()
        self._came.pop(0, None)
        self._until = min(self._until, time.time())  # by a clock that was ahead
        return Writer(self._spool.folder / "next", self._here.cluster_id, after)

    def _take(self, writer: Writer, message: bytes) -> bool:
        """Add a response to the segment; whether it tells of changes."""
        found = writer.add(time.time_ns(), message)
        if found:
            self._came.setdefault(0, time.time())
        for change in found:
            self._lookout.ask(change.lease)
        return bool(found)

    def _due(self, writer: Writer) -> bool:
        """Whether a segment ends here: where the remote is slow, they become larger, not more."""
        age, interval = time.monotonic() - self._began, self._config.archive_interval
        if writer.size >= _LARGEST:
            return True
        if writer.last == self._last and not self._auth_changed:
            return age >= max(_IDLE, interval)
        return age >= (interval if self._spool.idle else max(_HELD, interval))

    def _finish(self, writer: Writer) -> None:
        """End a segment, and send it on its way."""
        with contextlib.suppress(errors.EtcdError):  # a key's lease is told with the key
            self._lookout.find_leases(self._client)
            # A write must not reach the remote without the auth state that protected it.
            self._lookout.read_auth(self._client, writer.last)
        self._check_auth()
        self._auth_changed = False
        told = self._lookout.told(writer.last)
        header, sha256 = writer.finish(
            segment.Header(
                cluster_id=self._here.cluster_id,
                member_id=self._here.member_id,
                etcd_version=self._here.version,
                generation=self._config.generation,
                token=self._config.token,
                previous=self._previous,
                leases=told.leases,
                moments=told.moments,
                hashes=told.hashes,
                auth_revision=self._lookout.auth.revision if self._lookout.auth else 0,
                auth=self._lookout.take_auth(writer.last),
            )
        )
        seen = header.ended / 1e9 - _GATHER  # later ones may have come, and be read next
        if told.moments:
            seen = max(seen, told.moments[-1].asked / 1e9)
        until = max(seen, self._until)
        name = archive.Segment(
            header.cluster_id, header.first, header.last, self._until, until, sha256[:32]
        ).sealed(self._keys, time.time())
        if 0 in self._came:
            self._came[header.last] = self._came.pop(0)
        self._spool.add(name, self._spool.folder / "next")
        self._last, self._until, self._previous = header.last, until, sha256

    def _mind(self, received: int) -> None:
        """Look about once a second whether all is well, and tell.

        Raises:
            errors.GapError: the stream is so far behind that a snapshot costs etcd less.
        """
        if time.monotonic() - self._minded < poller.LOOK:
            return
        self._minded = time.monotonic()
        behind = self._lookout.head - received
        if behind > FAR or self._lookout.late(received, self._tried[1]):
            self._behind = True
            raise errors.GapError(f"the stream of changes is {behind} revisions behind")
        self._check_auth()
        self._say(received=received)

    def _check_auth(self) -> None:
        """Ask for a backup if the auth state changed: only a backup holds users and roles."""
        before, self._auth = self._auth, self._lookout.auth or self._auth
        users_changed = before.revision not in (0, self._auth.revision) and self._auth.revision
        if users_changed or before.enabled != self._auth.enabled:
            self._auth_changed = True
            self._say(wanted=time.time())

    def _say(self, **fields: Any) -> None:
        """Publish the status, with these fields replaced."""
        waiting = self._spool.waiting()
        stored = (self._spool.stored or self.status.stored) if waiting else self._last
        self._came = {last: at for last, at in self._came.items() if not 0 < last <= stored}
        now = time.time()
        told = dataclasses.replace(
            self.status,
            at=now,
            wanted=min(self.status.wanted, now),  # no backup is newer than a time to come
            head=max(self._lookout.head, self._head),
            stored=stored,
            waiting_since=min(self._came.values(), default=0.0),
            pending=len(waiting),
        )
        self._error = fields.pop("error", self._error)
        error = self._error or self._spool.error
        self.status = dataclasses.replace(told, error=error, **fields)
        self._tell(self.status)


def main() -> int:
    """Archive as standard input says, until that is closed."""
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s", stream=sys.stderr)
    untrusted.guard_logs()
    processes.give_way()  # to etcd, as all of the keeper's service does
    with contextlib.suppress(PermissionError):  # in a container
        os.setpriority(os.PRIO_PROCESS, 0, 0)  # a change waits for no backup beside it
    threading.excepthook = _end_with_thread
    processes.PATH = os.environ["PATH"]  # the keeper's, which started this
    given = json.loads(sys.stdin.readline())
    started: list[Archiver] = []
    closed = threading.Thread(target=_end_with_keeper, args=(started,), daemon=True)
    closed.start()
    status = pathlib.Path(given["status"])

    def tell(told: archiver_status.Status) -> None:
        keeper_files.write(status, told.to_json())

    config = keeper_files.Config.from_json(given["config"])
    try:
        started.append(Archiver(config, pathlib.Path(given["spool"]), tuple(given["base"]), tell))
        started[0].run()
    except _ERRORS as error:
        log.warning("%s", error)
        return 1
    closed.join()  # it exits the process when the spool is drained
    return 0


def _end_with_thread(thrown: threading.ExceptHookArgs) -> None:
    """None of the threads can be missed: the keeper starts all of them anew."""
    log.error("the archiver ends", exc_info=thrown.exc_value)
    os._exit(1)


def _end_with_keeper(started: list[Archiver]) -> None:
    """Drain and exit when the keeper closes this process's standard input, or dies."""
    sys.stdin.read()
    for archiver in started:
        archiver.drain()
    os._exit(0)
