"""Compare a backup with a majority of the members while it is taken.

The other members begin their copies just after the backup's member. They therefore hold the
backup's revision, whatever is compacted during the upload. The result goes into the manifest,
where it serves the verification, the keepers of those members and the archiver.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from msgspec import structs

import background
from backup import worker
from cluster.model.view import Fault
from etcd.faults.consistency import MemberVerdict
from machine import waiting

if TYPE_CHECKING:
    import pathlib
    import subprocess
    from collections.abc import Callable

    from backup.catalog.manifest import Manifest

_FILE = "compared.db"
_TIMEOUT = 7200.0  # seconds, including the snapshot. Each member's copy also has a timeout.
_STOP_TIMEOUT = 5.0  # seconds


class BackupComparison:
    """The comparison of one backup, in a child process. Its failure never fails the backup."""

    def __init__(self, pace: float, wait: float, say: Callable[[str], None] | None) -> None:
        """Create the comparison. For the arguments, see `create.create_backup`."""
        self._pace = pace
        self._wait = wait
        self._say: Callable[[str], None] = say or (lambda _: None)
        self._run: _Run | None = None

    def start(self, cluster: worker.Cluster, folder: pathlib.Path) -> None:
        """Start comparing a snapshot that has begun to arrive in `folder`. Drop an earlier one."""
        self.close()
        if self._wait:
            source = cluster.local if self._pace else cluster.endpoints[0]
            self._run = _Run(structs.replace(cluster, local=source), folder, self._pace)

    def provide(self, path: pathlib.Path) -> None:
        """Give the complete snapshot to the comparison. The caller may then delete `path`."""
        try:
            if self._run:
                path.with_name(_FILE).hardlink_to(path)
        except OSError as error:
            self._say(f"The backup was not compared with the members: {error}")
            self.close()

    def finish(self, manifest: Manifest) -> Manifest:
        """Wait for the comparison, and return the manifest with its result."""
        if (run := self._run) is None:
            return manifest
        if run.task.running:
            self._say("Comparing the backup with the members")
        waiting.wait_until(lambda: not run.task.running, self._wait)
        verdict = run.verdict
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
        run = self._run
        self._run = None
        if run:
            run.cancel()


class _Run:
    """A child process that compares, and the thread that waits for its verdict."""

    def __init__(self, cluster: worker.Cluster, folder: pathlib.Path, pace: float) -> None:
        self.verdict = MemberVerdict(problem="the comparison did not finish in time")
        self.task = background.Task("backup-comparison")
        self._child: subprocess.Popen[bytes] | None = None
        self._cancelled = False
        self.task.start(lambda: self._compare(cluster, folder / _FILE, pace), self._record_crash)

    def cancel(self) -> None:
        self._cancelled = True
        if self._child:
            self._child.kill()
        self.task.stop(_STOP_TIMEOUT)

    def _compare(self, cluster: worker.Cluster, path: pathlib.Path, pace: float) -> None:
        self.verdict = worker.check_member(cluster, _TIMEOUT, path, pace, self._track_child)
        with contextlib.suppress(OSError):  # Free the space, because the upload may take hours.
            path.unlink()

    def _track_child(self, child: subprocess.Popen[bytes]) -> None:
        self._child = child
        if self._cancelled:
            child.kill()

    def _record_crash(self, message: str) -> None:
        self.verdict = MemberVerdict(problem=message)
