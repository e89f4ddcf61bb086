"""A catalog whose listing the test sets."""

from __future__ import annotations

from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.owner import Deletions
from backup.catalog.repository import Catalog
from backup.catalog.write_access import Claimant
from support.any_record import replace

CLAIMANT = Claimant("etcd", "prod", "01234567-89ab", "t")


class Folder(Catalog):
    """A catalog with a fixed listing, which records deletes."""

    def __init__(self, listing: Listing) -> None:
        self.listing = listing
        self.deleted: list[str] = []

    def read(self) -> Listing:
        return self.listing

    def write_deletions(self, deletions: Deletions) -> None:
        self.listing = replace(self.listing, deletions=deletions)

    def delete(self, manifest: Manifest) -> None:
        self.deleted.append(manifest.id)
