"""Build the listing of a backup folder, and its assessment for the application `CLAIMANT`."""

from __future__ import annotations

from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.owner import FolderOwner
from backup.catalog.write_access import Claimant
from backup.continuity import missing
from backup.continuity.assessment import Assessment, Stored, assess
from support.any_record import replace
from unit.backup.pitr.sample_archive import CLUSTER, base

CLAIMANT = Claimant("etcd", "m", "u", "t")
OURS = FolderOwner("etcd", "m", "u", "7", "t")
NAMESAKE = FolderOwner("etcd", "m", "u", "8", "other")
OTHER = FolderOwner("other", "m", "u", "8", "other")


def theirs(revision: int = 10, cluster_id: int = 8, **changes) -> Manifest:
    """Return a backup that another application took."""
    return replace(base(revision, cluster_id=cluster_id), **{"token": "other", **changes})


def listed(*backups: Manifest, unsigned=(), **fields) -> Listing:
    """Return a listing, in which `CLAIMANT` has signed all but `theirs` and `unsigned`."""
    signers = {m.id: "theirs" if m.token == "other" else "ours" for m in backups}
    signers |= {m.id: "" for m in unsigned}
    plain = {
        "signers": signers,
        "authentic": frozenset(each for each, key in signers.items() if key == "ours"),
        "stored_ids": frozenset(signers),
        "has_owner_file": "owner" in fields,
    }
    return Listing(backups, **plain | fields)


def assessed(listing: Listing, *segments, claimant=CLAIMANT, **stored) -> Assessment:
    return assess(Stored("here", listing, segments, **stored), claimant, CLUSTER)


def remember(backup: Manifest, **fields) -> missing.Remembered:
    """Return the memory of a unit that has seen only this backup, verified, in the folder."""
    return missing.Remembered(missing._Seen(backup.id, True, backup.id), **fields)
