"""What an operator asks of one cluster's backups, by an action or on the unit.

What takes, proves or shows them is imported there: a hook that only names them needs none of it.
"""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import itertools
import time
from typing import TYPE_CHECKING, Any

import errors
from backup import create, schedule, secondary, verify, worker
from backup.catalog import listing as backup_listing
from backup.catalog import manifest, pins, repository
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.catalog.write_access import Claimant
from backup.pitr import archive
from backup.pitr.recovery_points import Moments
from backup.remote import rclone
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from backup.verify import Proof
from etcd.admin import formatting
from etcd.client import responses
from etcd.faults import consistency

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable


_THINNING = 600.0  # seconds that retention may take after a backup
_PATIENCE = 600  # seconds that a member may be defragmented before a backup gives up


class BackupError(errors.Error):
    """Nothing was done; the text is one sentence."""


@dataclasses.dataclass(frozen=True)
class Operations:
    """One cluster's backups, as one unit works on them.

    Attributes:
        remote: the root that clusters share.
        folder: this cluster's.
        about: who takes a backup, and of what; None without a cluster.
        workdir: on a disk with room for a snapshot.
        cluster: how to reach etcd.
        retention: which backups stay, as configured.
        keys: the application's, for manifests.
        claimant: who wants to write in the folder.
        compact: leave free pages of the database out of backups.
        archive_retention: seconds for which every moment stays, 0 for ever.
        copy: the root of the remote for copies, None without one.
    """

    remote: rclone.Remote
    folder: str
    about: create.About | None
    workdir: pathlib.Path
    cluster: worker.Cluster
    retention: str = ""
    keys: Keys = dataclasses.field(default_factory=Keys)
    claimant: Claimant = dataclasses.field(default_factory=Claimant)
    compact: bool = False
    archive_retention: float = 0.0
    copy: rclone.Remote | None = None

    def create(self, say: Callable[[str], None], *, take_over: bool = False) -> Manifest:
        """Take a backup now.

        Args:
            say: told in words how far it is.
            take_over: make the folder this application's, whosever it is.

        Raises:
            BackupError: there is nothing to back up, or the folder is another application's.
            errors.EtcdError: no snapshot could be had.
            rclone_errors.RemoteError: it could not be stored.
        """
        if self.about is None:
            raise BackupError("there is no cluster to back up yet")
        catalog = self._catalog()
        with self.cluster.client() as online:
            cluster_id = online.members(linearizable=False).cluster_id
            listing = catalog.read()
            if not take_over:
                self._refuse_foreign(listing, cluster_id)
            owner = self.claimant.owner(cluster_id)
            if self.claimant.application and listing.owner != owner:
                catalog.claim(owner)
            if take_over and self.copy:
                self._copies(self.copy).claim(owner)
            return create.create_backup(
                online,
                self.cluster,
                catalog,
                self.workdir,
                self.about,
                say=say,
                patience=_PATIENCE,
                compact=self.compact,
            )

    def moments(self, cluster_name: str = "") -> Moments:
        """What can be restored, from this cluster's folder or from another one's.

        Raises:
            BackupError: that can be no folder.
            rclone_errors.RemoteError: the remote cannot be read.
        """
        listing = self._read(cluster_name)
        found = Moments(listing, self.archive(cluster_name, bool(listing.unseen)).read())
        if cluster_name:
            return found
        needed, _ = found.needed(found.kept_since(self.archive_retention))
        listing = dataclasses.replace(listing, needed=needed)
        listing = dataclasses.replace(
            listing,
            problems=(*listing.problems, *self._overdue(listing)),
            locked=self._locked(listing),
        )
        return dataclasses.replace(found, listing=listing)

    def archive(self, cluster_name: str = "", unseen: bool = False) -> archive.Archive:
        """The archive of changes, of this cluster or of another one's folder.

        Args:
            cluster_name: which folder, "" for this cluster's.
            unseen: the first remote does not answer: the copy is all there is.
        """
        remotes = (self.copy, None) if unseen and self.copy else (self.remote, self.copy)
        folder = place(self.folder, cluster_name)
        return archive.Archive(remotes[0], folder, remotes[1], self.keys)

    def _read(self, cluster_name: str = "") -> Listing:
        """What is on the remote, and among the copies."""
        copy = self._copies(self.copy, cluster_name) if self.copy else None
        return secondary.read(self._catalog(cluster_name), copy)

    def _locked(self, listing: Listing) -> frozenset[str]:
        """Copies that should be gone, as far as a keeper had the time for it."""
        there = listing.without({m.id for m in listing.manifests} - (listing.copied or set()))
        now = time.time()
        if there.newest is None or now - there.at(there.newest) < _THINNING:
            return frozenset()
        return there.doomed(schedule.Retention.parse(self.retention), now)

    def _overdue(self, listing: Listing) -> tuple[str, ...]:
        """A sentence on backups that should be gone, none where there are none."""
        now = time.time()
        listing = listing.without(listing.alone)
        newest = listing.newest
        if newest is None or now - listing.at(newest) < _THINNING:
            return ()  # they may be on their way
        doomed = listing.doomed(schedule.Retention.parse(self.retention), now)
        if not doomed:
            return ()
        return (
            f"{len(doomed)} backups stay that backup-retention does not keep: the store holds "
            "them locked, or does not let them be deleted",
        )

    def _refuse_foreign(self, listing: Listing, cluster_id: int) -> None:
        refused = self.claimant.refused(listing, self.folder, cluster_id)
        if refused:
            raise BackupError(refused)

    def verify(self, wanted: str) -> tuple[Manifest, Proof]:
        """Prove a backup by restoring it into a scratch etcd on this unit, also without a cluster.

        Raises:
            BackupError: there is no such backup.
            errors.EtcdError: it is not proven.
            rclone_errors.RemoteError: it cannot be had.
        """
        listing = self._read()
        manifest = select(listing, wanted)
        remote, _ = self.holding(listing, manifest.id)
        mine = not self.claimant.refused(listing, self.folder, 0)
        stored = fetch.Stored.of(self.folder, manifest)

        def theirs(revision: int) -> responses.HashKV | None:
            with contextlib.suppress(errors.EtcdError), self.cluster.client() as online:
                if online.members(linearizable=False).cluster_id == manifest.cluster_id:
                    local = self.cluster.local
                    return consistency.majority_hash(online, online.observe(), local, revision)
            return None

        with create.scratch(self.workdir) as folder:
            fetched = fetch.fetch(stored, folder / "fetched", remote)
            found = verify.prove(fetched.path, folder / "proof", manifest, theirs)
        if mine:
            hashed, ours = (found.hash, found.compacted), manifest.id in listing.authentic
            catalog = self._held(listing, manifest.id)
            there = catalog.read()  # the keeper may have proven the archive up to it meanwhile
            same = (m for m in there.manifests if m.id == manifest.id and m.id in there.authentic)
            present = next(same, manifest)
            catalog.mark_proven(present, time.time(), found.keys, hashed, ours=ours)
        return manifest, found

    def delete(self, wanted: str) -> tuple[Manifest, str, str]:
        """Delete a backup and its copy, but none that is pinned, the newest proven one, or needed.

        Returns:
            The backup; the revisions that cannot be restored any more, "" for none; and why its
            copy stays, "" where none does: what a store holds locked is no fault.

        Raises:
            BackupError: there is no such backup, or it is one of those.
            rclone_errors.RemoteError: it is not deleted.
        """
        known = self.moments()
        found = known.listing
        manifest = select(found, wanted)
        if found.unseen:
            raise BackupError(f"{found.unseen}; {manifest.id} was not deleted")
        self._refuse_foreign(found, 0)
        if found.guarded is not None and manifest.id == found.guarded.id:
            raise BackupError(f"{manifest.id} is the newest proven backup: it was not deleted")
        if manifest.id in found.pins:
            application = self.claimant.application or "etcd"
            raise BackupError(
                f"{manifest.id} is pinned, {found.pins[manifest.id].words}: it was not deleted; "
                f"to let it go, run `juju run {application}/leader unpin-backup "
                f"backup-id={manifest.id}`"
            )
        lost = known.lost_without(manifest)
        if lost and manifest.id in found.needed:
            raise BackupError(
                f"{manifest.id} was not deleted: without it, the archive of changes could not "
                f"restore revisions {lost}; a shorter archive-retention lets it go"
            )
        if manifest.id not in found.alone:
            self._catalog().delete(manifest)
        return manifest, lost, self._delete_copy(found, manifest)

    def _delete_copy(self, listing: Listing, manifest: Manifest) -> str:
        """Why the copy of a backup stays, "" where there is none any more."""
        if self.copy is not None and listing.copy_of(manifest.id) != "no":
            try:
                self._copies(self.copy).delete(manifest)
            except RemoteError as error:
                return str(error)
        return ""

    def pin(self, wanted: str, label: str, by: str) -> tuple[Manifest, pins.Pin]:
        """Keep a backup until `unpin`, whatever `backup-retention` says.

        Args:
            wanted: which one, see `select`.
            label: why.
            by: who says so.

        Raises:
            BackupError: there is no such backup, or no reason.
            rclone_errors.RemoteError: it is not pinned.
        """
        try:
            pin = pins.labelled(label, by, time.time())
        except ValueError as error:
            raise BackupError(str(error)) from error
        found = self._read()
        manifest = select(found, wanted)
        if found.unseen:  # copies follow the pins of the first remote
            raise BackupError(f"{found.unseen}; {manifest.id} was not pinned")
        self._refuse_foreign(found, 0)
        catalog = self._held(found, manifest.id)
        catalog.pin(manifest.id, pin)
        if manifest.id not in {m.id for m in catalog.read().manifests}:
            catalog.unpin(manifest.id)
            raise BackupError(f"{manifest.id} was removed meanwhile: it is not pinned")
        return manifest, pin

    def unpin(self, wanted: str) -> str:
        """Let a pinned backup go; answers its id.

        Raises:
            BackupError: there is no such backup, or it is not pinned.
            rclone_errors.RemoteError: it is still pinned.
        """
        found = self._read()
        name = wanted if wanted in found.pins else select(found, wanted).id
        self._refuse_foreign(found, 0)
        if name not in found.pins:
            raise BackupError(f"{name} is not pinned: nothing was changed")
        self._held(found, name).unpin(name)
        if self.copy:  # where that does not answer now, the keeper's next round does it
            with contextlib.suppress(RemoteError):
                self._copies(self.copy).unpin(name)
        return name

    def holding(self, listing: Listing, wanted: str) -> tuple[rclone.Remote, rclone.Remote | None]:
        """The remote that has a backup, that of the copies where only it does; and the other."""
        if self.copy and wanted in listing.alone:
            return self.copy, self.remote
        return self.remote, self.copy

    def _held(self, listing: Listing, wanted: str) -> Catalog:
        """The folder that has a backup."""
        return self._copies(self.holding(listing, wanted)[0])

    def _copies(self, copy: rclone.Remote, cluster_name: str = "") -> Catalog:
        return Catalog(copy, place(self.folder, cluster_name), keys=self.keys)

    def _catalog(self, cluster_name: str = "") -> Catalog:
        return Catalog(self.remote, place(self.folder, cluster_name), keys=self.keys)


