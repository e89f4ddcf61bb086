"""The archive of changes on a remote: segments (`etcd.segment`), listed by names that tell all.

`archive/<cluster ID>/<first>-<last>-<from>-<until>-<sha256>-<key>-<code>.seg`: revisions, times in
milliseconds since the epoch, and the application's code over all of that (`backup.seal`). A
segment never changes, so that two units may archive the same stretch and do no harm.
"""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import logging
import re
from typing import TYPE_CHECKING

from backup.catalog import compression, listing
from backup.catalog.signing import Keys
from backup.remote import error_map, lsjson, rclone
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable, Sequence


log = logging.getLogger(__name__)

FOLDER = "archive"
KIND = "segment"  # what a segment's code is made for
NEWEST_LISTED = 150_000
"""Segments: `moments.MOST`, and the most that lead up to them from a backup, with a margin."""
OLDEST_LISTED = 10_000
"""Segments: more than are written between two rounds of pruning."""
_BATCH = 1000  # segments deleted at once: for more, rclone would list the folder into memory
_LARGEST = 512 << 20  # bytes: the archiver ends one at 16 MiB, or behind one write of 256 MiB
_BROKEN = (error_map.Kind.LOST, error_map.Kind.CORRUPT, error_map.Kind.OTHER)
_NAME = re.compile(
    r"([0-9a-f]{1,16})/([0-9]{16})-([0-9]{16})-([0-9]{13})-([0-9]{13})-([0-9a-f]{32})-([0-9a-f-]*)"
    r"\.seg"
)
_PART = re.compile(r"[0-9a-f]{1,16}/[0-9a-z.-]{1,255}\.partial")  # rclone shortens long names


@dataclasses.dataclass(frozen=True)
class Segment:
    """A stretch of recorded changes, as its name tells.

    Attributes:
        cluster_id: the cluster, which each restore makes another one.
        first: its first revision.
        last: its last one, `first - 1` where nothing was written.
        began: from when on it was recorded, seconds since the epoch.
        ended: until when: every write that was acknowledged before is in it, or before it.
        digest: the first 32 digits of the file's SHA-256.
        code: the name of the application's key and its code, "" without keys.
        size: bytes on the remote; 0 or -1 where that does not tell it.
        stored: when it came there, seconds since the epoch, by the remote's clock; 0 where that
            is not told.
    """

    cluster_id: int
    first: int
    last: int
    began: float
    ended: float
    digest: str
    code: str = ""
    size: int = dataclasses.field(default=0, compare=False)
    stored: float = dataclasses.field(default=0.0, compare=False)

    @property
    def name(self) -> str:
        """Its name below the archive's folder; names sort by revision."""
        return f"{self.cluster_id:x}/{self._told}-{self.code}.seg"

    @property
    def file(self) -> str:
        """The last part of that."""
        return self.name.rpartition("/")[2]

    @property
    def order(self) -> tuple[int, int, float]:
        """By which the segments of a cluster are sorted."""
        return self.first, self.last, self.ended

    @property
    def largest(self) -> int:
        """Bytes that it has at most."""
        return self.size if self.size > 0 else _LARGEST

    @property
    def _told(self) -> str:
        began, ended = (round(at * 1000) for at in (self.began, self.ended))
        return f"{self.first:016}-{self.last:016}-{began:013}-{ended:013}-{self.digest}"

    @classmethod
    def read(cls, name: str, size: int = 0, stored: float = 0.0) -> Segment | None:
        """What a name tells, None where it is no segment's."""
        match = _NAME.fullmatch(name)
        if not match:
            return None
        cluster_id, first, last = int(match[1], 16), int(match[2]), int(match[3])
        if not 0 < first <= last + 1:
            return None
        began, ended = int(match[4]) / 1000, int(match[5]) / 1000
        return cls(cluster_id, first, last, began, ended, match[6], match[7], size, stored)

    def sealed(self, keys: Keys, now: float) -> Segment:
        """This, with the application's code over all that the name tells."""
        return dataclasses.replace(self, code=keys.stamp(KIND, self._document, now))

    def authentic(self, keys: Keys) -> bool:
        """Whether this application wrote it."""
        return keys.stamped(KIND, self._document, self.code)

    @property
    def _document(self) -> dict[str, str]:
        return {"cluster": f"{self.cluster_id:x}", "told": self._told}


