"""The archiver: uploads every change to the cluster's keys within seconds.

It watches all keys from the last archived revision and writes the events to segment files
(`etcd.changelog.segment`) in a local spool, from which they are uploaded. When another unit takes
over, its archiver continues from the last segment on the remote.

The archiver runs on the unit that is elected to take backups. It is a separate child process of
the keeper, so that changes never wait for a backup to finish.

The archiver skips to the newest revision in two cases: if etcd has compacted the next revision, or
if the watch is so far behind that catching up would stall the clients of a member. It then asks
for a backup, whose history fills the gap unless it was compacted. So does a successor that finds
such a gap in the stored segments (`start`). The segment after a gap holds the revisions that were
polled during the gap. With these, `undelete` can convert a time in the gap to a revision, and read
that revision from the cluster.

`policy` decides each step of a watch, and this module only observes and performs them.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import logging
import os
import pathlib
import sys
import threading
from collections.abc import Callable
from typing import NoReturn

from msgspec import structs

import background
import errors
from backup import archiver_status, keeper_files, source
from backup.archiver_status import ArchiverStatus
from backup.pitr import archive, journal
from backup.remote.error_map import RemoteError
from cluster.maintenance import blocking
from etcd.changelog import auth, segment
from etcd.changelog.events import OversizedError
from etcd.changelog.segment import SegmentWriter
from etcd.datadir.root import DataRoot
from etcd.storage import bbolt_live
from keeper.archiver import hasher, policy, start
from keeper.archiver.lease_tracker import LeaseTracker, TTLFetcher
from keeper.archiver.policy import Progress, WatchView
from keeper.archiver.poller import Poller
from keeper.archiver.recorder import RecordingUploader
from keeper.archiver.resume import Predecessor
from keeper.archiver.spool import Spool
from keeper.archiver.start import ArchivePosition, Base
from keeper.host import REAL, KeeperHost
from machine import processes, untrusted, users
from machine.waiting import Backoff, wait_until

log = logging.getLogger("etcd-archiver")

# The number of changes that makes a single revision huge. The time spent receiving a huge revision
# does not count as the watch falling behind.
_HUGE_REVISION = 10_000
# If a read from the watch takes longer than this many seconds, it had to wait for new data.
_BLOCKED_READ = 0.001
_BATCH_DELAY = 0.1  # seconds to let changes accumulate, which saves the CPU cost of wake-ups
_DRAIN = 6.0  # seconds for the last segment to be written and uploaded before the process exits
_RETRY = (1.0, 30.0)  # seconds between attempts: initial and maximum backoff
_ERRORS = (errors.EtcdError, RemoteError, OSError)


class Archiver:
    """Archives the changes of one cluster.

    All that changes is in `_progress` and in `reporter`, apart from `_stamp` and `_unwritten`.
    """

    def __init__(
        self,
        config: keeper_files.Config,
        folder: pathlib.Path,
        base: Base,
        publish: Callable[[archiver_status.ArchiverStatus], object],
        host: KeeperHost = REAL,
    ) -> None:
        """Connect to etcd and open the spool in `folder`.

        `publish` is called with the status about once a second.

        Raises:
            errors.EtcdError: this unit's member does not respond.
            RemoteError: the remote's settings cannot be read.
        """
        self._host = host
        self._config = config
        self._base = base
        self._keys = config.storage.signing_keys()
        self._cluster = host.etcd.cluster(config.connection)
        self._client = self._cluster.client()
        self._here = self._client.status(config.connection.local)
        stored = archive.Archive(host.store.primary(config.storage), config.storage.folder)
        uploader = RecordingUploader(
            host.store.uploader(stored.remote),
            journal.FILE.beside(folder).path,
            self._keys if config.standby.export_fingerprint else None,
        )
        self._spool = Spool(folder, uploader)
        self._poller = Poller(self._cluster.client())
        self._leases = LeaseTracker(TTLFetcher(self._cluster.client().transport).fetch)
        self._predecessor = Predecessor(
            stored, self._keys, self._spool, self._client, self._leases
        )
        status = archiver_status.ArchiverStatus(
            cluster_id=self._here.cluster_id, interval=config.backups.archive_interval
        )
        self.reporter = Reporter(status, self._spool, publish)
        self._stopping = threading.Event()
        known = auth.AuthState(base.auth_revision, base.auth_enabled)
        self._progress = Progress(known, changed_at=host.clock.monotonic())
        self._stamp = source.UNKNOWN
        self._unwritten = False  # a segment is open, so changes may not be in the spool yet

    def run(self) -> None:
        """Archive until `drain` is called."""
        background.Task("archive-upload").start(self._spool.run, _exit_after_error)
        background.Task("archive-leases").start(self._leases.run, _exit_after_error)
        background.Task("archive-poller").start(self._poller.run, _exit_after_error)
        first = not self._base.oldest_revision
        hashes = hasher.Hasher(
            self._cluster, self._here.cluster_id, self._poller.add_hash, backup_due=first
        )
        background.Task("archive-hash").repeat(hashes.step, 0.0, hasher.RETRY)
        backoff = Backoff(*_RETRY)
        for endpoint in itertools.cycle(self._cluster.endpoints):
            began = self._host.clock.monotonic()
            self.follow(endpoint)
            if self._host.clock.monotonic() - began > policy.IDLE_INTERVAL:
                backoff.reset()
            if self._stopping.wait(backoff.next_delay()):
                return

    def follow(self, endpoint: str) -> None:
        """Archive one member's changes until its stream ends. Report any error in the status."""
        try:
            self._watch(self._choose_start(), endpoint)
        except _ERRORS as error:
            log.warning("Archiving was interrupted, and will be retried: %s", error)
            if isinstance(error, OversizedError):
                self._advance(abandoned=True)
            self._report(str(error))

    def drain(self) -> None:
        """Stop archiving, and wait until all changes up to now are on the remote.

        Call this from another thread than `run`. Segments that are not uploaded in time stay in
        the spool, from where the keeper uploads them.
        """

        def is_drained() -> bool:
            return not self._unwritten and bool(self._spool.idle or self._spool.error)

        self._stopping.set()
        wait_until(is_drained, _DRAIN, _BATCH_DELAY / 2)

    def _choose_start(self) -> int:
        """Wait until the spool has room, and return the revision after which to watch.

        Raises:
            errors.EtcdError: etcd does not respond.
            RemoteError: the archive cannot be listed.
        """
        while self._spool.is_full():
            self._advance(catching_up_from=0)
            self._report("" if self._spool.error else self._spool.describe_full())
            self._host.clock.sleep(_RETRY[0])
        self._identify_cluster()
        end = ArchivePosition(self._progress.last, self._progress.until)
        if not end.last:
            end = self._predecessor.find_end(self._here.cluster_id, self._base)
        head = self._client.revision()
        now = self._host.clock.time()
        chosen = start.choose_start(end, self._base, head, self._can_watch, now)
        self._advance(last=chosen.last, until=chosen.until, head=head, abandoned=False)
        if chosen.gap_end == chosen.last:  # The next segment is the first after a gap.
            self._advance(previous="", header_due=True)
        if chosen.gap:
            log.warning("The change archive has a gap: %s", chosen.gap)
            gap_end = max(chosen.gap_end, self.reporter.status.gap_end)
            self._publish_status(gap=chosen.gap, gap_at=now, gap_end=gap_end)
        return chosen.last

    def _can_watch(self, after: int) -> bool:
        if self._progress.abandoned or not self._client.has_revision(after):
            return False
        return not self._would_block(after)

    def _would_block(self, after: int) -> bool:
        """Return whether the changes after a revision are too large for a member to load."""
        if self._client.revision() <= after or blocking.is_allowed(self._client.status().db_size):
            return False
        return _is_backlog_too_large(self._config.workspace.data_root, after)

    def _identify_cluster(self) -> None:
        """Read the generation of the data that the next watch is going to follow.

        Raises:
            errors.UnreachableError: a restore or a recovery has replaced the cluster. The keeper
                starts another archiver for the new cluster.
        """
        config = self._config
        cluster_id = self._here.cluster_id
        if self._client.status().cluster_id != cluster_id:
            raise errors.UnreachableError("a restore or a recovery has replaced the cluster")
        if self._stamp is source.UNKNOWN:
            self._stamp = self._host.etcd.read_stamp(
                config.connection, config.workspace, self._client, cluster_id
            )

    def _watch(self, after: int, endpoint: str) -> None:
        """Archive one member's watch stream until the spool is full or `drain` is called.

        Raises:
            errors.EtcdError: the stream failed.
            OSError: a segment cannot be written.
        """
        self._advance(caught_up=False)
        if self._progress.catching_up_from != after:
            self._advance(catching_up_from=after, excused_until=self._host.clock.time_ns())
        writer = self._open_segment()
        stream = self._host.etcd.watch(self._config.connection, endpoint, after)
        self._unwritten = True
        try:
            for message in stream:
                if self._add_response(writer, message):
                    # Finish the segment on time even if nothing more arrives.
                    due = self._progress.opened_at + self._config.backups.archive_interval
                    stream.request_response_at(due)
                while not isinstance(step := policy.next_step(self._observe(writer)), policy.Read):
                    if isinstance(step, policy.EndWatch):
                        return
                    self._perform(step, writer)
                    if isinstance(step, policy.FinishSegment):
                        if self._spool.is_full():
                            return
                        writer = self._open_segment()
                stream.catching_up = not self._progress.caught_up
                if stream.waited > _BLOCKED_READ and writer.last >= self._poller.head:
                    self._host.clock.sleep(_BATCH_DELAY)
        except errors.EtcdError:
            if self._progress.caught_up and writer.last > self._progress.last:
                self._finish_segment(writer)  # the changes received so far are valid
            raise
        finally:
            stream.close()
            writer.discard()
            self._unwritten = False

    def _observe(self, writer: SegmentWriter) -> WatchView:
        return WatchView(
            uptime=self._host.clock.monotonic(),
            interval=self._config.backups.archive_interval,
            has_standby=bool(self._config.standby.export_fingerprint),
            progress=self._progress,
            received=writer.last,
            size=writer.size,
            polled=self._poller.head,
            uploading=not self._spool.idle,
            leases_behind=self._leases.is_behind,
            leases_full=self._leases.is_full,
            stopping=self._stopping.is_set(),
            requested=self._poller.requested,
        )

    def _perform(self, step: policy.Step, writer: SegmentWriter) -> None:
        match step:
            case policy.ConfirmCaughtUp():
                self._check_not_compacted()
                self._advance(caught_up=True, catching_up_from=0)
                self._report("")
            case policy.CheckLag():
                self._check_lag(writer.last, measure=step.measure)
            case policy.Abandon():
                self._abandon(writer.last)
            case policy.ReadFinal():
                self._advance(final=self._client.revision())
            case policy.FinishSegment():
                if not self._progress.caught_up:
                    self._check_not_compacted()
                    # The watch has made progress, so restart the time limit for catching up.
                    now = self._host.clock.time_ns()
                    self._advance(catching_up_from=writer.last, excused_until=now)
                self._finish_segment(writer)
            case _:
                raise AssertionError(step)

    def _check_not_compacted(self) -> None:
        """Raise `errors.GapError` if etcd compacted revisions while the watch was catching up.

        If etcd compacts a revision during that time, it may omit that revision's deletions from
        the watch, so the received changes cannot be trusted.
        """
        if not self._client.has_revision(last := self._progress.last):
            raise errors.GapError(
                f"etcd compacted revision {last + 1} before it could be archived"
            )

    def _open_segment(self) -> SegmentWriter:
        clock = self._host.clock
        # The previous segment's end time may come from a clock that was ahead, so cap it at now.
        self._advance(opened_at=clock.monotonic(), until=min(self._progress.until, clock.time()))
        self.reporter.open_since = 0.0
        path = self._spool.folder / "next"
        return self._host.etcd.open_segment(path, self._here.cluster_id, self._progress.last)

    def _add_response(self, writer: SegmentWriter, message: bytes) -> bool:
        """Add a watch response to the segment, and return whether it contains changes."""
        found = writer.add(self._host.clock.time_ns(), message)
        if found and not self.reporter.open_since:
            self.reporter.open_since = self._host.clock.time()
        if len(found) >= _HUGE_REVISION and found[-_HUGE_REVISION].revision == writer.last:
            self._advance(excused_until=self._host.clock.time_ns())
        self._leases.track(change.lease for change in found)
        return bool(found)

    def _finish_segment(self, writer: SegmentWriter) -> None:
        """Write the segment's header, sign its name, and add it to the spool."""
        with contextlib.suppress(errors.EtcdError):
            # Read the auth state now. Otherwise a restore could bring back these writes without
            # the authentication that protected them.
            self._poller.read_auth(self._client, writer.last)
        self._check_auth()
        progress = self._progress
        complete_until, written_by = self._poller.find_bounds(writer.last)
        header = segment.Header(
            cluster_id=self._here.cluster_id,
            member_id=self._here.member_id,
            etcd_version=self._here.version,
            generation=self._stamp.generation,
            token=self._stamp.token,
            previous=progress.previous,
            revision_readings=self._poller.take_revisions(writer.last),
            auth_revision=self._poller.auth.revision if self._poller.auth else 0,
            auth=self._poller.take_auth(writer.last),
        )
        # A replay skips empty segments, so it would not find hashes or TTLs there.
        if writer.size:
            header = structs.replace(header, hashes=self._poller.take_hashes(writer.last))
            if self._stopping.is_set() or not self._leases.is_behind:
                self._leases.wait()
            header = self._leases.move_to(header)
            self._advance(changed_at=self._host.clock.monotonic())
        header, sha256 = writer.finish(header)
        seen = header.ended / 1e9 - _BATCH_DELAY  # later changes may still be unread
        if header.revision_readings:
            seen = max(seen, header.revision_readings[-1].began / 1e9)
        # If the watch lags, its changes arrive long after they were written.
        until = max(min(seen, written_by), progress.until)
        name = archive.Segment(
            header.cluster_id, header.first, header.last, progress.until, until, sha256[:32]
        ).signed(self._keys, self._host.clock.time())
        self.reporter.record_segment(header.last, complete_until)
        self._spool.add(name, self._spool.folder / "next")
        self._advance(last=header.last, until=until, previous=sha256, header_due=False)

    def _check_lag(self, received: int, *, measure: bool) -> None:
        """Check the watch's lag and the auth state, and publish the status."""
        stuck = self._poller.is_lagging(received, self._progress.excused_until)
        if stuck or (measure and self._would_block(received + policy.QUEUED_REVISIONS)):
            self._abandon(received)
        self._check_auth()
        self._publish_status(received=received)
        now = self._host.clock.monotonic()
        self._advance(checked_at=now, measured_at=now if measure else self._progress.measured_at)

    def _abandon(self, received: int) -> NoReturn:
        self._advance(abandoned=True)
        behind = self._poller.head - received
        raise errors.GapError(f"the archiver has fallen {behind} revisions behind the cluster")

    def _check_auth(self) -> None:
        """Ask for a backup if the auth state changed: only a backup holds users and roles."""
        before = self._progress.auth
        self._advance(auth=self._poller.auth or before)
        if policy.needs_backup(before, self._progress.auth):
            self._advance(header_due=True)
            self._publish_status(wanted=self._host.clock.time())

    def _advance(self, **changes: object) -> None:
        self._progress = structs.replace(self._progress, **changes)

    def _report(self, error: str) -> None:
        """Publish the status with the reason why archiving is stuck, or with "" if it is not."""
        self.reporter.error = error
        self._publish_status()

    def _publish_status(self, **changes: object) -> None:
        head = max(self._poller.head, self._progress.head)
        last = self._progress.last
        self.reporter.record_reading(last, self._poller.find_bounds(last)[0])
        self.reporter.publish(self._host.clock.time(), last, head, **changes)


