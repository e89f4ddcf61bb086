"""Build the list of a cluster's backups from the objects in its folder."""

from __future__ import annotations

import contextlib
import functools
import math
import os
import pathlib
import re
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec
from msgspec import structs

import records
from backup import schedule
from backup.catalog import editions, signing
from backup.catalog import manifest as backup_manifest
from backup.catalog import owner as catalog_owner
from backup.catalog import pins as catalog_pins
from backup.catalog.manifest import Manifest
from backup.catalog.owner import Deletions, Heartbeat, Move
from backup.catalog.pins import BackupPin
from backup.catalog.signing import Keys
from backup.remote import lsjson
from backup.remote.encryption import Encryption
from machine import files, untrusted

SNAPSHOTS = "snapshots"
LEFTOVER_AGE = 86400.0  # seconds after which a file without a manifest counts as a failed upload
_MOVE_DELAY = 60.0  # seconds for which a keeper may still write to a folder that was left
_VERIFICATION_FIELDS = (
    *("verified_at", "archive_verified_at", "compared", "damage", "differing_members"),
    *("keys", "hash", "hash_compacted", "cluster_hash"),
)
_MAX_PROBLEMS = 50  # further problems are only counted
DOCUMENTS = (catalog_owner.FILE, catalog_owner.MOVE_FILE, catalog_owner.DELETIONS_FILE)
"""The documents that are about the whole folder."""
# The temporary name of one of those, or of a heartbeat, during its upload.
_PARTIAL_OWNER = re.compile(r"(owner|moved|deleted|heartbeat)([.-][0-9a-z.-]{1,80}\.partial)")
REVERTED = "reverted-{:x}"  # the name of the object that puts a cluster ID in `Listing.reverted`
_UNDECRYPTABLE = "it needs another passphrase, in the field previous of backup-passphrase"
_REVERTED = re.compile(r"reverted-([0-9a-f]{1,16})")


class Location(msgspec.Struct, frozen=True):
    """The unit that has a local snapshot, and the path of its file there."""

    unit: str
    path: str