class Archive:
    """One cluster's archive on a remote, with what a copy of it has besides."""

    def __init__(
        self,
        remote: rclone.Remote,
        folder: str,
        copy: rclone.Remote | None = None,
        keys: Keys | None = None,
    ) -> None:
        """Look at a cluster's folder; nothing is sent.

        Args:
            remote: the root that several clusters share.
            folder: the cluster's, see `catalog.folder`.
            copy: the root of another remote with the same folder: what the first lacks is read
                from there, as far as it answers.
            keys: the application's, by which `read` knows what it wrote.
        """
        self.remote = remote.child(folder).child(FOLDER)
        self._copy = copy.child(folder).child(FOLDER) if copy else None
        self._keys = keys
        self._left: tuple[str, ...] = ()  # by uploads that broke off, as seen last

    def read(self, cluster_id: int | None = None) -> tuple[Segment, ...]:
        """All segments, or those of one cluster, in the order of their names; see `believed`.

        Of an archive that has outgrown its limit, only the newest and the oldest are returned.

        Raises:
            rclone_errors.RemoteError: the remote cannot be read.
        """
        place = f"{cluster_id:x}" if cluster_id is not None else ""
        listed = _list_segments(self.remote, place)
        self._left = listed.leftovers()
        found = listed.segments()
        if self._copy:
            try:
                found |= _list_segments(self._copy, place).segments()
            except RemoteError as error:
                log.warning("the archive is read without its copy: %s", error)
        return believed([found[name] for name in sorted(found)], self._keys)

    def is_whole(self, segment: Segment, path: pathlib.Path) -> bool:
        """Whether a segment is what its name says; it is downloaded to a new file for that.

        On an encrypted remote a part of one reads as a connection that breaks off. So what breaks
        off twice is none where the remote gives back something else in between.
        A segment in an archive storage class cannot be checked, and is assumed to be whole.

        Raises:
            rclone_errors.RemoteError: it cannot be had, which says nothing of it.
        """
        size = segment.size if segment.size > 0 else None
        for again in (True, False):
            try:
                self.remote.get(segment.name, path, size=size, largest=segment.largest)
                return compression.digest(path).sha256.startswith(segment.digest)
            except RemoteError as error:  # noqa: PERF203 - twice at most
                if error.kind is error_map.Kind.ARCHIVED:
                    return True
                if error.kind not in _BROKEN or (again and not self._gives_back()):
                    raise
        return False

    def _gives_back(self) -> bool:
        """Whether the remote gives back what it takes."""
        with contextlib.suppress(RemoteError):
            self.remote.check()
            return True
        return False

    def put_all(self, segments: Sequence[Segment], folder: pathlib.Path) -> None:
        """Store segments of one cluster that `get` downloaded.

        Raises:
            rclone_errors.RemoteError: some could not be stored.
        """
        self.remote.child(f"{segments[0].cluster_id:x}").put_all(
            [s.file for s in segments], folder
        )

    def get(self, segments: Sequence[Segment], folder: pathlib.Path) -> list[pathlib.Path]:
        """Download segments of one cluster; those that are there already are not sent again.

        Args:
            segments: which ones.
            folder: where to put them, in a folder that nobody else can enter.

        Returns:
            Their files, in the same order.

        Raises:
            rclone_errors.RemoteError: one cannot be had, or is not what its name says.
        """
        missing, refused = self._download(segments, folder)
        if missing:
            first, last = missing[0].first, missing[0].last
            raise refused or RemoteError(
                error_map.Kind.CORRUPT,
                f"the archive's revisions {first} to {last} are damaged",
            )
        return [folder / segment.file for segment in segments]

    def get_sound(self, segments: Sequence[Segment], folder: pathlib.Path) -> tuple[Segment, ...]:
        """Download segments as `get` does, but for those that are damaged; which ones are there.

        Raises:
            rclone_errors.RemoteError: the remote cannot be read.
        """
        missing, refused = self._download(segments, folder)
        if missing and refused and refused.kind is not error_map.Kind.CORRUPT:
            if refused.kind not in _BROKEN:
                raise refused
            paths = {each: folder / each.file for each in missing}
            missing = [
                s for s, path in paths.items() if not (self.is_whole(s, path) and path.exists())
            ]
        return tuple(segment for segment in segments if segment not in missing)

    def _download(
        self, segments: Sequence[Segment], folder: pathlib.Path
    ) -> tuple[list[Segment], RemoteError | None]:
        """Which ones could not be had, and what a remote said to that."""
        missing, refused = _missing(segments, folder), None
        for remote in filter(None, (self.remote, self._copy)):
            if not missing:
                break
            names, largest = [s.file for s in missing], max(s.largest for s in missing)
            try:
                remote.child(f"{segments[0].cluster_id:x}").get_all(names, folder, largest)
            except RemoteError as error:
                refused = refused or error
            missing = _missing(missing, folder)
        return missing, refused

    def delete(self, segments: Iterable[Segment]) -> int:
        """Remove segments, the oldest first, and leftovers; so many segments at least are gone.

        Where the store does not let one go, it and all behind it stay, which is no fault.

        Raises:
            rclone_errors.RemoteError: some are still there for another reason.
        """
        names = [each.name for each in sorted(segments, key=lambda segment: segment.ended)]
        done, count = 0, 1
        with error_map.held():
            self.remote.delete_all(self._left)
        with error_map.held():
            while done < len(names):  # more at a time as long as they go: each refusal takes time
                self.remote.delete_all(names[done : done + count])
                done, count = min(done + count, len(names)), min(10 * count, _BATCH)
        return done