def main() -> int:
    """Read the settings as a line of JSON from standard input, and archive until it is closed."""
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s", stream=sys.stderr)
    untrusted.sanitize_logs()
    processes.lower_priority()  # etcd has priority over all of the keeper's processes
    with contextlib.suppress(PermissionError):  # not permitted in a container
        os.setpriority(os.PRIO_PROCESS, 0, 0)  # get the CPU before a concurrent backup does
    processes.PATH = os.environ["PATH"]  # inherited from the keeper
    settings = json.loads(sys.stdin.readline())
    started: list[Archiver] = []
    closed = background.Task("archive-drain")
    closed.start(lambda: _exit_with_keeper(started), _exit_after_error)
    status = archiver_status.FILE.at(pathlib.Path(settings["status"]))

    def publish(current: archiver_status.ArchiverStatus) -> None:
        status.write(current)

    config = keeper_files.Config.from_json(settings["config"])
    try:
        started.append(
            Archiver(config, pathlib.Path(settings["spool"]), Base(*settings["base"]), publish)
        )
        started[0].run()
    except _ERRORS as error:
        log.warning("The archiver is exiting after an error: %s", error)
        return 1
    # The `closed` task exits the process once the remaining segments are uploaded.
    closed.wait()
    return 0


def _exit_after_error(_: str) -> None:
    """End the process, as every task is essential. The keeper reports the exit and restarts it."""
    os._exit(1)


