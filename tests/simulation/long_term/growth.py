"""Things that would grow without their limits: backups, the archive, databags and files."""

from __future__ import annotations

from backup import keeper_files, schedule
from backup.pitr import archive, pruning
from backup.pitr.recovery_points import RecoveryPoints
from hook.context.settings import Settings
from keeper.backups import retention
from simulation.long_term.world import DAY, Participant, World
from support import memory_store
from support.any_record import replace


class Backups(Participant):
    """Stores a segment and a backup at each step, and prunes them with the default options."""

    def join(self, world: World) -> None:
        super().join(world)
        self.store, self.revision = memory_store.Store(), 0

    def act(self) -> None:
        now, settings = self.world.now, Settings()
        keys = keeper_files.SECRETS.inside(self.app.leader.folder).read().keys
        self.revision += 10
        segment = archive.Segment(7, self.revision - 9, self.revision, now - 2, now - 1, "0" * 32)
        self.store.child("here/archive").put_bytes(segment.name, b"changes")
        newest = memory_store.add(self.store, 0, self.revision, keys)
        catalog, changes = (
            memory_store.folder(self.store, keys),
            archive.Archive(self.store, "here"),
        )
        listing = catalog.read()
        assert set(listing.authentic) == {each.id for each in listing.manifests}
        points = RecoveryPoints(listing, changes.list_segments())
        needed, old = pruning.plan(points, lambda _: now - settings.archive_retention)
        changes.delete(old)
        listing = replace(listing, archive_bases=needed)
        expired = listing.expired_ids(schedule.Retention.parse(settings.backup_retention), now)
        retention.delete_backups(catalog, listing, expired)
        assert f"here/snapshots/{newest.file}" in self.store.objects
        assert len(self.store.objects) < 100


class Sizes(Participant):
    """Checks the size of what Juju and the machines store, while relations come and go."""

    def join(self, world: World) -> None:
        super().join(world)
        self._visitor, self._since = self.app.relate("db", "visitor"), world.now

    def act(self) -> None:
        if self.world.now > self._since + 300 * DAY:  # This revokes the visitor's certificates.
            self.app.relations.remove(self._visitor)
            self.join(self.world)
        revoked = self.app.peer.app.get("revoked", "").split()
        assert len(revoked) <= 12, revoked
        assert len(str(self.app.peer.app)) < 20_000
        for secret in self.app.secrets:
            assert max(map(len, secret.latest_content.values())) < 6000  # 8 KiB in base64
        for member in self.app.members:
            assert len(str(self.app.peer.units[member.number])) < 5000
            names = sorted(path.name for path in (member.folder / "tls").iterdir())
            # Each of five certificates has a link and two versions.
            assert len(names) <= 5 * 3 + 8, " ".join(names)
