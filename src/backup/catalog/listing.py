"""The backups of one cluster, as they can be trusted: chosen from, judged, put in order."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import re
from typing import TYPE_CHECKING

from backup import schedule
from backup.catalog import manifest as backup_manifest
from backup.catalog import owner as catalog_owner
from backup.catalog import pins as catalog_pins
from backup.catalog.manifest import Manifest
from backup.catalog.pins import Pin
from backup.catalog.signing import Keys
from backup.remote import lsjson
from machine import files, untrusted
from machine.untrusted import OutsideError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Collection, Iterable, Mapping

SNAPSHOTS = "snapshots"
LEFTOVER = 86400.0  # seconds after which a file without a manifest is no upload under way
_TOLD = 50  # problems that are told one by one
_CLAIM = re.compile(
    rf"({re.escape(catalog_owner.FILE)})(\.[0-9a-z.]{{1,60}}\.partial)"
)  # as it is written


@dataclasses.dataclass(frozen=True)
class Listing:
    """What a folder holds.

    Attributes:
        manifests: the complete backups, newest first; within a cluster by generation and revision.
        problems: one sentence for each thing that is not as it should be.
        leftovers: names below the folder that unfinished uploads left, over a day old by the
            store's clock where that is behind.
        times: when each was taken, by id, seconds since the epoch: as its manifest says, or when
            the store got it where the manifest names a later time.
        authentic: ids of those whose manifest this application wrote.
        clock: the store's clock when the newest object was stored, 0 when it does not tell.
        owner: whose folder it is, None where nobody has claimed it.
        claimed: somebody has, also where what says so cannot be read.
        pins: who pinned which backup, by id: retention neither counts nor removes those.
        needed: ids of those that the archive of changes begins from, which stay.
        copied: ids of those that have a copy on a second remote, None where that is not known.
        alone: ids of those that only the second remote has.
        locked: ids of copies that retention does not keep and the second remote does.
        unseen: why only copies are listed, "" where all are.
        unread: ids of backups that may be there: their manifest is, and cannot be read.
    """

    manifests: tuple[Manifest, ...]
    problems: tuple[str, ...] = ()
    leftovers: tuple[str, ...] = ()
    times: Mapping[str, float] = dataclasses.field(default_factory=dict[str, float])
    authentic: frozenset[str] = frozenset()
    clock: float = 0.0
    owner: catalog_owner.Owner | None = None
    claimed: bool = False
    pins: Mapping[str, Pin] = dataclasses.field(default_factory=dict[str, Pin])
    needed: frozenset[str] = frozenset()
    copied: frozenset[str] | None = None
    alone: frozenset[str] = frozenset()
    locked: frozenset[str] = frozenset()
    unseen: str = ""
    unread: frozenset[str] = frozenset()

    def at(self, manifest: Manifest) -> float:
        """When a backup was taken, seconds since the epoch, see `times`."""
        return self.times.get(manifest.id, manifest.taken_at)

    def copy_of(self, wanted: str) -> str:
        """What there is of a backup on the second remote, "" where that is not known.

        `yes`, `no`, `only` where the first one does not have it any more, or `locked` where it
        should be gone as well, and the store holds it.
        """
        if self.copied is None:
            return ""
        if wanted in self.locked:
            return "locked"
        if wanted in self.alone and not self.unseen:
            return "only"
        return "yes" if wanted in self.copied else "no"

    def having(self, manifest: Manifest) -> Listing:
        """This, with a backup of this application that was just stored, or written anew."""
        others = tuple(m for m in self.manifests if m.id != manifest.id)
        if len(others) < len(self.manifests):
            manifests = tuple(manifest if m.id == manifest.id else m for m in self.manifests)
        else:
            manifests = (manifest, *others)
        authentic = self.authentic | {manifest.id}
        return dataclasses.replace(self, manifests=manifests, authentic=authentic)

    def without(self, ids: Collection[str]) -> Listing:
        """This, without backups that were just removed."""
        kept = tuple(m for m in self.manifests if m.id not in ids)
        return dataclasses.replace(self, manifests=kept, authentic=self.authentic - frozenset(ids))

    def doomed(self, retention: schedule.Retention, now: float) -> frozenset[str]:
        """The ids of the backups that retention does not keep.

        Args:
            retention: the rule.
            now: seconds since the epoch. What is too old the store's clock decides where that is
                behind: nothing goes because this unit's is ahead.
        """
        loose = (m for m in self.manifests if m.id not in self.pins)
        guarded = self.guarded  # looked for once: there may be the backups of years
        points = (schedule.Point(m.id, self.at(m), m == guarded) for m in loose)
        return retention.doomed(points, min(now, self.clock or now)) - self.needed

    @property
    def high(self) -> int:
        """The highest revision that any of the backups knows of, 0 without backups.

        Of those of this application only where it has some: its newest knows what those before
        did, and whoever writes to the store could use up the numbers that are left.
        """
        ours = [m for m in self.manifests if m.id in self.authentic]
        return max((max(m.high, m.revision) for m in ours or self.manifests), default=0)

    @property
    def newest(self) -> Manifest | None:
        """The newest backup."""
        return self.manifests[0] if self.manifests else None

    @property
    def proven(self) -> Manifest | None:
        """The newest backup that this application proved: what anybody may write is no proof."""
        mine = (m for m in self.manifests if m.id in self.authentic)
        return next((m for m in mine if m.proven_at is not None), None)

    @property
    def archive_proven(self) -> Manifest | None:
        """The newest backup to which the archive was found to lead."""
        return next((m for m in self.manifests if m.archive_proven_at is not None), None)

    @property
    def guarded(self) -> Manifest | None:
        """The newest proven backup, which is never removed: by its own word where none is ours."""
        told = (m for m in self.manifests if m.proven_at is not None)
        return self.proven or next(told, None)


def select(listing: Listing, wanted: str) -> Manifest:
    """The backup that an operator names: `latest`, `proven`, an id, or a part of one id's.

    A part is the beginning of an id, or the six digits at its end. Where this application proved
    none, `proven` is the newest whose manifest says so: an operator may believe it.

    Raises:
        LookupError: there is none, or more than one, in one sentence.
    """
    newest_first = listing.manifests
    if not wanted:
        raise LookupError("no backup was named: give its id, as list-backups shows it, or latest")
    if listing.unseen and wanted in ("latest", "proven"):
        raise LookupError(
            f"which backup is meant is not known: {listing.unseen}; list-backups shows those that "
            "have a copy: give the id of one"
        )
    if not newest_first:
        raise LookupError("there is no backup on the remote")
    if wanted == "latest":
        return newest_first[0]
    if wanted == "proven":
        if listing.guarded is None:
            raise LookupError("no backup was proven yet: run verify-backup")
        return listing.guarded
    found = [
        m for m in newest_first if m.id.startswith(wanted) or m.id.rpartition("-")[2] == wanted
    ]
    if not found:
        raise LookupError(f"there is no backup {wanted!r}: list-backups shows those there are")
    if len(found) > 1:
        raise LookupError(f"{wanted!r} begins the ids of {len(found)} backups: give more of it")
    return found[0]


def judge(
    entries: Iterable[lsjson.Entry],
    texts: Mapping[str, str],
    now: float,
    keys: Keys | None = None,
) -> Listing:
    """What a listing and the manifests read from it amount to.

    Args:
        entries: all objects below `snapshots/`, by names relative to it.
        texts: contents of the `.json` objects that could be read.
        now: seconds since the epoch.
        keys: the application's, None for somebody who has none.
    """
    there = {entry.name: entry for entry in entries}
    clock = max((entry.modified for entry in there.values()), default=0.0)
    claimed = there.pop(catalog_owner.FILE, None) is not None
    found: list[Manifest] = []
    problems: list[str] = []
    unread: list[str] = []
    owner: catalog_owner.Owner | None = None
    pins = catalog_pins.take(there, texts)
    if claimed:
        try:
            owner = catalog_owner.Owner.from_json(texts.get(catalog_owner.FILE, ""))
        except ValueError as error:
            problems.append(
                f"{catalog_owner.FILE}, which says whose folder this is, is wrong: {error}"
            )
    for name in sorted(there):
        match = _known(name)
        if not match:
            problems.append(f"{untrusted.printable(name, 80)} is not a backup's: left alone")
        elif match[2] == ".json":
            try:
                found.append(_listed(name, there, texts))
            except ValueError as error:
                problems.append(f"{match[1]} cannot be used: {error}")
                unread += [match[1]] if isinstance(error, _UnreadError) else []
    problems += (
        f"{each} is pinned, but is no whole backup: what there is of it stays until unpin-backup"
        for each in sorted(pins.keys() - {manifest.id for manifest in found})
    )
    ids = {name[: -len(".json")] for name in there if name.endswith(".json")} | pins.keys()
    leftovers: list[str] = []
    for name, entry in sorted(there.items()):
        match = _known(name)
        if not match or match[2] == ".json":
            continue
        if match[1] in ids and not name.endswith(".partial"):
            continue
        if entry.modified and min(now, clock) - entry.modified > LEFTOVER:
            leftovers.append(f"{SNAPSHOTS}/{name}")
            problems.append(f"{name} has no manifest: left by an upload that did not end")
        else:
            problems.append(f"{name} has no manifest yet: an upload is under way, or broke off")
    problems += (
        f"{m.id} is in the storage class {there[m.file].archive_class}: retrieve {m.file} in the "
        "store before you restore or verify it"
        for m in found
        if there[m.file].archive_class
    )
    times = {m.id: backup_manifest.taken(m, there[m.file].modified) for m in found}
    problems += filter(None, (_misdated(m, times[m.id], now) for m in found))
    if len(problems) > _TOLD:
        problems[_TOLD:] = [f"{len(problems) - _TOLD} more objects are not as they should be"]
    return Listing(
        ordered(found, times, now),
        tuple(problems),
        tuple(leftovers),
        times,
        frozenset(m.id for m in found if _authentic(texts[f"{m.id}.json"], keys)),
        clock,
        owner,
        claimed,
        pins,
        unread=frozenset(unread),
    )


def _known(name: str) -> re.Match[str] | None:
    """A name that only we give: its first part, and what follows that."""
    return backup_manifest.FILE.fullmatch(name) or _CLAIM.fullmatch(name)


def _misdated(manifest: Manifest, at: float, now: float) -> str:
    """What is wrong with a backup's time, "" for nothing."""
    if at != manifest.taken_at:
        ahead = duration(manifest.taken_at - at)
        return (
            f"{manifest.id} says that it was taken {ahead} after it was stored: the clock of "
            f"{manifest.taken_by} was wrong then, the store's time counts"
        )
    if at > now + schedule.SKEW:
        return (
            f"{manifest.id} lies {duration(at - now)} in the future: the clock of this unit is "
            f"wrong, or that of {manifest.taken_by} was"
        )
    return ""


