"""The manifest: a JSON document that describes a backup and is stored next to its snapshot."""

from __future__ import annotations

import datetime
import json
import re
import secrets
from typing import Any, NamedTuple

import msgspec
from msgspec import structs

from backup import schedule
from backup.catalog.signing import Keys
from cluster.analysis import revision_bump
from cluster.model import versions
from etcd.client.comparison import HashKV
from etcd.client.responses import MAX_LAST_KEY_BYTES, LastWrite
from machine import codec, untrusted

FORMAT = 1
SUFFIXES = {"": ".db", "zstd": ".db.zst", "gzip": ".db.gz"}
ID = re.compile(r"[0-9]{8}T[0-9]{6}Z-g[0-9]{1,20}-r[0-9]{1,20}-[0-9a-f]{6}")
KIND = "manifest"  # the document kind in a manifest's signature
MAX_BYTES = 256 * 1024  # enough for the names of a thousand members
MAX_TIMESTAMP = 32503680000.0  # seconds since the epoch: the year 3000
_MAX_DAMAGE = 1000  # characters
MAX_DURATION = 100 * 86400.0  # seconds; the longest plausible time to take a backup
# Matches the name of a backup's snapshot or manifest, or of an unfinished upload. On stores that
# can rename objects, rclone and `Remote.put` first upload to a name that ends in `.partial`.
FILE = re.compile(rf"({ID.pattern})(\.db|\.db\.zst|\.db\.gz|\.json|\.[0-9a-z.]{{1,60}}\.partial)")


class IdParts(NamedTuple):
    """What a backup's ID says, even without its manifest. `time` is in `format_time`'s form."""

    time: str
    generation: int
    revision: int


