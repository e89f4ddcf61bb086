"""An application that configures its keeper from options and secrets."""

from __future__ import annotations

import types

from backup.catalog.owner import FolderOwner
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import rclone, selection
from cluster.model.generation import Generation, RemoteBackup, Source
from hook.backups import related_remote
from hook.backups.manager import Backups
from hook.context.settings import Settings
from keeper import systemd_unit
from support import fake_unit, state_files

SECRETS = {
    "rclone-config": {"rclone-conf": "[near]\ntype = sftp\n[far]\ntype = sftp\n"},
    "backup-passphrase": {"passphrase": "seven long words that nobody would guess"},
}
RESTORED = Generation(
    2, "new", Source.BACKUP, (), RemoteBackup(cluster="7", first_revision=1000), confirmed=True
)


class Application:
    """An application with two remotes and a passphrase. No remote is contacted.

    Attributes:
        probes: the remotes that got a test object.
        keeper: the arguments of the last `systemd_unit.ensure`.
    """

    def __init__(self, folder, monkeypatch) -> None:
        self.folder = folder
        self.peers = fake_unit.Peers(keys=Keys().rotated(1.0), record=RESTORED)
        self.probes: list[str] = []
        self.owner: FolderOwner | None = None
        self.keeper = types.SimpleNamespace()
        state_files.redirect(monkeypatch, folder, related_remote.FILE)
        monkeypatch.setattr(rclone.Remote, "list", lambda _: ())
        monkeypatch.setattr(rclone.Remote, "check", lambda own: self.probes.append(own.location))
        monkeypatch.setattr(Catalog, "read_owner", lambda _: self.owner)
        monkeypatch.setattr(systemd_unit, "ensure", self._ensure)

    def _ensure(self, _, config, remote, chosen, keys, copy) -> None:
        self.keeper = types.SimpleNamespace(config=config, remote=remote, keys=keys, copy=copy)

    def configure(self, secrets=tuple(SECRETS), **options) -> Backups:
        remotes = {"backup_remote": "near:etcd", "backup_copy_remote": "far:etcd"}
        config = {name: name for name in secrets}
        settings = Settings(**remotes | options)
        node = fake_unit.create(self.folder, self.peers, settings=settings, options=config)
        model = types.SimpleNamespace(name="prod", uuid="01234567-89ab", config=config)
        model.get_secret = lambda **given: types.SimpleNamespace(
            get_content=lambda **_: SECRETS[given["id"]]
        )
        model.app = types.SimpleNamespace(name="etcd")
        charm = types.SimpleNamespace(model=model, config=config, app=model.app)
        backups = Backups.from_charm(charm, node, selection.OFF)
        backups.configure_keeper()
        return backups
