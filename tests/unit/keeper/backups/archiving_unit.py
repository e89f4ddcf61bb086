"""A backup scheduler whose archiver, uploads and copies are only recorded."""

from __future__ import annotations

import types

from backup.catalog.owner import FolderOwner
from backup.catalog.signing import Keys
from backup.keeper_status import CopyStatus
from etcd.changelog import auth
from etcd.faults import fault_reports
from keeper.archiver.outbox import Outbox
from keeper.backups.replicator import Replicator
from support import memory_store, state_files
from support.scheduled_unit import Owner


class Archiving(Owner):
    """An owner with an archive. Its background work is only recorded.

    Attributes:
        archivers: how many archivers are running.
        uploads: how often leftover segments were offered for upload.
        jobs: the inputs that the copying got.
    """

    def __init__(self, folder, monkeypatch) -> None:
        super().__init__(folder, monkeypatch)
        self.archivers = self.uploads = 0
        self.jobs = []
        self.etcd.close = self.etcd.disconnect
        self.member.start_archiver = self._start_archiver
        state_files.redirect(monkeypatch, folder, fault_reports.DATA)
        monkeypatch.setattr(auth, "read_current", lambda _: auth.AuthState(0, False))
        monkeypatch.setattr(Outbox, "upload", lambda *_: self._count("uploads", 1))
        monkeypatch.setattr(Replicator, "poll", self._copy)
        self.configure(archive_interval=10.0, verify_every=0)

    def _count(self, name: str, change: int) -> None:
        setattr(self, name, getattr(self, name) + change)

    def _start_archiver(self, *_):
        self.archivers += 1
        return types.SimpleNamespace(
            is_replaced=False, has_exited=False, stop=lambda: self._count("archivers", -1)
        )

    def _copy(self, job, _) -> CopyStatus:
        self.jobs.append(job)
        return CopyStatus()

    def lose_folder(self) -> None:
        """Give the folder to another application."""
        self.store.objects.clear()
        memory_store.add(self.store, 0, 5, Keys().rotated(2.0), cluster_id=8, token="other")
        memory_store.folder(self.store).write_owner(FolderOwner("other", "m", "u", "8", "other"))
