"""The change archive on a remote: lists, downloads and deletes segments.

A segment (`etcd.changelog.segment`) is stored as `archive/<cluster
ID>/<first>-<last>-<from>-<until>-<sha256>-<key>-<hmac>.seg`. The name holds its revisions, its
times in Unix milliseconds, its checksum, and the application's signature over all of these
(`backup.catalog.signing`). Segments are immutable, so it is harmless if two units archive the same
revisions.
"""

from __future__ import annotations

import contextlib
import enum
import hashlib
import logging
import pathlib
import re
from collections.abc import Iterable, Sequence

from msgspec import structs

import records
from backup.catalog import listing
from backup.catalog.signing import Keys
from backup.remote import error_map, lsjson, rclone
from backup.remote.error_map import RemoteError
from etcd.storage import snapshot_hash

log = logging.getLogger(__name__)

FOLDER = "archive"
# Included in the signed data, so that a signature is valid only for a segment.
SIGNATURE_KIND = "segment"
NEWEST_LISTED = 150_000
"""How many of the newest segments a listing keeps.

This covers `pruning.MAX_SEGMENTS`, the older segments that connect those to their base
backup, and a margin.
"""
OLDEST_LISTED = 10_000
"""How many of the oldest segments a listing keeps, so that they can be pruned.

This is more than the archiver writes between two rounds of pruning.
"""
_BATCH = 1000  # segments per delete; with more, rclone would load the folder's whole listing
_LARGEST = 512 << 20  # bytes per segment; usually under 16 MiB, but one write can be 256 MiB
_BROKEN = (error_map.Kind.LOST, error_map.Kind.CORRUPT, error_map.Kind.OTHER)
_NAME = re.compile(
    r"(0|[1-9a-f][0-9a-f]{0,15})/([0-9]{16})-([0-9]{16})-([0-9]{13})-([0-9]{13})-([0-9a-f]{32})-"
    r"([0-9a-f-]*)\.seg"
)
_PART = re.compile(r"[0-9a-f]{1,16}/[0-9a-z.-]{1,255}\.partial")  # rclone shortens long names


class DamagedError(RemoteError):
    """Some stored objects cannot be used. `objects` has backup IDs and the names of segments."""

    def __init__(self, message: str, objects: Iterable[str]) -> None:
        super().__init__(error_map.Kind.CORRUPT, message)
        self.objects = frozenset(objects)


class Place(enum.Enum):
    """The remotes on which a segment was found."""

    PRIMARY = "primary"
    COPY = "copy"
    BOTH = "both"