def _exit_with_keeper(started: list[Archiver]) -> None:
    """Drain and exit when the keeper closes this process's standard input, or dies."""
    sys.stdin.read()
    for archiver in started:
        archiver.drain()
    os._exit(0)


def _is_backlog_too_large(data_root: pathlib.Path, after: int) -> bool:
    """Return whether watching the revisions after `after` would block a member for too long.

    etcd loads all of them at once, and applies no writes meanwhile. Its API does not report their
    size, so they are measured in the database file of this unit's member. That also brings them
    into the page cache.

    Return False if they cannot be measured, so that the archive has no needless gap.
    """
    data_dir = DataRoot(data_root).etcd_dir
    try:
        with users.reading_as_owner(data_dir):
            return not blocking.is_allowed(
                _measure_backlog(data_dir / "member" / "snap" / "db", after)
            )
    except (OSError, ValueError) as error:
        log.info("Cannot measure the changes after revision %d: %s", after, error)
        return False


def _measure_backlog(database: pathlib.Path, after: int) -> int:
    """Return the bytes of the changes after a revision. Stop counting once they are too many."""
    size = 0
    for row in bbolt_live.iter_rows(database, after + 1, sys.maxsize):
        size += len(row.value)
        if not blocking.is_allowed(size):
            break
    return size