class Listing(records.PartlyCompared, frozen=True, dict=True):
    """The backups in one place: a cluster's folder, or the units' disks (`backup.local.catalog`).

    Times are in seconds since the epoch.

    Attributes:
        manifests: the complete backups, in the order of `sort_newest_first`.
        problems: a message for each problem found in the folder.
        leftovers: names of the editions of deleted manifests, and of objects from failed uploads,
            relative to the folder. The latter are over a day old by this unit's clock and the
            store's.
        times: maps each backup's ID to the time at which it was taken. See `plausible_time`.
        authentic: IDs of the backups whose manifests this application signed.
        store_time: the modification time of the newest object, or 0 if the store reports none.
        owner: the folder's owner, or None if owner.json is missing or unreadable.
        has_owner_file: owner.json exists, even if it is unreadable.
        pins: maps the ID of each pinned backup to the record of who pinned it and why. Retention
            neither counts nor deletes pinned backups.
        archive_bases: IDs of the backups that the change archive starts from. They are kept.
        copied: IDs of the backups on the secondary remote, or None if that is unknown.
        secondary_only: IDs of the backups that only the secondary remote has.
        locked: IDs of expired copies that the secondary remote has not deleted.
        primary_error: why the primary remote could not be listed, or "". If it is set, only copies
            are listed.
        unreadable: IDs of backups that may exist, but whose manifests cannot be read.
        heartbeat: the owner's last heartbeat.
        stored_ids: IDs of the backups that have any object in the folder, even a damaged one.
        reverted: IDs of the clusters that went back in time. See `backup.continuity.reverted`.
        local: the location of each local snapshot, by ID. It is empty for a folder on a remote.
        signers: the name of the key that each backup claims to be signed with, by ID.
        written_at: when each object was last written by the store's clock, or 0, by its name.
        foreign: IDs of the clusters whose backups are not this application's. Retention never
            deletes them. Only `backup.continuity.assessment` sets this and `forked`.
        forked: IDs of the backups on the secondary remote that belong to another history.
        encryption: how each backup is encrypted, by ID, if that differs from new backups.
        owner_is_outdated: owner.json is not encrypted like new objects. Nothing else would
            replace it, so its owner must write it again.
        move: where the backups continue, if the folder was left and has not been used since.
        old_heartbeats: the names of the superseded heartbeats, oldest first. See `Heartbeat.name`.
        deletions: the losses of backups that the operator intended.
    """

    NOT_COMPARED = ("listed_at", "stored_ids", "signers", "written_at")

    manifests: tuple[Manifest, ...]
    problems: tuple[str, ...] = ()
    leftovers: tuple[str, ...] = ()
    times: Mapping[str, float] = msgspec.field(default_factory=dict[str, float])
    authentic: frozenset[str] = frozenset()
    store_time: float = 0.0
    owner: catalog_owner.FolderOwner | None = None
    has_owner_file: bool = False
    pins: Mapping[str, BackupPin] = msgspec.field(default_factory=dict[str, BackupPin])
    archive_bases: frozenset[str] = frozenset()
    copied: frozenset[str] | None = None
    secondary_only: frozenset[str] = frozenset()
    locked: frozenset[str] = frozenset()
    primary_error: str = ""
    unreadable: frozenset[str] = frozenset()
    heartbeat: Heartbeat = msgspec.field(default_factory=Heartbeat)
    listed_at: float = 0.0
    stored_ids: frozenset[str] = frozenset()
    reverted: frozenset[int] = frozenset()
    local: Mapping[str, Location] = msgspec.field(default_factory=dict[str, Location])
    signers: Mapping[str, str] = msgspec.field(default_factory=dict[str, str])
    written_at: Mapping[str, float] = msgspec.field(default_factory=dict[str, float])
    foreign: frozenset[int] = frozenset()
    forked: frozenset[str] = frozenset()
    encryption: Mapping[str, Encryption] = msgspec.field(default_factory=dict[str, Encryption])
    owner_is_outdated: bool = False
    move: Move | None = None
    old_heartbeats: tuple[str, ...] = ()
    deletions: Deletions = msgspec.field(default_factory=Deletions)

    def signer_of(self, manifest: Manifest) -> str:
        """Return the name of the key that a backup claims to be signed with, or ""."""
        return self.signers.get(manifest.id, "")

    def doubt(self, manifest: Manifest) -> str:
        """Return why only its ID may choose a backup for a restore, or "" if it is sound."""
        if manifest.id in self.forked:
            return "it is from before the cluster went back in time"
        return manifest.doubt

    def time_of(self, manifest: Manifest) -> float:
        """Return when a backup was taken, in seconds since the epoch."""
        return self.times.get(manifest.id, manifest.taken_at)

    def encrypted_as(self, wanted: Encryption) -> list[str]:
        """Return the IDs of the backups with an outdated encryption, oldest first."""
        listed = self.unreadable.union(m.id for m in self.manifests)
        return sorted(each for each in listed if self.encryption.get(each) is wanted)

    def copy_state(self, wanted: str) -> str:
        """Return the state of a backup's copy on the secondary remote, or "" if it is unknown.

        The state is `yes`, `no`, `only` (the primary remote no longer has the backup) or `locked`
        (the copy has expired, but the store does not delete it).
        """
        if self.copied is None:
            return ""
        if wanted in self.locked:
            return "locked"
        if wanted in self.secondary_only and not self.primary_error:
            return "only"
        return "yes" if wanted in self.copied else "no"

    def with_backup(self, manifest: Manifest) -> Listing:
        """Return a copy of this listing that includes the given backup.

        The backup is marked as authentic, so this application must have just stored or updated it.
        """
        others = tuple(m for m in self.manifests if m.id != manifest.id)
        if len(others) < len(self.manifests):
            manifests = tuple(manifest if m.id == manifest.id else m for m in self.manifests)
        else:
            manifests = (manifest, *others)
        return structs.replace(
            self,
            manifests=manifests,
            authentic=self.authentic | {manifest.id},
            stored_ids=self.stored_ids | {manifest.id},
        )

    def with_owner(self, owner: catalog_owner.FolderOwner) -> Listing:
        """Return a copy of this listing with the owner file that was just written."""
        return structs.replace(self, owner=owner, has_owner_file=True, owner_is_outdated=False)

    def without(self, ids: Collection[str]) -> Listing:
        """Return this listing without the given backups."""
        kept = tuple(m for m in self.manifests if m.id not in ids)
        return structs.replace(self, manifests=kept, authentic=self.authentic - frozenset(ids))

    def expired_ids(self, retention: schedule.Retention, now: float) -> frozenset[str]:
        """Return the IDs of the backups that the retention policy would delete.

        `now` is a Unix time. The store's time is used if it is earlier, so that a fast clock on
        this unit cannot expire backups.
        """
        guarded = self.protected_backup  # search only once: there may be years of backups
        now = min(now, self.store_time or now)

        def select(backups: Iterable[Manifest]) -> frozenset[str]:
            unpinned = (m for m in backups if m.id not in self.pins)
            points = (
                schedule.RetentionFacts(m.id, self.time_of(m), m is guarded) for m in unpinned
            )
            return retention.select_expired(points, now)

        # A backup that may be damaged expires as usual, but never takes a sound one's place.
        unsound = {m.id for m in self.own if self.doubt(m)}
        expired = select(m for m in self.own if m.id not in unsound)
        if unsound:
            expired |= select(self.own) & unsound
        return expired - self.archive_bases

    @functools.cached_property
    def cluster_ids(self) -> frozenset[int]:
        """The IDs of the clusters that have a backup."""
        return frozenset(m.cluster_id for m in self.manifests)

    @functools.cached_property
    def own(self) -> list[Manifest]:
        """The backups that are not `foreign`, newest first."""
        return [m for m in self.manifests if m.cluster_id not in self.foreign]

    @functools.cached_property
    def sound(self) -> list[Manifest]:
        """The backups that nothing casts doubt on, newest first."""
        return [m for m in self.manifests if not self.doubt(m)]

    @functools.cached_property
    def signed(self) -> list[Manifest]:
        """The backups that this application signed, newest first.

        Each restore starts far above all earlier revisions, so this order needs no clock.
        """
        signed = (m for m in self.manifests if m.id in self.authentic)
        return sorted(signed, key=lambda m: m.revision, reverse=True)

    @property
    def last_written(self) -> int:
        """When the folder's owner last stored a backup or a heartbeat, or 0 if it never did."""
        stored = (self.time_of(m) + m.duration for m in self.manifests)
        return int(max([self.heartbeat.at, *stored]))

    @property
    def highest_revision(self) -> int:
        """The highest revision that any backup records, or 0 if there are no backups.

        If this application signed some of the backups, the unsigned backups are ignored. A
        restored cluster starts above this revision, so a forged manifest with a huge revision
        could leave the cluster no revision numbers to use. Ignoring unsigned backups is safe,
        because the newest signed backup covers all earlier revisions.
        """
        return max(
            (max(m.highest_revision, m.revision) for m in self.signed or self.manifests), default=0
        )

    @property
    def protected_backup(self) -> Manifest | None:
        """The backup that is never deleted, or None if no backup is verified.

        This is the newest verified backup that this application signed. If there is no such
        backup, it is the newest backup whose unsigned manifest says that it was verified.
        """
        return next(filter(self._is_verified, (*self.signed, *(self.own or self.manifests))), None)

    def _is_verified(self, manifest: Manifest) -> bool:
        return manifest.verified_at is not None and not self.doubt(manifest)