def ordered(
    manifests: Iterable[Manifest], times: Mapping[str, float], now: float
) -> tuple[Manifest, ...]:
    """Newest first: the cluster that was backed up last, in it by generation and revision.

    A time that lies in the future tells nothing.
    """
    told = {m.id: at if (at := times[m.id]) <= now + schedule.SKEW else 0.0 for m in manifests}
    last: dict[int, float] = {}
    for m in manifests:
        last[m.cluster_id] = max(last.get(m.cluster_id, 0.0), told[m.id])
    return tuple(
        sorted(
            manifests,
            key=lambda m: (
                last[m.cluster_id], m.cluster_id, m.generation, m.revision, told[m.id], m.id
            ),
            reverse=True,
        )
    )  # fmt: skip


def _authentic(text: str, keys: Keys | None) -> bool:
    if not keys:
        return False
    with contextlib.suppress(OutsideError, ValueError):
        return keys.holds(
            backup_manifest.KIND, untrusted.json_object(text, backup_manifest.LARGEST, depth=4)
        )
    return False


def duration(seconds: float) -> str:
    """A stretch of time for people: `42 s`, `12 min`, `5 h`, `3 days`."""
    for limit, unit, size in ((120, "s", 1), (7200, "min", 60), (172800, "h", 3600)):
        if seconds < limit:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds / 86400:.0f} days"


