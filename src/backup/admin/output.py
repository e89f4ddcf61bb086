"""Tables, JSON records and action results that describe backups, wherever they are stored."""

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING, Any

from backup.catalog import manifest
from etcd.admin import formatting

if TYPE_CHECKING:
    from backup.catalog.listing import Listing
    from backup.catalog.manifest import Manifest
    from backup.verify import Verification

_LOCAL_NOTE = "Local snapshots do not survive the loss of the machines"
_UNCOMPARED_NOTE = (
    "not compared: the backup was restored into a temporary etcd, but its data could not be "
    "compared with the cluster's"
)
_UNSIGNED_NOTE = (
    "not authentic: the backup's manifest has no valid signature from this application, so its "
    "contents, including the verification time, cannot be trusted. Either an earlier charm "
    "revision or another application wrote the manifest, or it was modified later. The restore "
    "and verify-backup actions accept such a backup, but recover-total-loss does not use it"
)


def table(listing: Listing) -> str:
    """Return a table of the backups, newest first, followed by the problems on the remote."""
    rows = [_build_row(listing, each) for each in listing.manifests]
    columns = [name for first in rows[:1] for name in first if any(row[name] for row in rows)]
    cells = [[row[name] or "-" for name in columns] for row in rows]
    lines = (
        formatting.format_table(columns, cells) if rows else "no backups",
        _LOCAL_NOTE if listing.local else "",
        _UNSIGNED_NOTE if any(row["AUTHENTIC"] == "no" for row in rows) else "",
        _UNCOMPARED_NOTE if any(row["COMPARED"] == "no" for row in rows) else "",
        f"the folder belongs to {listing.owner.description}" if listing.owner else "",
        *listing.problems,
    )
    return "\n".join(filter(None, lines))


def _build_row(listing: Listing, backup: Manifest) -> dict[str, str]:
    """Return a backup's cells by column. A column is left out if all of its cells are ""."""
    local, words = listing.local.get(backup.id), {True: "yes", False: "no", None: ""}
    return {
        "ID": backup.id,
        "TAKEN AT": manifest.format_time(listing.time_of(backup)),
        "REVISION": str(backup.revision),
        "DB SIZE": formatting.format_size(backup.database_size),
        "LOCAL FILE": local.path if local else "",
        "UNIT": local.unit if local else "",
        "SIZE": "" if local else formatting.format_size(backup.size),
        "ETCD": backup.etcd_version,
        "CLUSTER": f"{backup.cluster_id:x}",
        "PROVEN AT": manifest.format_time(backup.verified_at) if backup.verified_at else "-",
        "AUTHENTIC": "" if local else words[backup.id in listing.authentic],
        "COPY": listing.copy_state(backup.id),
        "PINNED": listing.pins[backup.id].description if backup.id in listing.pins else "",
        "COMPARED": words[backup.compared],
    }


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
            "copy": listing.copy_state(m.id) or None,
            "pinned": listing.pins[m.id].to_result() if m.id in listing.pins else None,
            **({"local": True, **vars(listing.local[m.id])} if listing.local else {}),
        }
        for m in listing.manifests
    ]


def backup_results(manifest: Manifest) -> dict[str, str]:
    """Return the action results that describe a backup."""
    taken = datetime.datetime.fromtimestamp(manifest.taken_at, datetime.timezone.utc)
    return {
        "id": manifest.id,
        "revision": str(manifest.revision),
        "db-size": str(manifest.database_size),
        "size": str(manifest.size),
        "stored-size": str(manifest.stored_size),
        "sha256": manifest.sha256,
        "taken-at": taken.isoformat(timespec="seconds"),
    }


def verification_results(found: Verification) -> dict[str, str]:
    """Return the action results that describe a verification."""
    compared = "equal to the cluster's" if found.matched else "not compared"
    return {"hash": compared, "seconds": f"{found.seconds:.1f}"}