class Reporter:
    """Works out how far the remote is behind the watch.

    Attributes:
        status: the last status.
        error: why archiving is stuck, or "".
        open_since: the Unix time at which the open segment's first change arrived, or 0.
    """

    def __init__(
        self, status: ArchiverStatus, spool: Spool, publish: Callable[[ArchiverStatus], object]
    ) -> None:
        self.status = status
        self.error = ""
        self.open_since = 0.0
        self._spool = spool
        self._publish = publish
        self._arrivals: dict[int, float] = {}  # `open_since` of each spooled segment, by its end
        self._readings: dict[int, float] = {}  # see `record_reading`

    def record_reading(self, revision: int, at: float) -> None:
        """Record that a revision has every write acknowledged before a Unix time, unless 0."""
        if at:
            self._readings[revision] = at

    def record_segment(self, last: int, complete_until: float) -> None:
        """Record that the open segment, which ends at the revision `last`, is in the spool."""
        self.record_reading(last, complete_until)
        if self.open_since:
            self._arrivals[last] = self.open_since
        self.open_since = 0.0

    def publish(self, now: float, last: int, head: int, **changes: object) -> None:
        """Publish the status. `last` is the last spooled revision, and `head` the cluster's."""
        spool = self._spool
        status = structs.replace(self.status, **changes)
        waiting = spool.waiting()
        stored = (spool.uploaded_revision or status.stored) if waiting else last
        self._arrivals = {end: at for end, at in self._arrivals.items() if end > stored}
        covered = [at for end, at in self._readings.items() if end <= stored]
        self._readings = {end: at for end, at in self._readings.items() if end > stored}
        self.status = structs.replace(
            status,
            at=now,
            # `wanted` is the time at which the archiver asked for a backup. Only a backup taken
            # after that time satisfies the request, so do not let the time lie in the future.
            wanted=min(status.wanted, now),
            head=head,
            stored=stored,
            stored_until=min(max(covered, default=status.stored_until), now),
            waiting_since=min(self._arrivals.values(), default=self.open_since),
            pending=len(waiting),
            error=self.error or spool.error,
        )
        self._publish(self.status)