class Segment(records.PartlyCompared, frozen=True, gc=False):
    """The metadata of a segment: an archive file with the changes of a range of revisions.

    The metadata is taken from the file's name and from the remote's listing.

    Attributes:
        cluster_id: etcd's cluster ID, which changes with every restore.
        first: the first revision.
        last: the last revision, or `first - 1` if the segment has no changes.
        began: the Unix time at which recording started.
        ended: the Unix time at which it stopped. Every write acknowledged before then is in this
            segment or an earlier one.
        digest: the first 32 hexadecimal digits of the file's SHA-256.
        signature: the name of the signing key and the HMAC, or "" if the segment is unsigned.
        size: the size on the remote in bytes, or 0 or -1 if that is unknown.
        stored: the Unix time of the upload by the remote's clock, or 0 if that is unknown.
        place: where it is, if two remotes were listed. See `merge_segments`.
    """

    NOT_COMPARED = ("size", "stored", "place")

    cluster_id: int
    first: int
    last: int
    began: float
    ended: float
    digest: str
    signature: str = ""
    size: int = 0
    stored: float = 0.0
    place: Place = Place.PRIMARY

    def __hash__(self) -> int:
        """Return a hash. The inherited method is too slow for a week of segments."""
        return hash((self.last, self.ended, self.digest))

    @property
    def name(self) -> str:
        """The path inside the archive's folder. Paths sort by revision."""
        return f"{self.cluster_id:x}/{self._stem}-{self.signature}.seg"

    @property
    def file(self) -> str:
        """The file name, without the cluster's folder."""
        return self.name.rpartition("/")[2]

    @property
    def is_empty(self) -> bool:
        """Whether the segment only records that nothing changed."""
        return self.last < self.first

    @property
    def sort_key(self) -> tuple[int, int, float]:
        """The key by which one cluster's segments are sorted."""
        return self.first, self.last, self.ended

    @property
    def max_size(self) -> int:
        """The most bytes to accept when downloading this segment."""
        return self.size if self.size > 0 else _LARGEST

    @property
    def _stem(self) -> str:
        numbers = self.first, self.last, round(self.began * 1000), round(self.ended * 1000)
        return "%016d-%016d-%013d-%013d-" % numbers + self.digest  # noqa: UP031 - twice as fast

    @classmethod
    def parse(cls, name: str, size: int = 0, stored: float = 0.0) -> Segment | None:
        """Parse a path inside the archive's folder. Return None if it is not a segment's path."""
        match = _NAME.fullmatch(name)
        if not match:
            return None
        cluster, first, last, began, ended, digest, signature = match.groups()
        found = cls(
            int(cluster, 16),
            int(first),
            int(last),
            int(began) / 1000,
            int(ended) / 1000,
            digest,
            signature,
            size,
            stored,
        )
        return found if 0 < found.first <= found.last + 1 else None

    def signed(self, keys: Keys, now: float) -> Segment:
        """Return a copy of this segment whose file name includes the application's signature.

        The signature covers all other parts of the name.
        """
        signature = keys.short_signature(SIGNATURE_KIND, self._document, now)
        return structs.replace(self, signature=signature)

    def is_authentic(self, keys: Keys) -> bool:
        """Return whether this application signed the segment."""
        return keys.verify_short(SIGNATURE_KIND, self._document, self.signature)

    def matches(self, path: pathlib.Path) -> bool:
        """Return whether a file exists and has this segment's checksum."""
        return path.is_file() and snapshot_hash.digest(path).sha256.startswith(self.digest)

    @property
    def _document(self) -> str:
        """The signed document in the form of `signing.canonical`, which is slow for a week's."""
        return f'{{"cluster":"{self.cluster_id:x}","told":"{self._stem}"}}'