def believed(segments: Sequence[Segment], keys: Keys | None) -> tuple[Segment, ...]:
    """The segments that count: of a cluster that this application archived, only its own.

    Whoever may write to the store could lay others beside them that lead further, or elsewhere.
    Of clusters that it did not archive those count that began before: it took their place.

    Args:
        segments: all of some clusters.
        keys: the application's; without any, all count.
    """
    ours = {segment for segment in segments if keys and segment.authentic(keys)}
    if not ours:
        return tuple(segments)
    clusters, began = {segment.cluster_id for segment in ours}, dict[int, float]()
    for segment in sorted(segments, key=lambda s: s.order):
        if segment in ours or segment.cluster_id not in clusters:
            began.setdefault(segment.cluster_id, segment.began)
    since = min(began[cluster] for cluster in clusters)
    before = {cluster for cluster in began.keys() - clusters if began[cluster] < since}
    return tuple(s for s in segments if s in ours or s.cluster_id in before)


def digest(segments: Iterable[Segment]) -> str:
    """Tells apart what a store is rolled forward through, "" for nothing."""
    names = "\n".join(segment.name for segment in segments)
    return hashlib.sha256(names.encode()).hexdigest() if names else ""


class _BoundedListing:
    """The segments of a listing of any length, in bounded memory.

    If the store refuses deletes, the archive grows without limit. Only the newest segments are
    kept here, for restores, and the oldest ones, for pruning: where objects are locked, the
    oldest become deletable first. Callers see the segments in between as a gap.
    """

    def __init__(self, place: str) -> None:
        self._prefix = f"{place}/" if place else ""
        self._segments: list[Segment] = []
        self._partial: list[tuple[str, float]] = []  # name, and when it was stored
        self._store_clock = 0.0
        self.skipped = 0

    def add(self, entry: lsjson.Entry) -> None:
        """Add an object. An oversized one is ignored: it could fill the disk of its reader."""
        name = self._prefix + entry.name
        self._store_clock = max(self._store_clock, entry.modified)
        if entry.size <= _LARGEST and (segment := Segment.read(name, entry.size, entry.modified)):
            self._segments.append(segment)
            if len(self._segments) >= NEWEST_LISTED + 2 * OLDEST_LISTED:
                self._trim()
        elif _PART.fullmatch(name) and len(self._partial) < OLDEST_LISTED:
            self._partial.append((name, entry.modified))

    def segments(self) -> dict[str, Segment]:
        """Return the segments by name."""
        self._trim()
        return {segment.name: segment for segment in self._segments}

    def leftovers(self) -> tuple[str, ...]:
        """Return the names of unfinished uploads that are over a day old by the store's clock."""
        limit = self._store_clock - listing.LEFTOVER
        return tuple(sorted(name for name, stored in self._partial if 0 < stored < limit))

    def _trim(self) -> None:
        excess = len(self._segments) - NEWEST_LISTED - OLDEST_LISTED
        if excess > 0:
            self._segments.sort(key=lambda segment: (segment.ended, segment.last))
            del self._segments[OLDEST_LISTED : OLDEST_LISTED + excess]
            self.skipped += excess


def _list_segments(remote: rclone.Remote, place: str) -> _BoundedListing:
    """List the segments below a folder of an archive."""
    listed = _BoundedListing(place)
    remote.scan(place, listed.add)
    if listed.skipped:
        log.warning(
            "%s has more than %d segments, so older ones are ignored. Allow deletes there, or "
            "expire old segments with a lifecycle rule.",
            remote.words,
            NEWEST_LISTED + OLDEST_LISTED,
        )
    return listed


def _missing(segments: Iterable[Segment], folder: pathlib.Path) -> list[Segment]:
    """Those whose files are not there, or are not what their names say: these are removed."""
    found: list[Segment] = []
    for segment in segments:
        path = folder / segment.file
        if not path.is_file() or not compression.digest(path).sha256.startswith(segment.digest):
            path.unlink(missing_ok=True)
            found.append(segment)
    return found
