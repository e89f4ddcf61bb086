"""Decide which backups in a folder are an application's, and whether it may write there.

A name is not an identity: an application that is deployed again has the same name and folder, but
other clusters and other signing keys. So a backup belongs to the application that signed it, or
whose cluster it was taken from.

Only the folder's owner writes and prunes backups; other applications may read. An application that
restores one of the owner's backups inherits the folder, but only if the owner is gone. The same
restore may be a dry run next to a running cluster. An idle cluster takes no backups, so its keeper
also writes a heartbeat to the folder. The owner counts as gone if it has written nothing since the
restore, and has missed two heartbeats. Once it has written after the restore, only the operator
can move the folder: a later outage of the owner changes nothing.

An application whose backups are off is probably a drill. It keeps a folder of its own, or of an
earlier namesake, for backups on demand. It never gets another application's folder.

`backup.continuity.assessment` is the only caller of `find_access` and `refuse_take_over`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

import msgspec
from msgspec import structs

from backup import schedule
from backup.catalog import manifest
from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.catalog.owner import EarlierCluster, FolderOwner, Move, RetentionOptions
from values import juju_run

HEARTBEAT = 120.0  # seconds between two heartbeats, unless the backup interval is shorter
_MARGIN = 30.0  # seconds, for clocks that differ and for a new election of the backup unit
# The longest backup interval, in seconds, that is assumed for an owner without heartbeats.
_MAX_INTERVAL = 3600.0


class Claimant(msgspec.Struct, frozen=True):
    """An application that wants to write to a folder.

    Attributes:
        application: its Juju name. If this is "" (unknown), ownership is not checked or recorded.
        token: the `--initial-cluster-token` of the application's cluster.
        continues: the hexadecimal ID of the cluster whose backup the application last restored,
            or "".
        owner_wrote_at: the folder's `Listing.last_written` when that backup was chosen, or 0 if
            an earlier charm revision chose it.
        generation: the number of the application's current generation.
        retention: its retention options, or None while any option is refused. Nothing expires
            then.
        backups_off: it takes no scheduled backups.
    """

    application: str = ""
    model: str = ""
    model_uuid: str = ""
    token: str = ""
    continues: str = ""
    owner_wrote_at: int = 0
    generation: int = 0
    retention: RetentionOptions | None = None
    backups_off: bool = False

    def to_owner(
        self,
        cluster_id: int,
        clusters: Iterable[int] = (),
        listing: Listing | None = None,
        replaced: Iterable[EarlierCluster] = (),
    ) -> FolderOwner:
        """Return the owner record for this application, whose cluster has the given ID.

        `listing` is the folder that the record is for, whose retention it carries over. `replaced`
        says when clusters were replaced. Any other that is new to the folder counts from now.
        """
        others = tuple(f"{each:x}" for each in sorted(clusters) if each != cluster_id)
        place = self.application, self.model, self.model_uuid
        owner = FolderOwner(*place, f"{cluster_id:x}", self.token, others)
        return _add_retention(owner, self.retention, listing or Listing(()), replaced)

    def has_name_of(self, owner: FolderOwner) -> bool:
        """Return whether an owner record names this application, or an earlier namesake."""
        return (owner.model_uuid, owner.application) == (self.model_uuid, self.application)


class FolderAccess(msgspec.Struct, frozen=True):
    """An application's rights in a folder.

    Attributes:
        clusters: the IDs of the clusters whose backups are this application's. Those that it
            inherits count only once it may write.
        denial: why it may not write or delete anything, or "" if it may.
        is_successor: the folder is that of an earlier application with the same name.
    """

    clusters: frozenset[int]
    denial: str = ""
    is_successor: bool = False


def find_access(
    claimant: Claimant,
    listing: Listing,
    folder: str,
    cluster_id: int,
    known: Collection[int] = (),
    *,
    secondary: bool = False,
) -> FolderAccess:
    """Return an application's rights in a folder.

    `cluster_id` is the ID of its cluster, or 0 if that is unknown. `known` has the IDs of further
    clusters that are its own. `secondary` says that the folder is on the secondary remote.
    """
    if not claimant.application:
        return FolderAccess(frozenset({cluster_id, *listing.cluster_ids}))
    named = _is_named_after(claimant, listing, folder)
    made = (m.cluster_id for m in listing.manifests if _is_made_by(claimant, listing, m, named))
    own = frozenset({cluster_id, *made, *known})
    source = find_family(listing, _parse_id(claimant.continues))
    if _is_owner(claimant, listing, own, certain={cluster_id, *known}):
        return FolderAccess(own | source | _recorded_clusters(listing.owner))
    new_folder = name_new_folder(claimant.application, folder, cluster_id)
    restored_here = _owner_cluster(listing) in source or (named and source & listing.cluster_ids)
    restored_here = restored_here and claimant.continues
    if restored_here and named:  # A model has one application of each name, so the owner is gone.
        return FolderAccess(own | source)
    # Advise a restore only if `latest` would choose the namesake's data, and not our own.
    if named and listing.manifests and not listing.signed and not secondary:
        denial = _describe_namesake(claimant.application, listing.move, new_folder)
    elif claimant.backups_off:
        denial = _describe_reader(listing, folder, new_folder)
    elif restored_here:
        denial = _describe_living_owner(claimant, listing, folder, new_folder)
    else:
        denial = _describe_foreign(claimant, listing, _name_owner(listing, folder), new_folder)
    return FolderAccess(own if denial else own | source, denial, is_successor=named)


def refuse_take_over(
    claimant: Claimant, listing: Listing, folder: str, cluster_id: int, *, stop_owner: bool
) -> str:
    """Return why an application may not take another one's folder over, or "" if it may.

    With `stop_owner`, the operator accepts that the owner may still be running.
    """
    named = _is_named_after(claimant, listing, folder)
    new_folder = name_new_folder(claimant.application, folder, cluster_id)
    if claimant.backups_off and not named:
        return _describe_reader(listing, folder, new_folder)
    if named or stop_owner or _is_gone(listing):
        return ""
    return (
        f"{_name_owner(listing, folder)}, which may still be running. Taking the folder would end "
        f"its backups. To use another folder, run {new_folder}. If the owner is gone, try again "
        f"after {manifest.format_time(gone_at(listing))}. Only the parameter stop-owner takes the "
        "folder from a running application"
    )


def find_family(listing: Listing, cluster_id: int) -> frozenset[int]:
    """Return the IDs of the clusters whose backups belong to the same application as a cluster's.

    Those are the clusters whose backups name the same signing key, and the ones that this
    application has recorded in the owner file.
    """
    keys = {listing.signer_of(m) for m in listing.manifests if m.cluster_id == cluster_id}
    family = {m.cluster_id for m in listing.manifests if listing.signer_of(m) in keys}
    family.add(cluster_id)
    recorded = _recorded_clusters(listing.owner)
    owner = _owner_cluster(listing)
    if owner in family:
        family |= recorded
    elif cluster_id in recorded and owner not in listing.cluster_ids:
        family.add(owner)  # It has just been restored, and has no backup that names its key.
    return frozenset(family)


def name_new_folder(application: str, folder: str, cluster_id: int) -> str:
    """Return the quoted command that sends a cluster's backups to a folder of its own."""
    suffix = f"{cluster_id:x}"[:8] if cluster_id else "new"
    return f"`juju config {application} cluster-name={folder}-{suffix}`"


