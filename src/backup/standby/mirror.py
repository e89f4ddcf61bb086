"""A standby's own copy of the primary's newest backup, and of the changes since.

The keeper and the `promote` action use the folder at the same time. So every file is complete and
checked before it is renamed into place, and files are deleted only under a lock.
"""

from __future__ import annotations

import contextlib
import fcntl
import math
import pathlib
from collections.abc import Generator, Iterable

from msgspec import structs

import errors
from backup import keeper_files
from backup.catalog import compression
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.pitr import auth_history, choice, lease_check, lineage, rebuild
from backup.pitr.archive import DamagedError, Segment
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints
from backup.snapshot_files import SNAPSHOTS, SnapshotFiles
from etcd.changelog import segment as segment_file
from machine import files, state_file
from machine.state_file import StateFile

_UNUSABLE = ".unusable"
_CLOCK_MARGIN = 600.0  # seconds; a backup and a segment can come from different units

_MANIFEST = StateFile(
    state_file.DATA_DIR / "backup/standby/{id}.json",
    state_file.json_text(Manifest.from_json, Manifest.to_json),
    default=None,
    mode=0o600,
)


def is_needed(segment: Segment, base: Manifest) -> bool:
    """Return whether a segment can add to a backup. A later cluster has higher revisions too.

    An idle primary keeps writing empty segments at the backup's revision. They expire by time.
    """
    return (segment.last, segment.ended) >= (base.revision, base.taken_at - _CLOCK_MARGIN)


def complete_until(plan: RebuildPlan) -> float:
    """Return the Unix time up to which a plan has every write, by the primary's clock."""
    return max(plan.base.taken_at, plan.archived_until)


class Mirror:
    """The files `ID.db` and `ID.json` of a backup, and `CLUSTER/NAME.seg` of each segment.

    An empty `CLUSTER/NAME.unusable` marks a segment that is intact, but must not be replayed.
    """

    def __init__(self, workdir: pathlib.Path, snapshots: SnapshotFiles = SNAPSHOTS) -> None:
        self._snapshots = snapshots
        self.path = workdir / keeper_files.MIRROR_FOLDER

    def segments(self) -> list[Segment]:
        """Return the segments of all clusters."""
        names = (f"{path.parent.name}/{path.name}" for path in self.path.glob("*/*.seg"))
        return [each for name in names if (each := Segment.parse(name))]

    def point(self) -> RebuildPlan | None:
        """Return the newest state, or None if there is no backup yet."""
        found: list[Manifest] = []
        for path in sorted(self.path.glob("*.json"), reverse=True):
            with contextlib.suppress(FileNotFoundError, ValueError):
                found.append(_MANIFEST.at(path).load())
        listing = Listing(tuple(found), authentic=frozenset(each.id for each in found))
        points = RecoveryPoints(listing, tuple(self.segments()))
        return choice.find(points, choice.Newest(), self._list_unusable())

    def _list_unusable(self) -> set[str]:
        return {f"{p.parent.name}/{p.stem}.seg" for p in self.path.glob(f"*/*{_UNUSABLE}")}

    def add_segment(self, segment: Segment, checked: pathlib.Path) -> None:
        """Move a downloaded segment into the mirror."""
        target = self._path_of(segment)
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
                    self._path_of(each).unlink()
            for path in self.path.glob(f"*/*{_UNUSABLE}"):  # They may fit the new backup.
                path.unlink()

    def keep_first_history(self, listed: Iterable[Segment]) -> None:
        """Stop using the segments that the primary uploaded after it went back in time.

        `listed` supplies the upload times, which the mirror does not store.
        """
        # Segments are equal whatever their upload time, so this finds the copy that has one.
        dated = {each: each for each in listed}
        # A damaged file must not end a promotion here, because `build` replaces such files.
        with self._lock(fcntl.LOCK_SH), contextlib.suppress(errors.ArchiveError):
            held = [dated.get(each, each) for each in self.segments()]
            while point := self.point():
                segments = tuple(dated.get(each, each) for each in point.segments)
                plan = structs.replace(point, segments=segments)
                paths = [self._path_of(each) for each in segments]
                try:
                    lineage.check_stored_first(plan, paths, held, self._path_of)
                except DamagedError as error:
                    self._mark_unusable(error.objects)
                else:
                    return

    def _path_of(self, segment: Segment) -> pathlib.Path:
        return self.path / segment.name

    def _mark_unusable(self, names: Iterable[str]) -> None:
        for name in names:
            (self.path / name).with_suffix(_UNUSABLE).touch()

    def auth_state(self, point: RebuildPlan) -> tuple[bool, bool]:
        """Return whether authentication is on at a point, and whether users changed before it."""
        headers = [segment_file.read_header_at(self._path_of(s)) for s in point.ending[-2:]]
        revisions = (reading.auth_revision for each in headers for reading in each.auth)
        changed = 0 < point.base.auth_revision < max(revisions, default=0)
        auth = auth_history.target_at(point.revision, math.inf, [point.base], headers)
        return auth.enabled, changed

    def check_leases(self, point: RebuildPlan) -> str:
        """Return a warning about the keys whose TTL would be guessed at a point, or ""."""
        paths = [self._path_of(each) for each in point.segments]
        try:
            with self._lock(fcntl.LOCK_SH):
                return lease_check.check_replay(
                    point, paths, lambda: self.path / f"{point.base.id}.db"
                )
        except lease_check.ERRORS as error:
            return lease_check.describe_failure(error)

    def build(self, target: pathlib.Path) -> tuple[RebuildPlan, str]:
        """Write a snapshot of the newest state to `target`.

        Return that state, and a warning about the keys with a guessed TTL.

        Raises:
            errors.EtcdError: there is no backup, or a file is damaged. Such a file is deleted, so
                that it is downloaded again.
            DamagedError: some segments cannot be replayed. The next call leaves them out.
            RemoteError: the disk has too little space.
        """
        with self._lock(fcntl.LOCK_SH):
            if (point := self.point()) is None:
                raise errors.DataError("this unit has no verified backup of the primary yet")
            base = point.base
            paths = [self._path_of(each) for each in point.segments]
            if problem := files.space_problem(self.path, base.size):
                raise errors.TargetError(problem)
            target.unlink(missing_ok=True)
            compression.copy(self.path / f"{base.id}.db", target, base.size)
            damaged = [
                p for each, p in zip(point.segments, paths, strict=True) if not each.matches(p)
            ]
            intact = files.sha256(target) == base.sha256
            damaged += [] if intact else [self.path / f"{base.id}.json"]
            for path in damaged:
                path.unlink(missing_ok=True)
            if damaged:
                raise errors.DataError(
                    f"this unit's copy of {damaged[0].stem} was damaged, and is downloaded again"
                )
            return point, self._replay(target, point, paths) if paths else ""

    def _replay(self, target: pathlib.Path, plan: RebuildPlan, paths: list[pathlib.Path]) -> str:
        held = self.segments()
        try:
            lineage.check(plan, paths, held, self._list_unusable(), self._path_of)
            return rebuild.roll_forward(target, plan, paths, self._snapshots)
        except DamagedError as error:
            self._mark_unusable(error.objects)
            raise

    @contextlib.contextmanager
    def _lock(self, kind: int) -> Generator[None]:
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        with files.open_directory(self.path) as folder:
            fcntl.flock(folder, kind)
            yield