class Archive:
    """The archive in one backup folder, with an optional secondary remote to fall back on."""

    def __init__(
        self,
        remote: rclone.Remote,
        folder: str,
        copy: rclone.Remote | None = None,
        keys: Keys | None = None,
    ) -> None:
        """Create the handle. This does not contact the remote.

        Args:
            remote: the root of the remote, which several clusters may share.
            folder: this application's backup folder on it.
            copy: the root of the secondary remote. Segments that the primary lacks are read from
                there, if it responds.
            keys: the application's signing keys, with which `list_segments` checks signatures.
        """
        self.remote = remote.child(folder).child(FOLDER)
        self._copy = copy.child(folder).child(FOLDER) if copy else None
        self._keys = keys
        self._leftovers: tuple[str, ...] = ()  # interrupted uploads in the last listing

    def list_segments(self, cluster_id: int | None = None) -> tuple[Segment, ...]:
        """Return the trusted segments of all clusters, or of one cluster, sorted by name.

        If the archive has outgrown its limit, only the newest and the oldest are returned.

        Raises:
            RemoteError: the remote cannot be read.
        """
        subfolder = f"{cluster_id:x}" if cluster_id is not None else ""
        listed = _list_segments(self.remote, subfolder)
        self._leftovers = listed.leftovers()
        found = listed.segments()
        if self._copy:
            try:
                copied = _list_segments(self._copy, subfolder).segments()
                found = sorted(merge_segments(found, copied), key=lambda each: each.name)
            except RemoteError as error:
                log.warning("Cannot list the archive on the secondary remote: %s", error)
        return trusted_segments(found, self._keys)

    def is_intact(self, segment: Segment, path: pathlib.Path) -> bool:
        """Download a segment to the new file `path`, and return whether its checksum matches.

        On an encrypted remote, a truncated file causes the same error as a dropped connection. To
        tell them apart, a failed download is followed by a test of the remote and a second
        attempt. If the remote works and the second attempt fails too, the segment counts as
        damaged.

        A segment in an archive storage class, such as Glacier, cannot be read and is assumed to be
        intact.

        Raises:
            RemoteError: the remote fails, so the segment's state is unknown.
        """
        size = segment.size if segment.size > 0 else None
        for first_try in (True, False):
            try:
                self.remote.get(segment.name, path, size=size, largest=segment.max_size)
                return segment.matches(path)
            except RemoteError as error:
                if error.kind is error_map.Kind.ARCHIVED:
                    return True
                if error.kind not in _BROKEN or (first_try and not self._remote_works()):
                    raise
        return False

    def _remote_works(self) -> bool:
        """Return whether the remote passes a write-and-read check."""
        with contextlib.suppress(RemoteError):
            self.remote.check()
            return True
        return False

    def upload_all(self, segments: Sequence[Segment], folder: pathlib.Path) -> None:
        """Upload segments of one cluster from a local directory that `download` saved them to.

        Raises:
            RemoteError: some segments could not be uploaded.
        """
        self.remote.child(f"{segments[0].cluster_id:x}").put_all(
            [s.file for s in segments], folder
        )

    def download(self, segments: Sequence[Segment], folder: pathlib.Path) -> list[pathlib.Path]:
        """Download segments of one cluster, except those that are already in the folder.

        `folder` must be private. Return the files in the order of `segments`.

        Raises:
            DamagedError: some segments are damaged.
            RemoteError: the remote cannot be read.
        """
        intact = set(self.download_intact(segments, folder))
        if bad := [each for each in segments if each not in intact]:
            raise DamagedError(
                f"the archive segment with revisions {bad[0].first} to {bad[0].last} is damaged",
                [each.name for each in bad],
            )
        return [folder / segment.file for segment in segments]

    def download_intact(
        self, segments: Sequence[Segment], folder: pathlib.Path
    ) -> tuple[Segment, ...]:
        """Download like `download`, but skip damaged segments. Return the intact segments.

        Raises:
            RemoteError: the remote cannot be read.
        """
        missing = _missing(segments, folder)
        refused = None  # the first error
        for remote in filter(None, (self.remote, self._copy)):
            if not missing:
                break
            names = [s.file for s in missing]
            largest = max(s.max_size for s in missing)
            try:
                remote.child(f"{segments[0].cluster_id:x}").get_all(names, folder, largest)
            except RemoteError as error:
                refused = refused or error
            missing = _missing(missing, folder)
        if missing and refused and refused.kind is not error_map.Kind.CORRUPT:
            if refused.kind not in _BROKEN:
                raise refused
            paths = {each: folder / each.file for each in missing}
            missing = [
                s for s, path in paths.items() if not (self.is_intact(s, path) and path.exists())
            ]
        damaged = set(missing)
        return tuple(segment for segment in segments if segment not in damaged)

    def delete(self, segments: Iterable[Segment]) -> int:
        """Delete segments, oldest first, and the leftovers of interrupted uploads.

        If the store refuses to delete a segment, it and all newer segments stay. That is not an
        error.

        Returns:
            A lower bound on the number of segments deleted.

        Raises:
            RemoteError: the remote fails for another reason.
        """
        names = [each.name for each in sorted(segments, key=lambda segment: segment.ended)]
        done = 0
        count = 1
        with error_map.ignore_protected():
            self.remote.delete_all(self._leftovers)
        with error_map.ignore_protected():
            while done < len(names):  # start with small batches, because each refusal is slow
                self.remote.delete_all(names[done : done + count])
                done = min(done + count, len(names))
                count = min(10 * count, _BATCH)
        return done


def merge_segments(primary: Iterable[Segment], copy: Iterable[Segment]) -> list[Segment]:
    """Return the segments of both remotes, each once and with its `place`."""
    found = {each: each for each in primary}
    for each in copy:
        # The primary remote's time of upload is the one that `without_fork` needs.
        first = found.get(each)
        place, stored = (Place.BOTH, first.stored) if first else (Place.COPY, each.stored)
        found[each] = structs.replace(each, place=place, stored=stored)
    return list(found.values())


def trusted_segments(segments: Sequence[Segment], keys: Keys | None) -> tuple[Segment, ...]:
    """Filter out segments that may be forged.

    Anyone with write access to the remote could add segments that extend or alter the history.
    These rules apply:

    - For a cluster that this application has archived, only its signed segments are trusted.
    - Another cluster's segments are trusted only if they start before this application's first
      segment, because that cluster was then a predecessor.
    - If this application has signed no segment, all segments are trusted.
    """
    signed = [segment for segment in segments if segment.is_authentic(keys)] if keys else []
    if len(signed) in (0, len(segments)):
        return tuple(segments)
    ours = set(signed)
    clusters = {segment.cluster_id for segment in ours}
    began = dict[int, float]()
    for segment in sorted(segments, key=lambda s: s.sort_key):
        if segment in ours or segment.cluster_id not in clusters:
            began.setdefault(segment.cluster_id, segment.began)
    since = min(began[cluster] for cluster in clusters)
    before = {cluster for cluster in began.keys() - clusters if began[cluster] < since}
    return tuple(s for s in segments if s in ours or s.cluster_id in before)


