"""Chooses the backup and the segments that give the wanted data. There is no I/O here.

`restore`, automatic recovery, a standby, `undelete` and `health` all ask `choose`, so they agree
on what the newest data is. It sees only listings. A caller that then fails to download or replay
an object adds it to `damaged`, and asks again.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Collection

import msgspec
from msgspec import structs

from backup.catalog.listing import Listing
from backup.catalog.manifest import Manifest
from backup.pitr import auth_history, recovery_points
from backup.pitr.auth_history import AuthTarget
from backup.pitr.recovery_points import RebuildPlan, RecoveryPointError, RecoveryPoints
from backup.remote.encryption import Encryption
from cluster.model import versions


class Newest(msgspec.Struct, frozen=True):
    """The newest sound data. Unsigned backups count only if this application has signed none.

    Attributes:
        cluster_id: the cluster whose data is wanted, or None for the newest cluster.
        signed: never use an unsigned backup.
        not_before: the lowest revision that the backup may have.
        replay: include the archived changes after the newest backup.
    """

    cluster_id: int | None = None
    signed: bool = False
    not_before: int = 0
    replay: bool = True


class Named(msgspec.Struct, frozen=True):
    """A backup as it is, without archived changes.

    Attributes:
        name: `latest`, `proven` (the newest verified backup), an ID, the start of an ID, or its
            last six digits. An ID also selects a backup that is damaged or in doubt.
        sound: `latest` passes over backups that are in doubt or unsigned, as `Newest` does.
    """

    name: str
    sound: bool = True


class Revision(msgspec.Struct, frozen=True):
    """The data at one revision.

    Attributes:
        cluster_id: the cluster that had it, or None for the newest such cluster.
        auth: the users and roles that the backup should have.
        at: the Unix time that the operator gave. It decides between two histories that both have
            the revision.
    """

    revision: int
    cluster_id: int | None = None
    auth: AuthTarget | None = None
    at: float | None = None


type Wanted = Newest | Named | Revision


def is_alias(name: object) -> bool:
    """Return whether a `backup-id` or a `time` leaves the choice of the data to the charm."""
    return str(name).strip().lower() in ("latest", "proven")


def choose(points: RecoveryPoints, wanted: Wanted, damaged: Collection[str] = ()) -> RebuildPlan:
    """Return the plan for the wanted data.

    `damaged` has the IDs of backups, and the names of segments, that the plan must not need.

    Raises:
        RecoveryPointError: there is no such plan. The message is for the operator.
    """
    if isinstance(wanted, Named):
        backup = _select_named(points.listing, wanted, damaged)
        return RebuildPlan(backup.revision, backup)
    intact = points.without(damaged)
    if isinstance(wanted, Revision):
        if wanted.at is not None:
            intact = _cut_after(intact, wanted.at)
        return _plan_revision(intact, wanted)
    backups = _list_sound(points.listing, wanted, damaged)
    if not wanted.replay:
        return RebuildPlan(backups[0].revision, backups[0])
    return _plan_newest(intact, backups)


def find(
    points: RecoveryPoints, wanted: Wanted, damaged: Collection[str] = ()
) -> RebuildPlan | None:
    """Return the result of `choose`, or None if there is no plan."""
    with contextlib.suppress(RecoveryPointError):
        return choose(points, wanted, damaged)
    return None


def is_uncompared(backup: Manifest) -> bool:
    """Return whether no majority of the members is known to have had a backup's data.

    A release that did not record the comparison made one with each verification.
    """
    if backup.source_confirmed or backup.compared:
        return False
    return backup.verified_at is None or backup.compared is False


def find_storage_version(points: RecoveryPoints, plan: RebuildPlan) -> str:
    """Return the version that the cluster's data had at the end of a plan, as the backups show."""
    backups = points.trusted_backups(plan.base.cluster_id)
    later = (each for each in backups if plan.base.revision < each.revision <= plan.revision)
    return max(later, key=lambda each: each.revision, default=plan.base).storage_version


def _can_replace(other: Manifest, backup: Manifest) -> bool:
    """Return whether a plan may start from `other` instead of `backup`.

    The archive has no users or roles. And after a downgrade, etcd cannot read earlier backups.
    """
    needed, allowed = (versions.minor_of(each.storage_version) for each in (other, backup))
    return needed <= allowed and auth_history.state_of(other) == auth_history.state_of(backup)


