"""Measure the members' databases, and how much of their history is archived."""

from __future__ import annotations

import pathlib
import time

import msgspec

import errors
from backup import archiver_status, keeper_files, keeper_status
from cluster.analysis import absence
from cluster.maintenance.model import Database
from cluster.model.view import Alarm, Member
from etcd.admin import compact_defrag
from etcd.client import metrics
from etcd.client.api import Client
from etcd.client.responses import EndpointStatus

_PLACEHOLDER = Alarm(1, "NOSPACE")  # an alarm for a member ID that does not exist
_COMMIT_WAIT = 0.3  # seconds; etcd commits its database every 0.1 s


class ClusterSurvey(msgspec.Struct, frozen=True):
    """The cluster at one instant.

    `leader` is the raft leader's member ID. `full` means that a NOSPACE alarm is active. This
    unit's member, `own`, has received a request to compact up to the revision `compacted`.
    """

    own: Database
    others: tuple[Database, ...]
    leader: int
    full: bool
    compacted: int

    @property
    def largest_in_use(self) -> int:
        """The most bytes in use in any member's database."""
        return max(member.in_use for member in (self.own, *self.others))

    @property
    def snapshotting(self) -> set[int]:
        """The IDs of the members that are sending a snapshot to a client."""
        return {member.id for member in (self.own, *self.others) if member.snapshotting}


def take_survey(client: Client, here: EndpointStatus) -> ClusterSurvey:
    """Measure all members. `here` is the status of this unit's member.

    Raises:
        errors.EtcdError: there is no quorum, or this unit's member has been removed.
    """
    membership = client.observe(here)
    if membership.by_id(here.member_id) is None:
        raise errors.NoSuchMemberError("this unit's member is not in the cluster")
    alarms = client.alarms() if membership.alarms is None else membership.alarms
    suspect = membership.disputed or any(alarm.kind == "CORRUPT" for alarm in alarms)
    unready = absence.list_unready(membership.members, suspect=suspect)
    databases: dict[int, Database] = {}
    compacted = 0
    for member in membership.members:
        databases[member.id], page = _measure(client, member, ready=member not in unready)
        if member.id == here.member_id:
            compacted = int(metrics.total(page, "etcd_debugging_mvcc_compact_revision"))
    own = databases.pop(here.member_id)
    full = any(alarm.kind == "NOSPACE" for alarm in alarms)
    return ClusterSurvey(own, tuple(databases.values()), membership.leader, full, compacted)


def _measure(client: Client, member: Member, *, ready: bool) -> tuple[Database, str]:
    """Return the sizes and quota of a member's database, and the member's metrics page.

    If the member is unhealthy or a request fails, the database is marked as not ready and the page
    is "".
    """
    if not member.healthy:
        return Database(member.id, member.name, down=compact_defrag.is_down(client, member)), ""
    try:
        status = client.status(member.client_urls[0])
        page = client.metrics(member.client_urls[0])
    except errors.EtcdError:
        return Database(member.id, member.name), ""
    quota = metrics.quota(page)
    return Database(
        member.id,
        member.name,
        ready=ready and quota > 0,
        size=status.db_size,
        in_use=status.db_in_use or status.db_size,
        quota=quota,
        snapshotting=metrics.is_handling(page, "Snapshot"),
    ), page


def refresh_sizes(client: Client) -> None:
    """Make every member count the pages that a compaction has freed. Call it only under NOSPACE.

    etcd counts a page as free only at the next commit of its database. Under NOSPACE there may be
    no such commit, because writes are rejected. But etcd still stores alarms. So this arms and
    disarms an extra NOSPACE alarm, which forces a commit and changes nothing for clients.
    """
    try:
        client.arm(_PLACEHOLDER)
        time.sleep(_COMMIT_WAIT)
    finally:
        client.disarm(_PLACEHOLDER)
    time.sleep(_COMMIT_WAIT)


def archived_revision(
    config: keeper_files.Config, cluster_id: int, status: pathlib.Path
) -> int | None:
    """Return the revision up to which the remote has every change, or None without an archive.

    Only the unit that runs the archiver knows this revision, so only that unit compacts. On the
    other units, the result is 0. `status` is the keeper's status file. The archiver's is next to
    it.
    """
    if config.off or not config.backups.archive_interval:
        return None
    archiver = archiver_status.FILE.beside(status).read()
    # If the archiver has skipped revisions, it asks for a backup, which contains the skipped
    # history. Until that backup is taken, the remote does not have every change.
    keeper = keeper_status.FILE.at(status).read()
    backups = keeper.backups
    gap = keeper.has_hole or archiver.awaits_backup(backups.newest_revision, backups.newest_at)
    return archiver.stored if archiver.cluster_id == cluster_id and not gap else 0