def build_listing(
    entries: Iterable[lsjson.RemoteObject],
    texts: Mapping[str, str],
    now: float,
    keys: Keys | None = None,
) -> Listing:
    """Build a `Listing` from a folder's objects and the manifests downloaded from it.

    Args:
        entries: all objects below `snapshots/`, with names relative to it.
        texts: the contents of the `.json` objects that could be read, by name.
        now: seconds since the epoch.
        keys: the application's signing keys. Without them, no backup is authentic.
    """
    objects = {entry.name: entry for entry in entries}
    clock = max((entry.modified for entry in objects.values()), default=0.0)
    orphans = _list_orphans(objects)
    changes = editions.pop_all(objects)
    documents = {name: objects.pop(name) for name in DOCUMENTS if name in objects}
    documents |= {name: changes[name][0] for name in DOCUMENTS if name in changes}
    contents = {name: texts.get(entry.name, "") for name, entry in documents.items()}
    claimed = documents.get(catalog_owner.FILE)
    heartbeat, old_heartbeats = _pop_heartbeats(objects, texts, now)
    found: list[Manifest] = []
    problems: list[str] = []
    unread: list[str] = []
    owner: catalog_owner.FolderOwner | None = None
    written_at = {name: entry.modified for name, entry in objects.items()}
    pins = catalog_pins.pop_pins(objects, texts)
    reverted = _pop_reverted(objects)
    if claimed and claimed.is_readable:
        try:
            owner = catalog_owner.FolderOwner.from_json(contents[catalog_owner.FILE])
        except ValueError as error:
            problems.append(
                f"{catalog_owner.FILE}, which names the folder's owner, is invalid: {error}"
            )
    for name in sorted(objects):
        match = _match_name(name)
        if not match:
            problems.append(
                f"{untrusted.printable(name, 80)} is not part of a backup, and is ignored"
            )
        elif match[2] == ".json":
            try:
                found.append(_complete_manifest(name, objects, texts))
            except ValueError as error:
                problems.append(f"{match[1]} cannot be used: {error}")
                unread += [match[1]] if isinstance(error, _UnreadableError) else []
    stored_ids = frozenset(m[1] for m in map(backup_manifest.FILE.fullmatch, objects) if m)
    problems += (
        f"backup {each} is incomplete, but it is pinned, so its files are kept until you run "
        "unpin-backup"
        if each in stored_ids
        else f"the pinned backup {each} is gone. A pin does not protect against the store's "
        "expiry rules. Run unpin-backup"
        for each in sorted(pins.keys() - {manifest.id for manifest in found})
    )
    ids = {name[: -len(".json")] for name in objects if name.endswith(".json")} | pins.keys()
    leftovers = [f"{SNAPSHOTS}/{name}" for name in orphans]
    for name, entry in sorted(objects.items()):
        match = _match_name(name)
        if not match or match[2] == ".json":
            continue
        if match[1] in ids and not name.endswith(".partial"):
            continue
        if entry.modified and min(now, clock) - entry.modified > LEFTOVER_AGE:
            leftovers.append(f"{SNAPSHOTS}/{name}")
            problems.append(f"{name} has no manifest: it was left by a failed upload")
        else:
            problems.append(f"{name} has no manifest yet: its upload is in progress or failed")
    problems += (
        f"backup {m.id} is in the storage class {objects[m.file].archive_class}, which cannot be "
        f"read directly. Retrieve {m.file} with your storage provider before you restore or "
        "verify the backup"
        for m in found
        if objects[m.file].archive_class
    )
    times = {m.id: backup_manifest.plausible_time(m, objects[m.file].modified) for m in found}
    problems += filter(None, (_time_problem(m, times[m.id], now) for m in found))
    if len(problems) > _MAX_PROBLEMS:
        problems[_MAX_PROBLEMS:] = [
            f"{len(problems) - _MAX_PROBLEMS} more objects on the remote have problems"
        ]
    signatures = {m.id: _read_signature(texts[f"{m.id}.json"], keys) for m in found}
    signers = {backup_id: signer for backup_id, (signer, _) in signatures.items()}
    found = [
        _add_verification(m, changes, texts, keys if signatures[m.id][1] else None) for m in found
    ]
    return Listing(
        sort_newest_first(found, times, now, signers),
        tuple(problems),
        tuple(leftovers),
        times,
        frozenset(backup_id for backup_id, (_, valid) in signatures.items() if valid),
        clock,
        owner,
        claimed is not None,
        pins,
        unreadable=frozenset(unread),
        heartbeat=heartbeat,
        listed_at=now,
        stored_ids=stored_ids,
        reverted=reverted,
        signers=signers,
        written_at=written_at,
        encryption=_find_outdated(objects),
        owner_is_outdated=claimed is not None and claimed.encryption is not Encryption.CURRENT,
        move=_read_move(contents, max([heartbeat.at, *times.values()])),
        old_heartbeats=old_heartbeats,
        deletions=Deletions.from_json(contents.get(catalog_owner.DELETIONS_FILE, ""), keys),
    )