class _UnreadError(ValueError):
    """A manifest is there and cannot be read, which says nothing of its backup."""


def _listed(name: str, there: Mapping[str, lsjson.Entry], texts: Mapping[str, str]) -> Manifest:
    """The manifest of that name, if its backup is complete.

    Raises:
        ValueError: it is not, and why.
    """
    if name not in texts and there[name].archive_class:
        raise _UnreadError(
            f"its manifest is in the storage class {there[name].archive_class}. Retrieve it in "
            "the store, and exclude this folder from the bucket's lifecycle transitions"
        )
    if name not in texts:
        raise _UnreadError("its manifest cannot be read")
    try:
        manifest = Manifest.from_json(texts[name])
    except ValueError as error:
        raise _UnreadError(f"its manifest: {error}") from error
    if f"{manifest.id}.json" != name:
        raise ValueError("its manifest is another backup's")
    stored = there.get(manifest.file)
    if stored is None:
        raise ValueError(f"its manifest is there, but {manifest.file} is not")
    if stored.size not in (manifest.stored_size, -1):
        raise ValueError(
            f"{manifest.file} has {stored.size} bytes, its manifest says {manifest.stored_size}"
        )
    return manifest


def text_of(path: pathlib.Path) -> str | None:
    """What a mirrored manifest holds, None for anything that is too large, or no file."""
    with contextlib.suppress(OSError), files.opened(path) as descriptor:
        if os.fstat(descriptor).st_size <= backup_manifest.LARGEST:
            return os.read(descriptor, backup_manifest.LARGEST).decode(errors="replace")
    return None
