"""Passes the comparisons in the backups' manifests on to the watchdog and the archiver.

Every unit lists the manifests, so no unit needs to read a member that a backup has just compared.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import msgspec

from etcd.faults import check_reports
from etcd.faults.check_reports import AgreedHash
from machine import codec, state_file
from machine.state_file import Durability, StateFile

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable

    from backup.catalog.manifest import Manifest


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


FILE = StateFile(
    state_file.KEEPER_DIR / "compared.json",
    state_file.record(codec.Codec(SharedChecks, check_reports.FORMS)),
    default=SharedChecks(),
    durability=Durability.ATOMIC,
    folder_mode=0o755,
)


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
    file = FILE.beside(status)
    checks = SharedChecks(confirmed, differing, agreed)
    with contextlib.suppress(OSError):  # The readers then do their own checks.
        if not file.contains(checks):
            file.write(checks)
