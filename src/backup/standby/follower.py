"""Brings a standby's mirror up to date, and proves that it can be restored. It only reads."""

from __future__ import annotations

import pathlib

from msgspec import structs

import errors
from backup import create, verify
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.pitr.archive import Archive, Segment
from backup.pitr.recovery_points import RebuildPlan
from backup.remote import rclone
from backup.restore import fetch
from backup.standby import updates
from backup.standby.credentials import Primary
from backup.standby.documents import Documents
from backup.standby.mirror import Mirror, is_needed
from backup.standby.survey import PrimarySurvey
from backup.standby.tracker import SegmentTracker
from machine import files


class Follower:
    """Reads one primary's folder into the mirror in `workdir`.

    Every method can raise `RemoteError`, `errors.EtcdError` and `OSError`.

    Attributes:
        update: the newest update that this unit has seen, or None.
        primary: the values of the export, with that update applied.
    """

    def __init__(
        self,
        remote: rclone.Remote,
        primary: Primary,
        workdir: pathlib.Path,
        snapshots: verify.SnapshotTools = verify.TOOLS,
    ) -> None:
        self._snapshots = snapshots
        self.mirror = Mirror(workdir, snapshots)
        self._update_file = updates.MIRRORED_FILE.inside(self.mirror.path)
        self.update = updates.parse(self._update_file.read(), primary.keys)
        self.primary = primary.updated(self.update)
        self._remote = remote
        self._workdir = workdir

    @property
    def documents(self) -> Documents:
        """The signed documents in the primary's folder."""
        return Documents(self._remote, self.primary.folder, self.primary.keys)

    def fetch_update(self) -> None:
        """Download the primary's update, and keep it unless this unit has a newer one."""
        found = updates.download(self._remote.child(self.primary.folder), self.primary.keys)
        if found is not None and updates.supersedes(found, self.update):
            self.update = found
            self.primary = self.primary.updated(found)
            self._update_file.write(found.to_bytes())

    def survey(
        self,
        earlier: PrimarySurvey | None = None,
        cache: pathlib.Path | None = None,
        tracker: SegmentTracker | None = None,
    ) -> PrimarySurvey:
        """Read the folder. With `earlier`, read only the archive again.

        Without the `tracker` of earlier calls, the whole archive is listed.
        """
        found = earlier
        folder = self.primary.folder
        if found is None:
            notice = self.documents.read_notice()  # first, so that the update is at least as new
            self.fetch_update()
            found = PrimarySurvey(
                Catalog(self._remote, folder, cache, self.primary.keys).read(), notice
            )
            found = structs.replace(found, order=self.documents.read_promotion())
        if (newest := found.newest_backup()) is None:
            return found
        archive = Archive(self._remote, folder)
        point = self.mirror.point()
        segments = (tracker or SegmentTracker()).poll(
            archive, self.primary, newest.cluster_id, point.base if point else None
        )
        return structs.replace(found, segments=segments)

    def fetch_changes(self, survey: PrimarySurvey) -> None:
        """Download the signed segments that follow the mirror's backup. Skip damaged segments."""
        point = self.mirror.point()
        held = set(self.mirror.segments())
        if point is None:
            return
        wanted = [
            each
            for each in survey.segments
            if each.cluster_id == point.base.cluster_id
            and is_needed(each, point.base)
            and each not in held
            and each.is_authentic(self.primary.keys)
        ]
        if wanted:
            self._download(wanted)
        if point.base.cluster_id in survey.listing.reverted:
            self.mirror.keep_first_history(survey.segments)

    def _download(self, wanted: list[Segment]) -> None:
        if problem := files.space_problem(self._workdir, sum(each.size for each in wanted)):
            raise errors.TargetError(problem)
        with create.work_directory(self._workdir) as folder:
            archive = Archive(self._remote, self.primary.folder)
            for each in archive.download_intact(wanted, folder):
                self.mirror.add_segment(each, folder / each.file)

    def fetch_backup(self, manifest: Manifest) -> None:
        """Download a backup and verify it in a temporary etcd. Only then replace the mirror's."""
        source = fetch.source_of(self.primary.folder, manifest)
        with create.work_directory(self._workdir) as folder:
            fetched = fetch.fetch(source, folder / "fetched", self._remote)
            found = self._snapshots.verify(
                fetched.path, folder / "proof", manifest, trailer_checked=fetched.trailer_checked
            )
            comparable = manifest.hash and manifest.hash_compacted == found.compacted
            if comparable and manifest.hash != found.hash:
                raise verify.VerificationError("its data does not have the hash in its manifest")
            fetched.path.chmod(0o600)
            self.mirror.replace_backup(manifest, fetched.path)

    def prove(self) -> RebuildPlan:
        """Rebuild the newest state and start a temporary etcd on it. Return that state."""
        with create.work_directory(self._workdir) as folder:
            point, _ = self.mirror.build(folder / "snapshot.db")
            expected = structs.replace(point.base, revision=point.revision)
            self._snapshots.verify(folder / "snapshot.db", folder / "proof", expected)
        return point
