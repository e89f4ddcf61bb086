"""The local snapshots of all units, as the same kind of `Listing` that a remote has.

Each unit publishes a list of its snapshots in the peer relation, so every unit can list and choose
them. Only a restore copies a snapshot between units. All other commands need the file itself.

These snapshots are never merged into a remote's listing. So nothing can count them as protection
against the loss of the machines, or replay another history's archive onto them.
"""

from __future__ import annotations

import logging
import pathlib
from collections.abc import Mapping

import msgspec
from msgspec import structs

from backup.catalog.listing import Listing, Location
from backup.catalog.manifest import Manifest
from backup.local.store import ID_PREFIX, LocalSnapshot, LocalStore
from machine import codec

log = logging.getLogger(__name__)

_MAX_PUBLISHED = 20  # snapshots; a series of restores can leave more than the usual number


class _Entry(msgspec.Struct, frozen=True):
    path: str
    manifest: str


class _Published(msgspec.Struct, frozen=True):
    snapshots: tuple[_Entry, ...] = ()


_PUBLISHED = codec.Codec(_Published, {"manifest": codec.Form(any_text=True, max_length=1 << 16)})


class LocalCatalog(msgspec.Struct, frozen=True):
    """The local snapshots that one unit knows of. In its listings, IDs start with `ID_PREFIX`.

    Attributes:
        unit: this unit's name.
        root: its data root, or None if it has none.
        others: the result of `to_json` on each other unit, by the unit's name.
    """

    unit: str = ""
    root: pathlib.Path | None = None
    others: Mapping[str, str] = msgspec.field(default_factory=dict[str, str])

    def read_own(self) -> Listing:
        """List this unit's snapshots, newest first."""
        return _build_listing(self._locate_own())

    def read(self) -> Listing:
        """List this unit's snapshots, and then those of each other unit."""
        others = (each for unit, text in self.others.items() for each in _parse(unit, text))
        return _build_listing([*self._locate_own(), *others])

    def find_own(self, backup_id: str) -> LocalSnapshot | None:
        """Return this unit's snapshot with a full ID, or None."""
        return next((each for each in self._read_store() if each.id == backup_id), None)

    def to_json(self) -> str:
        """Return this unit's snapshots for its databag, or "" if it has none."""
        own = self._read_store()[:_MAX_PUBLISHED]
        # A databag is readable by more people than a snapshot, so it names none of the keys.
        public = {each.path: structs.replace(each.manifest, last_write=None) for each in own}
        entries = tuple(_Entry(str(path), each.to_json()) for path, each in public.items())
        return _PUBLISHED.to_json(_Published(entries)) if entries else ""

    def _read_store(self) -> list[LocalSnapshot]:
        return LocalStore(self.root).read() if self.root else []

    def _locate_own(self) -> list[tuple[Manifest, Location]]:
        return [(s.manifest, Location(self.unit, str(s.path))) for s in self._read_store()]


def _parse(unit: str, text: str) -> list[tuple[Manifest, Location]]:
    try:
        entries = _PUBLISHED.read_json(text or "{}").snapshots
        return [(Manifest.from_json(each.manifest), Location(unit, each.path)) for each in entries]
    except ValueError as error:
        log.warning("Cannot read the list of local snapshots that %s published: %s", unit, error)
        return []


def _build_listing(found: list[tuple[Manifest, Location]]) -> Listing:
    manifests: list[Manifest] = []
    locations: dict[str, Location] = {}
    for manifest, location in found:
        # Two units have the same snapshot if one of them got a copy of the other's disk.
        if (name := ID_PREFIX + manifest.id) not in locations:
            manifests.append(structs.replace(manifest, id=name))
            locations[name] = location
    return Listing(tuple(manifests), local=locations)
