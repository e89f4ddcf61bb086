"""A stand-in for the archiver's process. `keeper.archiver.start` makes its decisions."""

from __future__ import annotations

import contextlib
import io
import json
import time
from typing import TYPE_CHECKING

from backup import archiver_status, keeper_files
from backup.pitr import journal
from backup.pitr.archive import Archive, Segment
from backup.remote.error_map import RemoteError
from keeper.archiver import start
from support.any_record import replace

if TYPE_CHECKING:
    from simulation.backups.world import Machine, World

SPOOL, OUTBOX = "spool", "outbox"  # the keys on a machine's disk of two tuples of segments


class Archiver:
    """The process. It archives only when the history calls `run`."""

    def __init__(self, world: World, machine: Machine) -> None:
        self._world, self._machine = world, machine
        self._cluster_id = world.app.cluster.id
        self._config = machine.disk["config"]
        self._position: start.ArchivePosition | None = None
        self._status = archiver_status.ArchiverStatus(cluster_id=self._cluster_id, interval=10.0)
        self.stdin = io.BytesIO()
        machine.archiver = self

    def poll(self) -> None:
        """Report that the process is still running."""

    def stop(self) -> None:
        """Upload the last segment and exit."""
        if self._position:
            self.run()
        self._machine.archiver = None

    def run(self) -> None:
        """Spool the changes since the last call, upload the spool, and publish the status."""
        disk, error = self._machine.disk, ""
        try:
            if self._world.app.cluster.id == self._cluster_id:
                self._spool_changes()
            upload(self._config, disk, SPOOL)
        except RemoteError as failure:
            error = str(failure)
        waiting, last = disk.get(SPOOL, ()), self._position.last if self._position else 0
        self._status = replace(
            self._status,
            at=time.time(),
            head=self._world.app.cluster.head.revision,
            stored=waiting[0].first - 1 if waiting else last,
            pending=len(waiting),
            error=error,
        )
        disk[archiver_status.FILE.path.name] = self._status

    def _spool_changes(self) -> None:
        world, now, keys = self._world, time.time(), self._config.signing_keys()
        cluster, disk = world.app.cluster, self._machine.disk
        base = start.Base(*json.loads(self.stdin.getvalue())["base"])
        end = self._position
        if end is None:
            stored = Archive(self._config.root(), self._config.folder).list_segments(cluster.id)
            waiting = [each for each in disk.get(SPOOL, ()) if each.cluster_id == cluster.id]
            end = start.find_end([*(s for s in stored if s.is_authentic(keys)), *waiting], base)
        head = cluster.head
        chosen = start.choose_start(
            end, base, head.revision, lambda r: r >= cluster.compacted, now
        )
        if chosen.gap:
            world.log(f"gap: {chosen.gap}")
            gap_end = max(chosen.gap_end, self._status.gap_end)
            self._status = replace(self._status, gap=chosen.gap, gap_end=gap_end)
        self._position = start.ArchivePosition(chosen.last, chosen.until)
        if head.revision > chosen.last or chosen.gap or world.random.random() < 0.1:
            began, digest = min(chosen.until, now), f"{world.next_number():012x}".ljust(32, "0")
            segment = Segment(cluster.id, chosen.last + 1, head.revision, began, now, digest)
            segment = segment.signed(keys, now)
            world.segments[segment.file] = head
            disk[SPOOL] = (*disk.get(SPOOL, ()), segment)
            self._position = start.ArchivePosition(head.revision, now)


def upload(config: keeper_files.Config, disk: dict, queue: str) -> None:
    """Upload the segments in the spool or in the outbox, in order."""
    remote = Archive(config.root(), config.folder).remote
    while waiting := disk.get(queue):
        remote.put_bytes(waiting[0].name, b"changes")
        if queue == SPOOL:
            name = journal.FILE.path.name
            disk[name] = f"{disk.get(name, '')}{waiting[0].name} 7\n"
        disk[queue] = waiting[1:]


def upload_outbox(config: keeper_files.Config, disk: dict) -> None:
    with contextlib.suppress(RemoteError):
        upload(config, disk, OUTBOX)