def gone_at(listing: Listing) -> float:
    """Return the Unix time by which a running owner has written to the folder again.

    An owner that sends no heartbeats is expected to keep the interval of its last two backups.
    """
    period = listing.heartbeat.period
    if not period and len(listing.manifests) > 1:
        newest, previous = map(listing.time_of, listing.manifests[:2])
        period = min(abs(newest - previous), _MAX_INTERVAL)
    backup = listing.manifests[0].duration if listing.manifests else 0.0  # it delays the heartbeat
    wrote_at = listing.last_written
    if wrote_at > listing.listed_at + schedule.MAX_CLOCK_SKEW:  # The owner's clock may be fast.
        wrote_at = min(wrote_at, listing.store_time or wrote_at)
    return min(wrote_at + 2 * (period + backup) + _MARGIN, manifest.MAX_TIMESTAMP)


def _is_gone(listing: Listing) -> bool:
    return not listing.last_written or listing.listed_at >= gone_at(listing)


def _is_named_after(claimant: Claimant, listing: Listing, folder: str) -> bool:
    """Return whether the folder's owner had this application's name, in the same model."""
    if listing.owner is not None:
        return claimant.has_name_of(listing.owner)
    # The store has expired owner.json, or the first release wrote this folder. A heartbeat may be
    # from an application that has taken the folder over.
    default_folder = f"{claimant.model}-{claimant.model_uuid[:8]}/{claimant.application}"
    return folder == default_folder and not listing.has_owner_file and not listing.heartbeat.at


