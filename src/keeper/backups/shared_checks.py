"""Passes the comparisons in the backups' manifests on to the watchdog and the archiver.

Every unit lists the manifests, so no unit needs to read a member that a backup has just compared.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import msgspec

from backup import keeper_files
from etcd.faults import check_reports
from etcd.faults.check_reports import AgreedHash
from machine import codec, files

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable

    from backup.catalog.manifest import Manifest

_FILE = "compared.json"  # next to the keeper's status file


class SharedChecks(msgspec.Struct, frozen=True):
    """What the backups have found. Times are Unix times, by hexadecimal member ID.

    Attributes:
        confirmed: when each member last agreed with a majority.
        differing: when each member's data was last in doubt.
        agreed: the newest hash on which a majority agreed.
    """

    confirmed: dict[str, float] = msgspec.field(default_factory=dict[str, float])
    differing: dict[str, float] = msgspec.field(default_factory=dict[str, float])
    agreed: AgreedHash | None = None


_CHECKS = codec.Codec(SharedChecks, check_reports.FORMS)


def read(status: pathlib.Path) -> SharedChecks:
    """Return what `write` stored next to the status file, or an empty record."""
    return _CHECKS.read_file(status.with_name(_FILE))


def write(status: pathlib.Path, backups: Iterable[tuple[Manifest, float]]) -> None:
    """Store the comparisons of the current cluster's signed backups, each with its start time."""
    confirmed: dict[str, float] = {}
    differing: dict[str, float] = {}
    agreed = None
    for manifest, at in sorted(backups, key=lambda backup: backup[1]):
        confirmed |= dict.fromkeys(manifest.confirmed_members, at)
        differing |= dict.fromkeys(manifest.differing_members, at)
        if manifest.cluster_hash and manifest.confirmed_members:
            agreed = AgreedHash(manifest.cluster_id, manifest.cluster_hash, at + manifest.duration)
    path = status.with_name(_FILE)
    text = _CHECKS.to_json(SharedChecks(confirmed, differing, agreed))
    with contextlib.suppress(OSError):  # The readers then do their own checks.
        if files.read_or_empty(path) != text:
            keeper_files.write(path, text)