def _plan_revision(points: RecoveryPoints, wanted: Revision) -> RebuildPlan:
    """Return the cheapest plan, unless a compared backup gives the same data instead."""
    plan = points.plan_rebuild(wanted.revision, wanted.cluster_id, wanted.auth)
    base = plan.base
    if not is_uncompared(base):
        return plan
    trusted = points.trusted_backups(base.cluster_id)  # A forgery can claim any comparison.
    compared = {m.id for m in trusted if _can_replace(m, base) and not is_uncompared(m)}
    if compared:
        checked = points.without({m.id for m in points.listing.manifests} - compared)
        with contextlib.suppress(RecoveryPointError):
            return checked.plan_rebuild(wanted.revision, base.cluster_id, wanted.auth)
    return plan


def _cut_after(points: RecoveryPoints, at: float) -> RecoveryPoints:
    """Return the points without the segments that could replace the one that covers a time."""
    try:
        held = points.segment_at(at)
    except RecoveryPointError:  # The time is that of a backup.
        return points
    kept = (
        each
        for each in points.segments
        if each.last < held.last or (each.last == held.last and (held.is_empty or each == held))
    )
    return RecoveryPoints(points.listing, tuple(kept))


def _list_sound(listing: Listing, wanted: Newest, damaged: Collection[str]) -> list[Manifest]:
    """Return the newest sound backup, followed by the earlier ones of the same cluster."""
    trusted = listing.signed
    if not trusted and not wanted.signed:
        trusted = listing.own or listing.manifests
    backups = [
        each
        for each in trusted
        if wanted.cluster_id in (None, each.cluster_id) and each.revision >= wanted.not_before
    ]
    if not backups:
        raise RecoveryPointError("there is no backup on the remote")
    sound = [each for each in backups if not listing.doubt(each) and each.id not in damaged]
    if not sound:
        raise RecoveryPointError(
            f"no backup is known to be sound. The newest is {backups[0].id}, but "
            f"{listing.doubt(backups[0]) or 'it is damaged'}. To use it anyway, give its ID as "
            "backup-id"
        )
    return [each for each in sound if each.cluster_id == sound[0].cluster_id]


def _plan_newest(points: RecoveryPoints, backups: list[Manifest]) -> RebuildPlan:
    """Return the plan that follows the archive as far as it continues the first of `backups`.

    It starts from an earlier backup instead if that gives the same data, and is better checked.
    The first choice is the last backup that was both verified and compared with the members.
    """
    newest = backups[0]
    segments = points.timelines.get(newest.cluster_id, [])
    chain = recovery_points.segment_chain(segments, newest.revision, sys.maxsize)
    revision = chain[-1].last if chain else newest.revision
    ending = sorted((s for s in segments if s.last == revision), key=lambda s: s.ended)
    plan = RebuildPlan(revision, newest, chain, tuple(ending))

    verified = [each for each in backups if each.verified_at is not None]
    compared = [each for each in verified if not is_uncompared(each)]
    for base in (*compared[:1], *verified[:1]):
        if base is newest or (is_uncompared(base) and not is_uncompared(newest)):
            break
        if _can_replace(base, newest):
            longer = recovery_points.segment_chain(segments, base.revision, revision)
            if (longer[-1].last if longer else base.revision) >= revision:
                return structs.replace(plan, base=base, segments=longer)
    return plan


def _is_named(backup_id: str, name: str) -> bool:
    return backup_id.startswith(name) or backup_id.rpartition("-")[2] == name


def _select_named(listing: Listing, wanted: Named, damaged: Collection[str]) -> Manifest:
    name = wanted.name.strip()
    if not name:
        raise RecoveryPointError(
            "no backup was specified. Give an ID from list-backups, or latest"
        )
    found = [m for m in listing.manifests if _is_named(m.id, name)]
    locked = [each for each in listing.encrypted_as(Encryption.UNKNOWN) if _is_named(each, name)]
    if locked and not found:
        raise RecoveryPointError(
            f"backup {locked[-1]} needs another passphrase. Put that in the field previous of the "
            "secret backup-passphrase"
        )
    # `latest` and `proven` match no ID, so they are refused here too.
    if listing.primary_error and not found:
        raise RecoveryPointError(
            f"cannot tell which backup {name!r} refers to: {listing.primary_error}. Run "
            "list-backups to see the backups that can be read, and choose one by its ID"
        )
    if not listing.manifests:
        raise RecoveryPointError("there is no backup on the remote")
    if name.lower() == "latest" and wanted.sound:
        return _list_sound(listing, Newest(), damaged)[0]
    if name.lower() == "latest":
        return (listing.own or listing.manifests)[0]
    if name.lower() == "proven":
        if (verified := listing.without(damaged).protected_backup) is None:
            raise RecoveryPointError("no backup has been verified yet. Run verify-backup")
        return verified
    if not found:
        raise RecoveryPointError(f"there is no backup {name!r}. Run list-backups to see the IDs")
    if len(found) > 1:
        raise RecoveryPointError(f"{name!r} matches {len(found)} backups. Give the full backup ID")
    return found[0]
