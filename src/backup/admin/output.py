"""JSON records and action results that describe backups, wherever they are stored."""

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING, Any

from msgspec import structs

from backup.catalog import manifest

if TYPE_CHECKING:
    from backup.catalog.listing import Listing
    from backup.catalog.manifest import Manifest


def records(listing: Listing) -> list[dict[str, Any]]:
    """Return the backups for machine-readable output, newest first."""
    return [
        {
            "id": m.id,
            "taken-at": manifest.format_time(listing.time_of(m)),
            "revision": m.revision,
            "db-size": m.database_size,
            "size": m.size,
            "etcd-version": m.etcd_version,
            "cluster-id": f"{m.cluster_id:x}",
            "generation": m.generation,
            "proven-at": manifest.format_time(m.verified_at) if m.verified_at else None,
            "compared": m.compared,
            "authentic": m.id in listing.authentic,
            "foreign": m.cluster_id in listing.foreign,
            "doubt": listing.doubt(m) or None,
            "copy": listing.copy_state(m.id) or None,
            "pinned": listing.pins[m.id].to_result() if m.id in listing.pins else None,
            **({"local": True, **structs.asdict(listing.local[m.id])} if listing.local else {}),
        }
        for m in listing.manifests
    ]


def backup_results(manifest: Manifest) -> dict[str, str]:
    """Return the action results that describe a backup."""
    taken = datetime.datetime.fromtimestamp(manifest.taken_at, datetime.UTC)
    return {
        "id": manifest.id,
        "revision": str(manifest.revision),
        "db-size": str(manifest.database_size),
        "size": str(manifest.size),
        "stored-size": str(manifest.stored_size),
        "sha256": manifest.sha256,
        "taken-at": taken.isoformat(timespec="seconds"),
    }