def _is_made_by(claimant: Claimant, listing: Listing, backup: Manifest, named: bool) -> bool:
    if backup.id in listing.authentic or (backup.token and backup.token == claimant.token):
        return True
    # The first release signed nothing. A new deployment has no earlier generation.
    return named and not listing.signer_of(backup) and backup.generation < claimant.generation


def _is_owner(
    claimant: Claimant,
    listing: Listing,
    own: frozenset[int],
    certain: Collection[int],
) -> bool:
    """Return whether the folder is this application's, or is unused.

    Args:
        claimant: the application.
        listing: the folder.
        own: the clusters that the application has backed up.
        certain: the clusters that are its own even if the owner file names another application.
    """
    owner = listing.owner
    cluster = _owner_cluster(listing)
    if owner is None:
        return not listing.has_owner_file and (not listing.manifests or cluster in own)
    if cluster and cluster in certain:
        return True
    if not claimant.has_name_of(owner):
        return False
    if owner.token == claimant.token or cluster in own:
        return True
    if cluster in listing.cluster_ids:
        return False  # Another application signed the backups of the owner's cluster.
    # The owner's cluster was replaced before its first backup, so the newest backup decides.
    if listing.manifests:
        return _last_writer(listing) in own
    # A damaged backup may be a namesake's, and may have a sound copy on the secondary remote.
    return not any(f"{each}.json" in listing.written_at for each in listing.stored_ids)


def _owner_cluster(listing: Listing) -> int:
    """Return the cluster ID of the folder's owner, or 0 if it is unknown."""
    if listing.owner is not None:
        return _parse_id(listing.owner.cluster_id)
    return 0 if listing.has_owner_file else _last_writer(listing)


def _last_writer(listing: Listing) -> int:
    """Return the ID of the last cluster that stored a backup, sound or not, or 0."""
    return listing.manifests[0].cluster_id if listing.manifests else 0


def _recorded_clusters(owner: FolderOwner | None) -> frozenset[int]:
    return frozenset(map(_parse_id, (owner.cluster_id, *owner.clusters) if owner else ()))


def _parse_id(text: str) -> int:
    try:
        return int(text, 16)
    except ValueError:
        return 0


def _describe_namesake(application: str, move: Move | None, new_folder: str) -> str:
    found = f"the remote has backups of an earlier application named {application}"
    if move:
        return f"{found}, but {move.advise(application)}. To start afresh, run {new_folder}"
    preview = juju_run.quoted(application, "restore time=latest dry-run=true")
    return (
        f"{found}. To restore them, start with {preview}. To keep them and start afresh, run "
        f"{new_folder}"
    )


def _describe_reader(listing: Listing, folder: str, new_folder: str) -> str:
    return (
        f"{_name_owner(listing, folder)}. This application's backups are off, so it only reads "
        f"there. To store its own backups in another folder, run {new_folder}"
    )