def place(own: str, cluster_name: str) -> str:
    """The folder that an operator names, or the cluster's own.

    Raises:
        BackupError: the name can be no folder's.
    """
    try:
        return repository.folder(cluster_name=cluster_name) if cluster_name else own
    except ValueError as error:
        raise BackupError(str(error)) from error


def select(listing: Listing, wanted: str) -> Manifest:
    """The backup that an operator names.

    Raises:
        BackupError: there is none, or more than one.
    """
    try:
        return backup_listing.select(listing, wanted)
    except LookupError as error:
        raise BackupError(str(error)) from error


_COLUMNS = (
    "ID", "TAKEN AT", "REVISION", "DB SIZE", "SIZE", "ETCD", "CLUSTER", "PROVEN AT", "AUTHENTIC",
    "COPY", "PINNED",
)  # fmt: skip
_SELDOM = ("COPY", "PINNED")  # columns that are shown where they tell something
_WORTH = (
    "not authentic: this application's key did not seal the manifest, so that what it says, also "
    "of its proof, is the store's word: an earlier revision of the charm or another application "
    "wrote it, or somebody changed it; recover-total-loss does not use it, restore and "
    "verify-backup do"
)


def table(listing: Listing) -> str:
    """The backups for a person, newest first, and what is wrong on the remote."""
    rows = [
        (
            m.id,
            manifest.stamp(listing.at(m)),
            str(m.revision),
            formatting.size(m.database_size),
            formatting.size(m.size),
            m.etcd_version,
            f"{m.cluster_id:x}",
            manifest.stamp(m.proven_at) if m.proven_at else "-",
            "yes" if m.id in listing.authentic else "no",
            listing.copy_of(m.id) or "-",
            listing.pins[m.id].words if m.id in listing.pins else "-",
        )
        for m in listing.manifests
    ]
    told = [
        name not in _SELDOM or any(r[n] != "-" for r in rows) for n, name in enumerate(_COLUMNS)
    ]
    shown = [tuple(itertools.compress(each, told)) for each in (_COLUMNS, *rows)]
    text = formatting.table(shown[0], shown[1:]) if rows else "no backups"
    worth = [_WORTH] if len(listing.authentic) < len(rows) else []
    owner = [f"the folder belongs to {listing.owner.words}"] if listing.owner else []
    return "\n".join([text, *worth, *owner, *listing.problems])


def records(listing: Listing) -> list[dict[str, Any]]:
    """The backups for a program, newest first."""
    return [
        {
            "id": m.id,
            "taken-at": manifest.stamp(listing.at(m)),
            "revision": m.revision,
            "db-size": m.database_size,
            "size": m.size,
            "etcd-version": m.etcd_version,
            "cluster-id": f"{m.cluster_id:x}",
            "generation": m.generation,
            "proven-at": manifest.stamp(m.proven_at) if m.proven_at else None,
            "authentic": m.id in listing.authentic,
            "copy": listing.copy_of(m.id) or None,
            "pinned": listing.pins[m.id].record() if m.id in listing.pins else None,
        }
        for m in listing.manifests
    ]


def backup_keys(manifest: Manifest) -> dict[str, str]:
    """One backup as results of an action."""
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


def proof_keys(found: Proof) -> dict[str, str]:
    """A proof as results of an action."""
    compared = {True: "equal to the cluster's", False: "differs", None: "not compared"}
    return {"hash": compared[found.matched], "seconds": f"{found.seconds:.1f}"}