def without_fork(segments: Sequence[Segment], cluster_id: int) -> tuple[Segment, ...]:
    """Filter out the segments that a cluster uploaded after it went back in time.

    An archiver that resumes from a memory snapshot uploads until the keeper notices. Its segments
    are stored after the end of the archive, and repeat revision numbers for other writes.
    """
    own = [each for each in segments if each.cluster_id == cluster_id]
    _, ended = max(((each.last, each.stored) for each in own), default=(0, 0.0))
    earlier = [each for each in own if each.stored <= ended]
    late = (each for each in own if each.stored > ended)
    fork = {each for each in late if any(s.first <= each.first <= s.last for s in earlier)}
    return tuple(each for each in segments if each not in fork)


def chain_digest(segments: Iterable[Segment]) -> str:
    """Return a fingerprint of a sequence of segments, or "" if it is empty."""
    names = "\n".join(segment.name for segment in segments)
    return hashlib.sha256(names.encode()).hexdigest() if names else ""


class _BoundedListing:
    """Collects the segments of an archive listing, using a bounded amount of memory.

    If the store refuses deletes, the archive grows without limit. This class then keeps only the
    newest segments, which restores need, and the oldest segments, which pruning needs because
    their locks expire first. Callers see the segments in between as a gap.
    """

    def __init__(self, subfolder: str) -> None:
        self._prefix = f"{subfolder}/" if subfolder else ""
        self._segments: dict[str, Segment] = {}  # by name
        self._partial: list[tuple[str, float]] = []  # name, and when it was stored
        self._store_clock = 0.0
        self.skipped = 0

    def add(self, entry: lsjson.RemoteObject) -> None:
        """Add an object from the listing. Ignore oversized segments, which could fill the disk."""
        if not entry.is_readable:  # `secondary.read` fails if the newest data is like this.
            return
        name = self._prefix + entry.name
        if entry.modified > self._store_clock:
            self._store_clock = entry.modified
        if entry.size <= _LARGEST and (segment := Segment.parse(name, entry.size, entry.modified)):
            self._segments.setdefault(name, segment)
            if len(self._segments) >= NEWEST_LISTED + 2 * OLDEST_LISTED:
                self._trim()
        elif _PART.fullmatch(name) and len(self._partial) < OLDEST_LISTED:
            self._partial.append((name, entry.modified))

    def segments(self) -> list[Segment]:
        """Return the collected segments, sorted by name."""
        self._trim()
        return [self._segments[name] for name in sorted(self._segments)]

    def leftovers(self) -> tuple[str, ...]:
        """Return the names of unfinished uploads that are over a day old by the store's clock."""
        limit = self._store_clock - listing.LEFTOVER_AGE
        return tuple(sorted(name for name, stored in self._partial if 0 < stored < limit))

    def _trim(self) -> None:
        excess = len(self._segments) - NEWEST_LISTED - OLDEST_LISTED
        if excess > 0:
            by_age = sorted(self._segments.items(), key=lambda item: (item[1].ended, item[1].last))
            del by_age[OLDEST_LISTED : OLDEST_LISTED + excess]
            self._segments = dict(by_age)
            self.skipped += excess


def _list_segments(remote: rclone.Remote, subfolder: str) -> _BoundedListing:
    """List the segments below a folder of an archive."""
    listed = _BoundedListing(subfolder)
    remote.scan(subfolder, listed.add)
    if listed.skipped:
        log.warning(
            "The change archive in %s has more than %d segments, so older segments are ignored. "
            "Allow the charm to delete objects there, or expire old segments with a lifecycle "
            "rule.",
            remote.location,
            NEWEST_LISTED + OLDEST_LISTED,
        )
    return listed


def _missing(segments: Iterable[Segment], folder: pathlib.Path) -> list[Segment]:
    """Return the segments that have no intact file in a folder, and delete damaged files."""
    missing = [segment for segment in segments if not segment.matches(folder / segment.file)]
    for segment in missing:
        (folder / segment.file).unlink(missing_ok=True)
    return missing