class Manifest(msgspec.Struct, frozen=True):
    """The description of a backup. Times are in seconds since the epoch.

    Attributes:
        id: unique in its folder. It starts with the time, so IDs sort by age.
        file: the name of the snapshot object.
        cluster_id: etcd's cluster ID; hexadecimal in JSON.
        generation: the generation number in the stamp of the data, which rises with each restore
            or recovery. It is 0 if the unit that took the backup had no running member.
        token: the `--initial-cluster-token` of that generation.
        revision: the newest revision in the snapshot.
        raft_index: the applied raft index when the backup was taken.
        etcd_version: the version of the member that it was taken from.
        storage_version: the database's schema version; "" before etcd 3.6.
        size: bytes of the uncompressed snapshot.
        sha256: the SHA-256 of the uncompressed snapshot.
        stored_size: bytes of the object on the remote.
        stored_sha256: the SHA-256 of the object on the remote.
        compression: "", `zstd` or `gzip`.
        keys: the number of live keys, or 0 if they were not counted.
        members: the members' names.
        taken_by: the unit that took the backup.
        taken_at: when the backup started.
        duration: seconds from the start of the snapshot to the end of its upload.
        hash: etcd's HashKV at `revision`, or 0 if it is unknown.
        hash_compacted: the compact revision that `hash` was computed with.
        verified_at: when the backup was last verified, or None.
        extra_state: what the snapshot holds in addition to keys: `authentication`, `alarms`, both,
            or "".
        highest_revision: the highest etcd revision that the application knew of, at least
            `revision`. It is 0 in manifests that earlier versions of the charm wrote.
        full_size: the snapshot's size in bytes before its free pages were removed, or 0 if
            removing them was not requested.
        archive_verified_at: when replaying the archive from the previous backup last reproduced
            this backup exactly, or None.
        compacted: the oldest revision that the snapshot holds completely, or 0 if it is unknown.
        auth_revision: etcd's counter of changes to users and roles, or 0 if it is unknown.
        compared: whether the verification found the same data as in the cluster. False means that
            the backup was only restored. None means that it is not verified, or that the release
            which verified it did not record this.
        cluster_hash: the hash that the members had at `revision`, which a verification must find.
            None if they have not been compared with the backup.
        confirmed_members: the hexadecimal IDs of a majority of members that had that hash. If no
            majority agreed, this is empty, and any hash is only that of some member.
        differing_members: the hexadecimal IDs of the members whose data was in doubt.
        source_confirmed: the member that the backup was taken from was in that majority.
        damage: why the last verification found the backup damaged, or "".
        last_write: identifies the history that the backup is part of, or None if it is unknown.
        on_demand: an operator asked for it, so retention keeps it for a while.
        source_member: the ID of the member that sent the snapshot, if the comparison with the
            others was left to a verification, and otherwise 0; hexadecimal in JSON.
    """

    id: str
    file: str
    cluster_id: int
    generation: int
    token: str
    revision: int
    raft_index: int
    etcd_version: str
    storage_version: str
    size: int
    sha256: str
    stored_size: int
    stored_sha256: str
    compression: str
    keys: int
    members: tuple[str, ...]
    taken_by: str
    taken_at: float
    duration: float
    hash: int = 0
    hash_compacted: int = 0
    verified_at: float | None = None
    extra_state: str = ""
    highest_revision: int = 0
    full_size: int = 0
    archive_verified_at: float | None = None
    compacted: int = 0
    auth_revision: int = 0
    compared: bool | None = None
    cluster_hash: HashKV | None = None
    confirmed_members: tuple[str, ...] = ()
    differing_members: tuple[str, ...] = ()
    source_confirmed: bool = False
    damage: str = ""
    last_write: LastWrite | None = None
    on_demand: bool = False
    source_member: int = 0

    @property
    def awaits_comparison(self) -> bool:
        """Whether `create-backup` has left the comparison with the members to a verification."""
        return bool(self.source_member) and not (self.verified_at or self.doubt)

    @property
    def is_disputed(self) -> bool:
        """Whether the members held different data, and no majority has vouched for this backup."""
        return bool(self.differing_members) and not (self.source_confirmed or self.compared)

    @property
    def doubt(self) -> str:
        """Why this backup may hold wrong data, or "" if it is sound as far as is known."""
        if self.damage:
            return "it failed verification"
        return "the members held different data when it was taken" if self.is_disputed else ""

    @property
    def agreed_hash(self) -> HashKV | None:
        """The hash that a majority had at `revision`, or None if that was not recorded."""
        tie = self.differing_members and not self.confirmed_members
        recorded = self.cluster_hash
        return recorded if recorded and recorded.revision == self.revision and not tie else None

    def with_damage(self, error: Exception) -> Manifest:
        """Return this manifest with the result of a verification that found the backup damaged."""
        damage = untrusted.printable(str(error), _MAX_DAMAGE) or "it is damaged"
        return structs.replace(self, damage=damage, verified_at=None, compared=None)

    @property
    def database_size(self) -> int:
        """The size in bytes of the member's database when the backup was taken."""
        return self.full_size or self.size

    @property
    def oldest_revision(self) -> int:
        """The oldest revision that can be restored from this backup."""
        if self.compacted:
            return self.compacted
        return max(self.hash_compacted, 1) if self.hash else self.revision

    def contradicts(self, write: LastWrite | None) -> bool:
        """Return whether `write` cannot be the last one up to `revision` in this backup's history.

        A compaction up to that revision may have removed a deletion, but it keeps a put.
        """
        if write is None or self.last_write is None:
            return False
        may_be_removed = not write.digest and self.oldest_revision >= self.revision
        return write != self.last_write and not may_be_removed

    def has_same_minor(self, version: str) -> bool:
        """Return whether the backup is from the same minor etcd version as `version`."""
        return versions.minor_of(self.etcd_version) == versions.minor_of(version)

    def to_json(self, keys: Keys | None = None, now: float = 0.0) -> str:
        """Return the manifest as it is stored on the remote.

        Without `keys` it is unsigned. The Unix time `now` determines which key signs.
        """
        raw = {"format": FORMAT, **_MANIFEST.to_object(self), "taken": format_time(self.taken_at)}
        return dump_document(keys.sign(KIND, raw, now) if keys else raw)

    @classmethod
    def from_json(cls, text: str) -> Manifest:
        """Parse and validate a manifest.

        Raises:
            ValueError: the manifest is malformed, or has an unknown format.
        """
        values = load_document(text)
        took = values.get("duration")
        if isinstance(took, (int, float)) and not 0 <= took <= MAX_DURATION:
            # Earlier charm revisions stored an impossible duration after a clock change.
            values["duration"] = 0.0
        manifest = _MANIFEST.read(values)
        if problem := _problem(manifest):
            raise ValueError(problem)
        return manifest