def _list_orphans(objects: Collection[str]) -> list[str]:
    """Return the editions of the manifests that are gone."""
    groups = editions.group(objects).items()
    gone = (names for plain, names in groups if plain not in objects and _is_manifest(plain))
    return [name for names in gone for name in names]


def _is_manifest(name: str) -> bool:
    return bool(backup_manifest.ID.fullmatch(name.removesuffix(".json")))


def _pop_heartbeats(
    objects: dict[str, lsjson.RemoteObject], texts: Mapping[str, str], now: float
) -> tuple[Heartbeat, tuple[str, ...]]:
    """Remove the heartbeats from `objects`. Return the last one, and `Listing.old_heartbeats`."""
    beats = {name: beat for name in objects if (beat := Heartbeat.from_name(name))}
    if plain := objects.get(catalog_owner.HEARTBEAT_FILE):
        beats[plain.name] = Heartbeat.from_json(texts.get(plain.name, ""), plain.modified or now)
    # The store's clock comes first, so that a unit's wrong clock leaves no lasting heartbeat.
    order = sorted((objects.pop(name).modified, beat.at, name) for name, beat in beats.items())
    names = [name for _, _, name in order]
    old = tuple(name for name in names[:-1] if name != catalog_owner.HEARTBEAT_FILE)
    return (beats[names[-1]] if names else Heartbeat()), old


