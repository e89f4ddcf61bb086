"""A standby that gets one export on its first day, and never another."""

from __future__ import annotations

from backup import keeper_files
from backup.standby import updates
from backup.standby.documents import Documents, Notice
from backup.standby.follower import Follower
from cluster.model.role_record import Order
from hook.standby import adoption, export, export_updates, publishing
from simulation.long_term.application import Application
from simulation.long_term.world import Participant, World
from support import memory_store

FOLDER = "here"


class NotFollowingError(AssertionError):
    """The standby cannot use its primary's newest backup, or asks for a new export."""


class Standby(Participant):
    """Does the work of both sites' keepers at each step."""

    def join(self, world: World) -> None:
        super().join(world)
        self.store, self._revision = memory_store.Store(), 0
        self.site = Application("standby", 1, world.folder, bootstrapped=False)
        self.site.options[export.OPTION] = "secret:export"
        world.applications.append(self.site)
        with self.app.unit() as (charm, node):
            text = publishing.record_export(charm.model, node, FOLDER).bounded().to_text()
        self._export = export.Export.from_text(text)

    def act(self) -> None:
        with self.app.unit() as (charm, node):
            publishing.write_update(charm.model, node, FOLDER)
            current = publishing.record_export(charm.model, node, FOLDER)
            update = updates.parse(keeper_files.SECRETS.read().standby_update, current.keys)
        assert len(current.bounded().to_text()) <= export.MAX_LENGTH
        for old in self.store.list(f"{FOLDER}/snapshots"):
            self.store.delete(f"{FOLDER}/snapshots/{old.name}")
        updates.upload(self.store.child(FOLDER), update)
        self._documents = Documents(self.store, FOLDER, current.keys)
        self._documents.write_notice(Notice(current.fingerprint, sequence=current.sequence))
        self._revision += 1
        memory_store.add(self.store, 0, self._revision, current.keys)
        self._follow("first")

    def _follow(self, unit: str) -> Follower:
        follower = Follower(self.store, self._export.primary, self.world.folder / unit)
        found, primary = follower.survey(), follower.primary
        newest = found.newest_backup()
        if newest is None or newest.revision != self._revision:
            raise NotFollowingError("the newest backup is not signed by a known key")
        if primary.needs_export(found.notice) or primary.key_warning(self.world.now):
            raise NotFollowingError("it asks for an operator")
        return follower

    def promote(self) -> None:
        """Promote the standby. The primary and a newly deployed standby must see the order."""
        self.act()
        follower, order = self._follow("first"), Order("standby", "years", self.world.now)
        follower.documents.write_promotion(order)
        assert self._documents.read_promotion() == order
        assert self._follow("second").documents.read_promotion() == order
        with self.site.unit() as (_, node):
            adoption.adopt(node, export_updates.apply_update(self._export, follower.update), ())
        self.site.bootstrap()
        self.world.settle()
