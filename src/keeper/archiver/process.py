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
"""

from __future__ import annotations

import contextlib
import itertools
import json
import logging
import os
import pathlib
import shutil
import sys
import threading
from typing import TYPE_CHECKING

from msgspec import structs

import background
import errors
from backup import archiver_status, keeper_files, source
from backup.pitr import archive, journal
from backup.remote.error_map import RemoteError
from cluster.maintenance import blocking
from etcd.changelog import auth, last_write, leases, segment
from etcd.changelog.events import OversizedError
from etcd.changelog.segment import SegmentWriter
from keeper.archiver import backlog, hasher, poller, start
from keeper.archiver.lease_tracker import LeaseTracker, TTLFetcher
from keeper.archiver.poller import Poller
from keeper.archiver.recorder import RecordingUploader
from keeper.archiver.spool import Spool
from keeper.archiver.start import MAX_LAG_REVISIONS, ArchivePosition, Base
from keeper.host import REAL, Host
from machine import processes, untrusted
from machine.waiting import Backoff, wait_until

if TYPE_CHECKING:
    from collections.abc import Callable


log = logging.getLogger("etcd-archiver")

_QUEUED_REVISIONS = 128  # etcd queues this many for a slow watch, and must load the rest again
_BACKLOG_CHECK = 5.0  # seconds between two measurements of what a slow watch has missed
# The number of changes that makes a single revision huge. The time spent receiving a huge revision
# does not count as the watch falling behind.
_HUGE_REVISION = 10_000
_SEGMENT_SIZE = 16 << 20  # uncompressed bytes at which a segment is finished
# After this many seconds without changes, an empty segment is written to record that fact.
_IDLE_INTERVAL = 60.0
_BACKLOG_INTERVAL = 60.0  # seconds of changes in each segment while uploads are behind
_LEASE_DELAY = 20.0  # seconds that a segment stays open longer while many of its TTLs are unread
# If a read from the watch takes longer than this many seconds, it had to wait for new data.
_BLOCKED_READ = 0.001
_BATCH_DELAY = 0.1  # seconds to let changes accumulate, which saves the CPU cost of wake-ups
_DRAIN = 6.0  # seconds for the last segment to be written and uploaded before the process exits
_RETRY = (1.0, 30.0)  # seconds between attempts: initial and maximum backoff
_NO_SPACE = "this unit has no disk space for more archive segments"
_ERRORS = (errors.EtcdError, RemoteError, OSError)


class Archiver:
    """Archives the changes of one cluster."""

    def __init__(
        self,
        config: keeper_files.Config,
        folder: pathlib.Path,
        base: Base,
        publish: Callable[[archiver_status.ArchiverStatus], object],
        host: Host = REAL,
    ) -> None:
        """Connect to etcd and open the spool in `folder`.

        `publish` is called with the status about once a second.

        Raises:
            errors.EtcdError: this unit's member does not respond.
            RemoteError: the remote's settings cannot be read.
        """
        cluster = host.etcd.cluster(config)
        self._host = host
        self._config = config
        self._keys = config.signing_keys()
        self._remote = archive.Archive(host.store.primary(config), config.folder)
        uploader = RecordingUploader(
            host.store.uploader(self._remote.remote),
            journal.FILE.beside(folder).path,
            self._keys if config.export_fingerprint else None,
        )
        self._spool = Spool(folder, uploader)
        self._publish = publish
        self._client = cluster.client()
        self._poller = Poller(cluster.client())
        self._leases = LeaseTracker(TTLFetcher(cluster.client().transport).fetch)
        self._endpoints = cluster.endpoints
        self._here = self._client.status(config.local)
        self._hasher = hasher.Hasher(
            cluster,
            self._here.cluster_id,
            self._poller.add_hash,
            backup_due=not base.oldest_revision,
        )
        self._stamp = source.UNKNOWN
        self._base = base
        self._last: int = 0  # the last revision that is uploaded or in the spool
        self._until: float = 0.0  # the Unix time up to which changes are uploaded or in the spool
        self._previous = ""  # SHA-256 of the previous segment
        self._head = 0  # the cluster's revision when the watch started
        # Whether the watch was abandoned because it fell too far behind or a response was too
        # large. If so, the next watch starts at the newest revision.
        self._behind = False
        # The revision from which the watch is catching up, and the time of the first attempt to
        # catch up from it, in Unix nanoseconds.
        self._catch_up = (0, 0)
        # When the archiver last received a revision of `_HUGE_REVISION` size, in Unix nanoseconds.
        self._huge_at = 0
        # The monotonic times at which the open segment was started, and at which `_check_progress`
        # last ran.
        self._began = self._checked_at = 0.0
        self._measured_at = 0.0  # when `_check_progress` last measured the backlog
        # Maps the last revision of each segment that is not uploaded yet to the time at which its
        # first change arrived. Key 0 stands for the segment that is being written.
        self._arrivals: dict[int, float] = {}
        self._auth = auth.AuthState(base.auth_revision, base.auth_enabled)
        # Whether there is new data to record in a segment header. If so, the next segment is
        # written even if no keys have changed.
        self._header_due = False
        self._error = ""
        self._stopping = threading.Event()
        self._final = 0  # the cluster's revision when the archiver noticed the request to stop
        self._unwritten = False  # a segment is open, so changes may not be in the spool yet
        self.status = archiver_status.ArchiverStatus(
            cluster_id=self._here.cluster_id, interval=config.archive_interval
        )

    def run(self) -> None:
        """Archive until `drain` is called."""
        background.Task("archive-upload").start(self._spool.run, _exit_after_error)
        background.Task("archive-leases").start(self._leases.run, _exit_after_error)
        background.Task("archive-poller").start(self._poller.run, _exit_after_error)
        background.Task("archive-hash").repeat(self._hasher.step, 0.0, hasher.RETRY)
        backoff = Backoff(*_RETRY)
        for endpoint in itertools.cycle(self._endpoints):
            began = self._host.clock.monotonic()
            self.follow(endpoint)
            if self._host.clock.monotonic() - began > _IDLE_INTERVAL:
                backoff.reset()
            if self._stopping.wait(backoff.next_delay()):
                return

    def follow(self, endpoint: str) -> None:
        """Archive one member's changes until its stream ends. Report any error in the status."""
        try:
            self._watch(self._choose_start(), endpoint)
        except _ERRORS as error:
            log.warning("Archiving was interrupted, and will be retried: %s", error)
            self._behind = self._behind or isinstance(error, OversizedError)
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
            self._catch_up = (0, 0)
            self._report("" if self._spool.error else _NO_SPACE)
            self._host.clock.sleep(_RETRY[0])
        self._identify_cluster()
        end = ArchivePosition(self._last, self._until) if self._last else self._archive_end()
        self._head = self._client.revision()
        now = self._host.clock.time()
        chosen = start.choose_start(end, self._base, self._head, self._can_watch, now)
        self._last = chosen.last
        self._until = chosen.until
        self._behind = False
        if chosen.gap_end == chosen.last:  # The next segment is the first after a gap.
            self._previous = ""
            self._header_due = True
        if chosen.gap:
            log.warning("The change archive has a gap: %s", chosen.gap)
            gap_end = max(chosen.gap_end, self.status.gap_end)
            self.status = structs.replace(self.status, gap=chosen.gap, gap_at=now, gap_end=gap_end)
            self._publish_status()
        return self._last

    def _can_watch(self, after: int) -> bool:
        if self._behind or not self._client.has_revision(after):
            return False
        return not self._would_block(after)

    def _would_block(self, after: int) -> bool:
        """Return whether the changes after a revision are too large for a member to load."""
        if self._client.revision() <= after or blocking.is_allowed(self._client.status().db_size):
            return False
        return backlog.is_too_large(self._config.data_root, after)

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
            self._stamp = self._host.etcd.read_stamp(config, self._client, cluster_id)

    def _archive_end(self) -> ArchivePosition:
        """Return where the archive ends, including the spool.

        A unit that died during an upload may have left a truncated segment on a file-based remote.
        So the last segment is checked, and if it is damaged, it is deleted and archived again.
        Earlier segments are never deleted: if several segments looked damaged, a bad connection
        would be the likelier cause. A segment that is still in the spool is not checked, because
        its upload may be in progress.

        Segments that this application did not sign are ignored, because continuing after them
        could skip changes.
        """
        own = self._here.cluster_id
        folder = self._spool.folder / "last"
        shutil.rmtree(folder, ignore_errors=True)  # a killed archiver may have left a download
        waiting = [each for each in self._spool.waiting() if each.cluster_id == own]
        stored = sorted(
            self._remote.list_segments(own), key=lambda s: (s.last, s.ended), reverse=True
        )
        ours = (s for s in stored if not self._keys or s.is_authentic(self._keys))
        # Checking a signature takes time, so stop at the newest backup, but keep a spare segment.
        found: list[archive.Segment] = []
        for each in (s for s in ours if s not in waiting):
            found.append(each)
            if len(found) > 1 and each.last <= self._base.revision:
                break
        if found:
            folder.mkdir(mode=0o700, exist_ok=True)
            try:
                whole = self._remote.is_intact(found[0], folder / "segment")
                if whole:
                    self._track_unrecorded(folder / "segment")
            finally:
                shutil.rmtree(folder, ignore_errors=True)
            if not whole:
                log.warning(
                    "The archive's last segment, %s, is damaged. Deleting it, and archiving its "
                    "changes again",
                    found[0].name,
                )
                self._remote.delete([found.pop(0)])
        if not waiting and self._is_other_history(found, folder):
            log.warning("The archive ends with writes that the cluster lacks. Not continuing them")
            return ArchivePosition()
        for each in waiting[-1:]:
            self._track_unrecorded(self._spool.folder / each.name)
        return start.find_end([*found, *waiting], self._base)

    def _is_other_history(self, newest_first: list[archive.Segment], folder: pathlib.Path) -> bool:
        """Return whether the cluster has another write at the archive's last revision.

        A first segment records no predecessor, so a restore could not notice that joint.
        """
        last = next((each for each in newest_first if not each.is_empty), None)
        if last is None or last.last > self._client.revision():
            return False
        folder.mkdir(mode=0o700, exist_ok=True)
        try:
            intact = self._remote.download_intact([last], folder)
            write = last_write.read_segment(folder / last.file) if intact else None
        except errors.ArchiveError:  # No restore can replay such a segment either.
            return False
        finally:
            shutil.rmtree(folder, ignore_errors=True)
        return write is not None and last_write.is_contradicted(self._client, last.last, write)

    def _track_unrecorded(self, path: pathlib.Path) -> None:
        """Fetch the TTLs that the previous archiver could not read for its last segment."""
        # The file may have been uploaded meanwhile. Archiving continues without those TTLs.
        with contextlib.suppress(errors.ArchiveError, FileNotFoundError):
            self._leases.track(leases.find_unrecorded(path))

    def _watch(self, after: int, endpoint: str) -> None:
        """Archive one member's watch stream until the spool is full or `drain` is called.

        Raises:
            errors.EtcdError: the stream failed.
            OSError: a segment cannot be written.
        """
        if self._catch_up[0] != after:
            self._catch_up = (after, self._host.clock.time_ns())
        writer = self._open_segment(after)
        stream = self._host.etcd.watch(self._config, endpoint, after)
        whole = False
        self._unwritten = True
        try:
            for message in stream:
                if self._add_response(writer, message):
                    # Finish the segment on time even if nothing more arrives.
                    stream.request_response_at(self._began + self._config.archive_interval)
                if not whole and writer.last >= self._head:
                    self._check_not_compacted()
                    whole = True
                    self._catch_up = (0, 0)
                    self._report("")
                stream.catching_up = not whole
                self._check_progress(writer.last)
                if whole and self._drained(writer):
                    return
                if self._segment_due(writer) if whole else self._is_full_behind(writer):
                    self._finish_segment(writer)
                    if self._spool.is_full():
                        return
                    writer = self._open_segment(self._last)
                if stream.waited > _BLOCKED_READ and writer.last >= self._poller.head:
                    self._host.clock.sleep(_BATCH_DELAY)
        except errors.EtcdError:
            if whole and writer.last > self._last:
                self._finish_segment(writer)  # the changes received so far are valid
            raise
        finally:
            stream.close()
            writer.discard()
            self._unwritten = False

    def _drained(self, writer: SegmentWriter) -> bool:
        """Return whether the archiver may stop: `drain` was called and every change is written.

        If the open segment holds every change made before the request to stop, this method also
        finishes that segment.
        """
        if not self._stopping.is_set():
            return False
        self._final = self._final or self._client.revision()
        if writer.last < self._final:
            return False
        if writer.last > self._last:
            self._finish_segment(writer)
        return True

    def _is_full(self, writer: SegmentWriter) -> bool:
        return writer.size >= _SEGMENT_SIZE or (writer.size > 0 and self._leases.is_full)

    def _is_full_behind(self, writer: SegmentWriter) -> bool:
        """Return whether a segment has reached its size limit while the watch is catching up.

        The caller must then finish the segment without waiting for the watch to catch up.
        """
        if not self._is_full(writer):
            return False
        self._check_not_compacted()
        # The watch has made progress, so restart the time limit for catching up.
        self._catch_up = (writer.last, self._host.clock.time_ns())
        return True

    def _check_not_compacted(self) -> None:
        """Raise `errors.GapError` if etcd compacted revisions while the watch was catching up.

        If etcd compacts a revision during that time, it may omit that revision's deletions from
        the watch, so the received changes cannot be trusted.
        """
        if not self._client.has_revision(self._last):
            raise errors.GapError(
                f"etcd compacted revision {self._last + 1} before it could be archived"
            )

    def _open_segment(self, after: int) -> SegmentWriter:
        self._began = self._host.clock.monotonic()
        self._arrivals.pop(0, None)
        # The previous segment's end time may come from a clock that was ahead, so cap it at now.
        self._until = min(self._until, self._host.clock.time())
        return self._host.etcd.open_segment(
            self._spool.folder / "next", self._here.cluster_id, after
        )

    def _add_response(self, writer: SegmentWriter, message: bytes) -> bool:
        """Add a watch response to the segment, and return whether it contains changes."""
        found = writer.add(self._host.clock.time_ns(), message)
        if found:
            self._arrivals.setdefault(0, self._host.clock.time())
        if len(found) >= _HUGE_REVISION and found[-_HUGE_REVISION].revision == writer.last:
            self._huge_at = self._host.clock.time_ns()
        self._leases.track(change.lease for change in found)
        return bool(found)

    def _segment_due(self, writer: SegmentWriter) -> bool:
        """Return whether to finish the segment. A slow remote gets fewer, larger segments."""
        age = self._host.clock.monotonic() - self._began
        interval = self._config.archive_interval
        if self._is_full(writer):
            return True
        if writer.last == self._last and not self._header_due:
            return age >= max(_IDLE_INTERVAL, interval)
        if self._leases.is_behind:
            interval += _LEASE_DELAY
        return age >= (interval if self._spool.idle else max(_BACKLOG_INTERVAL, interval))

    def _finish_segment(self, writer: SegmentWriter) -> None:
        """Write the segment's header, sign its name, and add it to the spool."""
        with contextlib.suppress(errors.EtcdError):
            # Read the auth state now. Otherwise a restore could bring back these writes without
            # the authentication that protected them.
            self._poller.read_auth(self._client, writer.last)
        self._check_auth()
        self._header_due = False
        header = segment.Header(
            cluster_id=self._here.cluster_id,
            member_id=self._here.member_id,
            etcd_version=self._here.version,
            generation=self._stamp.generation,
            token=self._stamp.token,
            previous=self._previous,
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
        header, sha256 = writer.finish(header)
        seen = header.ended / 1e9 - _BATCH_DELAY  # later changes may still be unread
        if header.revision_readings:
            seen = max(seen, header.revision_readings[-1].began / 1e9)
        until = max(seen, self._until)
        name = archive.Segment(
            header.cluster_id, header.first, header.last, self._until, until, sha256[:32]
        ).signed(self._keys, self._host.clock.time())
        if 0 in self._arrivals:
            self._arrivals[header.last] = self._arrivals.pop(0)
        self._spool.add(name, self._spool.folder / "next")
        self._last = header.last
        self._until = until
        self._previous = sha256

    def _check_progress(self, received: int) -> None:
        """Check the watch's lag and the auth state, and publish the status, once a second.

        Raises:
            errors.GapError: the watch is so far behind that a snapshot costs etcd less.
        """
        if self._host.clock.monotonic() - self._checked_at < poller.POLL_INTERVAL:
            return
        self._checked_at = self._host.clock.monotonic()
        behind = self._poller.head - received
        since = max(self._catch_up[1], self._huge_at)
        lagging = behind > MAX_LAG_REVISIONS or self._poller.is_lagging(received, since)
        if behind > _QUEUED_REVISIONS and self._checked_at - self._measured_at > _BACKLOG_CHECK:
            self._measured_at = self._checked_at
            lagging = lagging or self._would_block(received + _QUEUED_REVISIONS)
        if lagging:
            self._behind = True
            raise errors.GapError(f"the archiver has fallen {behind} revisions behind the cluster")
        self._check_auth()
        self.status = structs.replace(self.status, received=received)
        self._publish_status()

    def _check_auth(self) -> None:
        """Ask for a backup if the auth state changed: only a backup holds users and roles."""
        before = self._auth
        self._auth = self._poller.auth or self._auth
        users_changed = before.revision not in (0, self._auth.revision) and self._auth.revision
        if users_changed or before.enabled != self._auth.enabled:
            self._header_due = True
            self.status = structs.replace(self.status, wanted=self._host.clock.time())
            self._publish_status()

    def _report(self, error: str) -> None:
        """Publish the status with the reason why archiving is stuck, or with "" if it is not."""
        self._error = error
        self._publish_status()

    def _publish_status(self) -> None:
        waiting = self._spool.waiting()
        stored = (self._spool.uploaded_revision or self.status.stored) if waiting else self._last
        self._arrivals = {
            last: at for last, at in self._arrivals.items() if not 0 < last <= stored
        }
        now = self._host.clock.time()
        self.status = structs.replace(
            self.status,
            at=now,
            # `wanted` is the time at which the archiver asked for a backup. Only a backup taken
            # after that time satisfies the request, so do not let the time lie in the future.
            wanted=min(self.status.wanted, now),
            head=max(self._poller.head, self._head),
            stored=stored,
            waiting_since=min(self._arrivals.values(), default=0.0),
            pending=len(waiting),
            error=self._error or self._spool.error,
        )
        self._publish(self.status)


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