def _describe_living_owner(
    claimant: Claimant, listing: Listing, folder: str, new_folder: str
) -> str:
    """Return why the restored backup's owner may still be running, or "" if it is gone."""
    if 0 < claimant.owner_wrote_at < listing.last_written:
        cause = f"{_name_owner(listing, folder)}, which has written there since the restore"
        return _describe_foreign(claimant, listing, cause, new_folder)
    if _is_gone(listing):
        return ""
    return (
        f"{_name_owner(listing, folder)}, which may still be running. If it writes nothing more, "
        f"this application takes the folder over at {manifest.format_time(gone_at(listing))}"
    )


def _describe_foreign(claimant: Claimant, listing: Listing, cause: str, new_folder: str) -> str:
    message = (
        f"{cause}, so this application does not write or delete backups there. To use another "
        f"folder, run {new_folder}"
    )
    named = listing.owner is not None and claimant.has_name_of(listing.owner)
    if not (named or _is_gone(listing)):
        return message
    take_over = juju_run.quoted(claimant.application, "create-backup take-over=true")
    return (
        f"{message}. If the owner is permanently gone, and its backups may expire, run {take_over}"
    )


def _name_owner(listing: Listing, folder: str) -> str:
    whose = listing.owner.description if listing.owner else "another cluster"
    return f"the folder {folder} on the remote belongs to {whose}"


def _add_retention(
    new: FolderOwner,
    options: RetentionOptions | None,
    listing: Listing,
    replaced: Iterable[EarlierCluster],
) -> FolderOwner:
    """Return the record `new`, with what it must carry over from the folder's present record.

    An application that takes a folder over may have other options than its predecessor, often just
    the defaults. So each owner records its retention, and the next owner keeps the inherited
    backups by it. That ends when the operator changes the option on the new owner.

    `options` are those of the new record's application, or None while they are refused.
    """
    old = listing.owner
    # Either clock may be behind, and the store's time is only that of its newest object.
    now = float(int(max(listing.listed_at, listing.store_time)))
    known = {each.id: EarlierCluster(each.id, each.replaced_at) for each in replaced}
    known |= {each.id: each for each in old.earlier} if old else {}
    same = old is not None and _is_same_application(old, new, listing)
    before = old.retention if old else None
    signed = {f"{each.cluster_id:x}" for each in listing.signed}
    earlier: list[EarlierCluster] = []
    for name in new.clusters:
        cluster = known.get(name, EarlierCluster(name, now))
        if same:
            cluster = _forget_changed(cluster, before, options)
        elif old or name not in signed:
            # Without a record, nothing shows that any of the backups may expire.
            cluster = _inherit(cluster, before or RetentionOptions())
        earlier.append(structs.replace(cluster, replaced_at=min(cluster.replaced_at, now)))
    recorded = options or (before if same else None)
    return structs.replace(new, retention=recorded, earlier=tuple(earlier))


def _is_same_application(old: FolderOwner, new: FolderOwner, listing: Listing) -> bool:
    """Return whether two records are of one deployment. A namesake has signed no backup yet."""
    named = (old.model_uuid, old.application) == (new.model_uuid, new.application)
    return named and (old.token == new.token or bool(listing.signed))


def _inherit(cluster: EarlierCluster, options: RetentionOptions) -> EarlierCluster:
    """Return a cluster with its owner's options, unless that owner had inherited others."""
    return structs.replace(
        cluster,
        backups=options.backups if cluster.backups is None else cluster.backups,
        archive=options.archive if cluster.archive is None else cluster.archive,
    )


def _forget_changed(
    cluster: EarlierCluster, before: RetentionOptions | None, now: RetentionOptions | None
) -> EarlierCluster:
    """Return a cluster without the inherited value of each option that the operator has set."""
    if before is None or now is None:
        return cluster
    return structs.replace(
        cluster,
        backups=cluster.backups if now.backups == before.backups else None,
        archive=cluster.archive if now.archive == before.archive else None,
    )