def _add_verification(
    backup: Manifest,
    changes: Mapping[str, list[lsjson.RemoteObject]],
    texts: Mapping[str, str],
    keys: Keys | None,
) -> Manifest:
    """Return a manifest with the results in its newest valid edition among `changes`.

    `keys` must have signed that edition, if any are given. An edition changes nothing else, so
    whoever can only add objects cannot replace a backup.
    """
    for entry in changes.get(f"{backup.id}.json", ()):
        text = texts.get(entry.name, "")
        with contextlib.suppress(ValueError):
            edition = Manifest.from_json(text)
            if edition.id == backup.id and (not keys or _read_signature(text, keys)[1]):
                results = {name: getattr(edition, name) for name in _VERIFICATION_FIELDS}
                return structs.replace(backup, **results)
    return backup


def _read_move(texts: Mapping[str, str], used_at: float) -> Move | None:
    """Return `Listing.move`. `used_at` is the time of the last backup or heartbeat."""
    with contextlib.suppress(ValueError):
        move = Move.from_json(texts.get(catalog_owner.MOVE_FILE, ""))
        return move if used_at <= move.at + _MOVE_DELAY else None
    return None


def _find_outdated(objects: Mapping[str, lsjson.RemoteObject]) -> dict[str, Encryption]:
    """Return `Listing.encryption`. The snapshot counts, because a manifest may be rewritten."""
    matches = filter(None, map(backup_manifest.FILE.fullmatch, objects))
    found = ((match[1], objects[match[0]].encryption) for match in matches if match[2] != ".json")
    return {each: state for each, state in found if state is not Encryption.CURRENT}


def _pop_reverted(objects: dict[str, lsjson.RemoteObject]) -> frozenset[int]:
    """Remove the `REVERTED` objects from `objects`, and return their cluster IDs."""
    matches = [match for match in map(_REVERTED.fullmatch, objects) if match]
    for match in matches:
        del objects[match[0]]
    return frozenset(int(match[1], 16) for match in matches)


def _match_name(name: str) -> re.Match[str] | None:
    """Match an object name that the charm creates. The groups are its stem and its suffix."""
    return backup_manifest.FILE.fullmatch(name) or _PARTIAL_OWNER.fullmatch(name)


def _time_problem(manifest: Manifest, at: float, now: float) -> str:
    """Return a message if a backup's time is implausible, otherwise ""."""
    if at != manifest.taken_at:
        ahead = format_duration(manifest.taken_at - at)
        return (
            f"backup {manifest.id} is dated {ahead} after its upload, so the clock of "
            f"{manifest.taken_by} was wrong. The upload time is used as the time of the backup"
        )
    if at > now + schedule.MAX_CLOCK_SKEW:
        return (
            f"{manifest.id} is dated {format_duration(at - now)} in the future. Check the clocks "
            f"of this unit and of {manifest.taken_by}"
        )
    return ""


