"""Compare a backup with a majority of the members while it is taken.

The other members begin their copies just after the backup's member. They therefore hold the
backup's revision, whatever is compacted during the upload. The result goes into the manifest,
where it serves the verification, the keepers of those members and the archiver.

An operator need not wait for this if the keeper verifies backups. The comparison then starts only
after a delay. A backup that is stored sooner is compared by its verification instead.
"""

from __future__ import annotations

import contextlib
import pathlib
import threading
import time
from collections.abc import Callable

from msgspec import structs

import background
from backup import worker
from backup.catalog.manifest import Manifest
from cluster.model.unit_record import Fault
from etcd.faults.consistency import MemberVerdict

_FILE = "compared.db"
_TIMEOUT = 7200.0  # seconds, including the snapshot. Each member's copy also has a timeout.
_STOP_TIMEOUT = 5.0  # seconds
_LATE = MemberVerdict(problem="the comparison did not finish in time")


class BackupComparison:
    """The comparison of one backup, in a child process. Its failure never fails the backup."""

    def __init__(
        self, pace: float, wait: float, say: Callable[[str], None], delay: float = 0.0
    ) -> None:
        """Create the comparison. For the arguments, see `create.create_backup`."""
        self._pace = pace
        self._wait = wait
        self._delay = delay
        self._source = 0
        self._say = say
        self._task = background.Task("backup-comparison")
        self._cancelled = threading.Event()
        self._starts_at: float | None = None  # a monotonic time; None if nothing is compared
        self._verdict = _LATE

    def start(self, cluster: worker.Cluster, folder: pathlib.Path, member_id: int) -> None:
        """Compare the snapshot that has begun to arrive in `folder`. Drop an earlier one.

        `cluster.local` and `member_id` identify the member that sends it.
        """
        self.close()
        if not self._wait:
            return
        cancelled = self._cancelled = threading.Event()
        self._source, self._verdict = member_id, _LATE
        self._starts_at = time.monotonic() + self._delay

        def record(verdict: MemberVerdict) -> None:
            if not cancelled.is_set():
                self._verdict = verdict

        def compare() -> None:
            if not cancelled.wait(self._delay):
                path = folder / _FILE
                record(worker.check_member(cluster, _TIMEOUT, path, self._pace, cancelled))
                with contextlib.suppress(OSError):  # Free the space: the upload may take hours.
                    path.unlink()

        self._task.start(compare, lambda message: record(MemberVerdict(problem=message)))

    def provide(self, path: pathlib.Path) -> None:
        """Give the complete snapshot to the comparison. The caller may then delete `path`."""
        try:
            if self._starts_at is not None:
                path.with_name(_FILE).hardlink_to(path)
        except OSError as error:
            self._say(f"The backup was not compared with the members: {error}")
            self.close()

    def finish(self, manifest: Manifest) -> Manifest:
        """Wait for the comparison, and return the manifest with its result."""
        if self._starts_at is None:
            return manifest
        if time.monotonic() < self._starts_at:
            self._say("The keeper will compare the backup with the members, and verify it")
            return structs.replace(manifest, source_member=self._source)
        if self._task.running:
            self._say("Comparing the backup with the members")
        self._task.wait(min(self._wait, threading.TIMEOUT_MAX))
        verdict = self._verdict
        if verdict.differing:
            self._say("The members hold different data. Run the `health` action for details")
        elif verdict.hash is None:
            self._say(f"The backup was not compared with the members: {verdict.problem}")
        return structs.replace(
            manifest,
            cluster_hash=verdict.hash,
            confirmed_members=tuple(f"{id_:x}" for id_ in verdict.confirmed),
            differing_members=tuple(f"{id_:x}" for id_ in verdict.differing),
            source_confirmed=verdict.fault is Fault.NONE,
        )

    def close(self) -> None:
        """Stop the child process, if it is still running."""
        self._starts_at = None
        self._cancelled.set()
        self._task.stop(_STOP_TIMEOUT)