_HASH = codec.Form(re.compile(r"[0-9a-f]{64}"))
_MANIFEST = codec.Codec(
    Manifest,
    {
        "cluster_id": codec.Form(hexadecimal=True),
        "source_member": codec.Form(hexadecimal=True),
        "sha256": _HASH,
        "stored_sha256": _HASH,
        "members": codec.Form(max_length=256, max_items=10_000),
        "damage": codec.Form(sanitize=True, max_length=_MAX_DAMAGE),
        "key": codec.Form(re.compile("([0-9a-f]{2})+"), max_length=2 * MAX_LAST_KEY_BYTES),
        "taken_at": codec.Form(maximum=MAX_TIMESTAMP),
        "verified_at": codec.Form(maximum=MAX_TIMESTAMP),
        "archive_verified_at": codec.Form(maximum=MAX_TIMESTAMP),
        "duration": codec.Form(maximum=MAX_DURATION),
        "hash_compacted": codec.Form(minimum=-1),  # etcd reports -1 before the first compaction
        "compact_revision": codec.Form(minimum=-1),  # in `cluster_hash`
    },
    otherwise=codec.Form(max_length=256),
    names={
        "verified_at": "proven_at",
        "extra_state": "carries",
        "highest_revision": "high",
        "archive_verified_at": "archive_proven_at",
    },
)


def dump_document(values: dict[str, Any]) -> str:
    """Return a manifest, a pin or an owner record as it is stored on the remote."""
    return json.dumps({"format": FORMAT, **values}, indent=2, sort_keys=True) + "\n"


def load_document(text: str) -> dict[str, Any]:
    """Parse the output of `dump_document`. Raise `ValueError` if it is malformed or too new."""
    values = untrusted.json_object(text, MAX_BYTES, depth=4)
    if values.get("format") != FORMAT:
        named = repr(values.get("format"))[:40]
        raise ValueError(f"its format is {named}, but this charm reads only format {FORMAT}")
    return values


def _problem(manifest: Manifest) -> str:
    """Return why a parsed manifest is invalid, or "" if it is valid."""
    if not ID.fullmatch(manifest.id):
        return f"its ID {manifest.id[:80]!r} is malformed"
    if manifest.compression not in SUFFIXES:
        return f"its compression {manifest.compression[:20]!r} is not supported"
    if manifest.file != manifest.id + SUFFIXES[manifest.compression]:
        return "its file name does not match its ID"
    if max(manifest.revision, manifest.highest_revision) >= revision_bump.LIMIT:
        return "its revision is implausibly high"
    return ""


def new_id(taken_at: float, generation: int, revision: int) -> str:
    """Return a backup ID: time, generation, revision, and six random digits for uniqueness."""
    utc = format_time(taken_at).replace("-", "").replace(":", "")
    return f"{utc}-g{generation}-r{revision}-{secrets.token_hex(3)}"


def parse_id(backup_id: str) -> IdParts:
    """Return what a backup ID says. Raise `ValueError` if it is malformed."""
    if not ID.fullmatch(backup_id):
        raise ValueError(f"{backup_id[:80]!r} is not a backup ID")
    at, generation, revision, _ = backup_id.split("-")
    time = f"{at[:4]}-{at[4:6]}-{at[6:11]}:{at[11:13]}:{at[13:]}"
    return IdParts(time, int(generation[1:]), int(revision[1:]))


def format_time(seconds: float) -> str:
    """Format seconds since the epoch as UTC, such as `2026-11-21T02:08:49Z`."""
    utc = datetime.datetime.fromtimestamp(int(seconds), tz=datetime.UTC)
    return utc.strftime("%Y-%m-%dT%H:%M:%SZ")


def plausible_time(manifest: Manifest, stored: float) -> float:
    """Return when a backup was taken, correcting for a fast clock on the unit that took it.

    `stored` is the Unix time of the upload by the store's clock, or 0 if it is unknown. A backup
    cannot have been taken after its upload. So if the manifest's time is later than `stored` by
    more than the tolerated clock skew, return `stored` instead.
    """
    late = stored and manifest.taken_at > stored + schedule.MAX_CLOCK_SKEW
    return stored if late else manifest.taken_at