def sort_newest_first(
    manifests: Sequence[Manifest],
    times: Mapping[str, float],
    now: float,
    signers: Mapping[str, str],
) -> tuple[Manifest, ...]:
    """Sort backups newest first, keeping the backups of each cluster ID together.

    Clusters are ordered by the time of their last backup, ignoring times in the future. But each
    restore starts above all earlier revisions, so the clusters of one signing key need no clock. A
    cluster's backups are ordered by revision. The exception is manifests without
    `highest_revision`, which the first charm revision wrote. Its recovery kept the cluster ID and
    could lower the revision, so these are ordered by generation first, and count as older than all
    others.
    """
    valid = {
        m.id: at if (at := times[m.id]) <= now + schedule.MAX_CLOCK_SKEW else 0.0
        for m in manifests
    }
    last: dict[int, float] = {}
    reached: dict[int, int] = {}
    signed_until: dict[str, float] = {}
    for m in sorted(manifests, key=lambda m: m.highest_revision):
        at = valid[m.id]
        if (signer := signers.get(m.id)) and m.highest_revision:
            at = signed_until[signer] = max(signed_until.get(signer, 0.0), at)
        last[m.cluster_id] = max(last.get(m.cluster_id, 0.0), at)
        reached[m.cluster_id] = m.highest_revision

    def position(m: Manifest) -> tuple[float, int, int, float, int, float, str]:
        generation = math.inf if m.highest_revision else m.generation
        cluster = last[m.cluster_id], reached[m.cluster_id], m.cluster_id
        return *cluster, generation, m.revision, valid[m.id], m.id

    return tuple(sorted(manifests, key=position, reverse=True))


def _read_signature(text: str, keys: Keys | None) -> tuple[str, bool]:
    """Return the name of a valid manifest's signing key, and whether one of `keys` signed it."""
    document = backup_manifest.load_document(text)
    valid = bool(keys and keys.verify(backup_manifest.KIND, document))
    return signing.read_signer(document), valid


def format_duration(seconds: float) -> str:
    """Format a duration for people: `42 s`, `12 min`, `5 h`, `3 days`."""
    for limit, unit, size in ((120, "s", 1), (7200, "min", 60), (172800, "h", 3600)):
        if seconds < limit:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds / 86400:.0f} days"


class _UnreadableError(ValueError):
    """A manifest exists but cannot be read. Its backup may still be intact."""


def _complete_manifest(
    name: str, objects: Mapping[str, lsjson.RemoteObject], texts: Mapping[str, str]
) -> Manifest:
    """Return the manifest with this object name, if its backup is complete.

    Raises:
        ValueError: the backup is incomplete or unusable.
    """
    if not objects[name].is_readable:
        raise _UnreadableError(_UNDECRYPTABLE)
    if name not in texts and objects[name].archive_class:
        raise _UnreadableError(
            f"its manifest is in the storage class {objects[name].archive_class}, which "
            "cannot be read directly. Restore the object with your storage provider, and exclude "
            "this folder from the bucket's lifecycle transitions"
        )
    if name not in texts:
        raise _UnreadableError("its manifest cannot be read")
    try:
        manifest = Manifest.from_json(texts[name])
    except ValueError as error:
        raise _UnreadableError(f"its manifest is invalid: {error}") from error
    if f"{manifest.id}.json" != name:
        raise ValueError("its manifest belongs to another backup")
    stored = objects.get(manifest.file)
    if stored is None:
        raise ValueError(f"its snapshot {manifest.file} is missing")
    if not stored.is_readable:
        raise _UnreadableError(_UNDECRYPTABLE)
    if stored.size not in (manifest.stored_size, -1):
        raise ValueError(
            f"its snapshot {manifest.file} has {stored.size} bytes instead of "
            f"{manifest.stored_size}"
        )
    return manifest


def read_cached(path: pathlib.Path) -> str | None:
    """Return the text of a cached manifest, or None if it is too large or not a regular file."""
    with contextlib.suppress(OSError), files.open_file(path) as descriptor:
        if os.fstat(descriptor).st_size <= backup_manifest.MAX_BYTES:
            return os.read(descriptor, backup_manifest.MAX_BYTES).decode(errors="replace")
    return None
