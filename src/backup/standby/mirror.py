"""A standby's own copy of the primary's newest backup, and of the changes since.

The keeper and the `promote` action use the folder at the same time. So every file is complete and
checked before it is renamed into place, and files are deleted only under a lock.
"""

from __future__ import annotations

import contextlib
import fcntl
import sys
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from backup import keeper_files
from backup.catalog import compression
from backup.catalog.manifest import Manifest
from backup.pitr import auth_history, lease_check, rebuild, recovery_points
from backup.pitr.archive import Segment
from etcd.changelog import segment as segment_file
from machine import files, state_file
from machine.state_file import StateFile

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator

"""The mirror's name in the keeper's working directory."""
_CLOCK_MARGIN = 600.0  # seconds; a backup and a segment can come from different units

_MANIFEST = StateFile(
    state_file.DATA_DIR / "backup/standby/{id}.json",
    state_file.json_text(Manifest.from_json, Manifest.to_json),
    about="On a standby: the manifest of the primary's newest verified backup.",
    if_lost="The keeper downloads and verifies a backup again.",
    default=None,
    mode=0o600,
)


def is_needed(segment: Segment, base: Manifest) -> bool:
    """Return whether a segment can add to a backup. A later cluster has higher revisions too.

    An idle primary keeps writing empty segments at the backup's revision. They expire by time.
    """
    return (segment.last, segment.ended) >= (base.revision, base.taken_at - _CLOCK_MARGIN)


class MirrorPoint(msgspec.Struct, frozen=True):
    """The newest state that the mirror can rebuild.

    Attributes:
        base: the backup.
        chain: the segments to replay onto it.
        latest: the segments that end at `revision`, which includes those without changes.
        lease_warning: in the result of `Mirror.build`, describes the keys with a guessed TTL.
    """

    base: Manifest
    chain: tuple[Segment, ...] = ()
    latest: tuple[Segment, ...] = ()
    lease_warning: str = ""

    @property
    def revision(self) -> int:
        """The last revision."""
        return self.chain[-1].last if self.chain else self.base.revision

    @property
    def at(self) -> float:
        """The Unix time up to which every write is included, by the primary's clock."""
        return max((self.base.taken_at, *(each.ended for each in self.latest)))


class Mirror:
    """The files `ID.db` and `ID.json` of a backup, and `CLUSTER/NAME.seg` of each segment."""

    def __init__(self, workdir: pathlib.Path) -> None:
        self.path = workdir / keeper_files.MIRROR_FOLDER

    def segments(self) -> list[Segment]:
        """Return the segments of all clusters."""
        names = (f"{path.parent.name}/{path.name}" for path in self.path.glob("*/*.seg"))
        return [each for name in names if (each := Segment.parse(name))]

    def point(self) -> MirrorPoint | None:
        """Return the newest state, or None if there is no backup yet."""
        found: list[Manifest] = []
        for path in self.path.glob("*.json"):
            with contextlib.suppress(FileNotFoundError, ValueError):
                found.append(_MANIFEST.at(path).load())
        if not found:
            return None
        base = max(found, key=lambda each: (each.revision, each.id))
        own = [each for each in self.segments() if each.cluster_id == base.cluster_id]
        point = MirrorPoint(base, recovery_points.segment_chain(own, base.revision, sys.maxsize))
        latest = sorted((s for s in own if s.last == point.revision), key=lambda s: s.ended)
        return structs.replace(point, latest=tuple(latest))

    def add_segment(self, segment: Segment, checked: pathlib.Path) -> None:
        """Move a downloaded segment into the mirror."""
        target = self.path / segment.name
        self.path.mkdir(mode=0o700, exist_ok=True)
        target.parent.mkdir(mode=0o700, exist_ok=True)
        files.fsync(checked)
        checked.replace(target)

    def replace_backup(self, manifest: Manifest, verified: pathlib.Path) -> None:
        """Move a verified snapshot into the mirror, and delete what it makes unnecessary."""
        files.fsync(verified)
        with self._lock(fcntl.LOCK_EX):
            files.rename(verified, self.path / f"{manifest.id}.db")
            _MANIFEST.inside(self.path, id=manifest.id).write(manifest)
            # Manifests go first, so that none is ever left without its snapshot.
            for path in (*self.path.glob("2*.json"), *self.path.glob("2*.db")):
                if path.stem != manifest.id:
                    path.unlink()
            for each in self.segments():
                if not is_needed(each, manifest):
                    (self.path / each.name).unlink()

    def auth_state(self, point: MirrorPoint) -> tuple[bool, bool]:
        """Return whether authentication is on at a point, and whether users changed before it."""
        headers = [segment_file.read_header_at(self.path / s.name) for s in point.latest[-2:]]
        revisions = (reading.auth_revision for each in headers for reading in each.auth)
        changed = 0 < point.base.auth_revision < max(revisions, default=0)
        return auth_history.last_enabled([point.base], headers), changed

    def check_leases(self, point: MirrorPoint) -> str:
        """Return a warning about the keys whose TTL would be guessed at a point, or ""."""
        plan = recovery_points.RebuildPlan(point.revision, point.base, point.chain)
        paths = [self.path / each.name for each in point.chain]
        try:
            with self._lock(fcntl.LOCK_SH):
                return lease_check.check_replay(
                    plan, paths, lambda: self.path / f"{point.base.id}.db"
                )
        except lease_check.ERRORS as error:
            return lease_check.describe_failure(error)

    def build(self, target: pathlib.Path) -> MirrorPoint:
        """Write a snapshot of the newest state to `target`, and return that state.

        Raises:
            errors.EtcdError: there is no backup, or a file is damaged. Such a file is deleted, so
                that it is downloaded again.
            RemoteError: the disk has too little space.
        """
        with self._lock(fcntl.LOCK_SH):
            if (point := self.point()) is None:
                raise errors.DataError("this unit has no verified backup of the primary yet")
            base = point.base
            paths = [self.path / each.name for each in point.chain]
            if problem := files.space_problem(self.path, base.size):
                raise errors.TargetError(problem)
            target.unlink(missing_ok=True)
            copied = compression.copy(self.path / f"{base.id}.db", target, base.size)
            damaged = [
                p for each, p in zip(point.chain, paths, strict=True) if not each.matches(p)
            ]
            damaged += [] if copied.sha256 == base.sha256 else [self.path / f"{base.id}.json"]
            for path in damaged:
                path.unlink(missing_ok=True)
            if damaged:
                raise errors.DataError(
                    f"this unit's copy of {damaged[0].stem} was damaged, and is downloaded again"
                )
            warning = rebuild.roll_forward(target, base, point.revision, paths) if paths else ""
        return structs.replace(point, lease_warning=warning)

    @contextlib.contextmanager
    def _lock(self, kind: int) -> Generator[None]:
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        with files.open_directory(self.path) as folder:
            fcntl.flock(folder, kind)
            yield
