"""What the remote holds of a primary, and how that compares with a standby's mirror. No I/O."""

from __future__ import annotations

import functools
import itertools
from typing import TYPE_CHECKING

import msgspec

from backup.catalog import manifest
from backup.catalog.write_access import Claimant
from backup.continuity.assessment import Stored, assess
from backup.pitr import auth_history, choice
from backup.pitr.recovery_points import RebuildPlan, RecoveryPoints
from cluster.modes import promotion

if TYPE_CHECKING:
    from collections.abc import Collection

    from backup.catalog.listing import Listing
    from backup.catalog.manifest import Manifest
    from backup.pitr.archive import Segment
    from backup.standby.documents import Notice
    from cluster.model.role_record import Order, Promotion


class PrimarySurvey(msgspec.Struct, frozen=True, dict=True):
    """One reading of the primary's folder.

    Attributes:
        listing: the backups.
        notice: the primary's notice, or None.
        segments: its current cluster's segments since the mirror's backup, signed or not.
        order: the order of the last promoted standby, or None.
    """

    listing: Listing
    notice: Notice | None = None
    segments: tuple[Segment, ...] = ()
    order: Order | None = None

    def describe_rival(self, own: Promotion | None, application: str, model: str) -> str:
        """Return a message if another standby has replaced the primary, or ""."""
        order = self.order
        if order and (order.application, order.model, order.author) == (application, model, ""):
            return ""  # This standby's own attempt, under an earlier charm revision.
        dismissed = self.notice.dismissed if self.notice else ()
        return promotion.describe_rival(self.order, own, dismissed)

    @property
    def last_written(self) -> float:
        """The Unix time of the primary's last write to the remote, by its own clock."""
        return max((self.listing.last_written, *(each.ended for each in self.segments)))

    @functools.cached_property
    def _points(self) -> RecoveryPoints:
        return assess(Stored("", self.listing, self.segments), Claimant()).points

    def newest_backup(
        self, cluster_id: int | None = None, passed: Collection[str] = ()
    ) -> Manifest | None:
        """Return the primary's newest signed and sound backup, other than those in `passed`."""
        wanted = choice.Newest(cluster_id, signed=True, replay=False)
        plan = choice.find(self._points, wanted, passed)
        return plan.base if plan else None

    def wanted_backup(
        self, point: RebuildPlan | None, damaged: Collection[str], *, only_needed: bool = False
    ) -> Manifest | None:
        """Return the backup to download next, or None if the mirror has the best one.

        A backup is needed if it has writes or users that `point` lacks. Any other is worth the
        download once the primary has verified it, because it shortens the replay.
        """
        passed = set(damaged)
        newest = self.newest_backup()
        while newest and (each := self.newest_backup(newest.cluster_id, passed)):
            if point and (each.revision, each.id) <= (point.base.revision, point.base.id):
                return None
            needed = (
                point is None
                or each.revision > point.revision
                or auth_history.state_of(each) != auth_history.state_of(point.base)
            )
            if needed or (each.verified_at and not only_needed):
                return each
            passed.add(each.id)
        return None

    def shortfall(self, point: RebuildPlan) -> str:
        """Return why `point` is not the newest state that the remote shows, or ""."""
        listing = self.listing
        newest = self.newest_backup() or point.base
        notice = self.notice
        if notice and notice.moved_to:
            return f"the primary now uses the folder {notice.moved_to}. Deploy a new standby"
        if listing.move:
            return f"{listing.move.description}. Use a newer export"
        if not listing.manifests and not listing.unreadable:
            return "the primary's backups are missing from the remote. See the primary's status"
        if newest.cluster_id in listing.reverted:
            return (
                "the primary went back in time, and this unit has its data from before that. See "
                "the primary's status"
            )
        if notice and notice.highest_revision > newest.revision and notice.token != newest.token:
            return "the primary was restored or recovered, and has no backup of its new data yet"
        if newest.cluster_id != point.base.cluster_id and newest.revision > point.revision:
            return "the primary was restored or recovered, and this unit lacks its new data"
        # An older backup can have a higher revision, if the primary has taken its folder over.
        later = itertools.takewhile(lambda m: m.id != newest.id, listing.manifests)
        unsigned = [m.revision for m in later if m.id not in listing.authentic]
        unreadable = (manifest.parse_id(name).revision for name in listing.unreadable)
        last = max((newest.revision, *unreadable, *(each.last for each in self.segments)))
        if max(unsigned, default=0) > max(last, point.revision):
            return "the newest backup is not signed by a key in the export. Export again"
        if last > point.revision:
            return (
                f"revisions {point.revision + 1} to {last} cannot be restored, because a backup "
                "or a segment of the archive is missing, damaged or not signed"
            )
        return ""
