"""A real etcd with signed backups and an archiver, driven through the charm's own entry points."""

import os
import subprocess
import time
from typing import TYPE_CHECKING

import backup_parts as parts

from backup import archiver_status, create, worker
from backup.admin import operations
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import selection
from backup.remote.selection import Choice
from backup.restore import fetch
from etcd.server import service
from hook.backups.manager import Backups
from hook.context.settings import Settings
from keeper.archiver.start import Base
from keeper.backups.archiver_supervisor import ArchiverSupervisor
from support import fake_unit, keeper_config, waiting
from support.any_record import replace

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

    from backup.catalog.manifest import Manifest
    from backup.remote import rclone
    from cluster.model.generation import RemoteBackup
    from functional import signing

FOLDER = "here"
TOKEN = "token"


def wait_until(check: Callable[[], object]) -> None:
    deadline = time.monotonic() + waiting.TIMEOUT
    while not check():
        assert time.monotonic() < deadline
        time.sleep(0.2)


class Site:
    """One member, its remote, and the parts of the keeper and the charm that use them."""

    def __init__(
        self, folder: pathlib.Path, authority: signing.Authority, remote: rclone.Remote
    ) -> None:
        (folder / "etcd").mkdir()
        (self.member,) = parts.cluster(
            folder / "etcd", authority, heartbeat_ms=50, election_ms=500
        )
        self.online = self.member.client(timeout=30.0)
        self.folder, self.remote = folder, remote
        self.keys = Keys().rotated(time.time())
        keeper_config.write_secrets(folder, remote=remote.settings, keys=self.keys)
        self.config = keeper_config.build(
            local=self.member.endpoint,
            tls=self.member.config.server_tls,
            folder=folder,
            token=TOKEN,
            interval=60.0,
            archive_interval=1.0,
            keys=self.keys.fingerprint,
        )
        self.status_file = folder / "archive.json"
        self.archiving = ArchiverSupervisor(self.status_file)
        self.catalog = Catalog(remote, FOLDER, keys=self.keys)
        self.operations = operations.Operations(
            remote,
            FOLDER,
            None,
            folder / "work",
            worker.cluster_from_config(self.config.connection),
            keys=self.keys,
        )
        self.peers = fake_unit.Peers(keys=self.keys)
        settings = Settings(recover_total_loss=True, archive=True)
        self.node = fake_unit.create(folder, self.peers, online=self.online, settings=settings)
        chosen = Choice(selection.RemoteState.READY, remote.settings)
        self.backups = Backups(self.node, chosen, FOLDER)
        self.backups.build_operations = lambda: self.operations

    def close(self) -> None:
        self.archiving.close()
        self.online.close()
        self.member.stop()

    def etcdctl(self, *words: str) -> None:
        tls = self.member.config.server_tls
        files = [f"--cacert={tls.ca}", f"--cert={tls.cert}", f"--key={tls.key}"]
        where = [f"--endpoints={self.member.endpoint}", "--command-timeout=60s"]
        command = [str(service.binary("etcdctl")), *files, *where, *words]
        subprocess.run(command, check=True, capture_output=True, timeout=waiting.TIMEOUT)

    def back_up(self, *, verified: bool = False) -> Manifest:
        manifest = create.create_backup(
            self.online,
            worker.cluster_from_config(self.config.connection),
            self.catalog,
            self.folder / "backup",
            create.Origin("etcd/0", self.folder),
            lock=self.folder / "lock",
        )
        if verified:
            manifest = replace(manifest, verified_at=time.time())
            self.catalog.update_manifest(manifest)
        return manifest

    def start_archiver(self, base: Manifest, interval: float = 1.0) -> None:
        self.archiving.ensure(
            replace(self.config, archive_interval=interval), Base.from_manifest(base)
        )
        self.wait_for(lambda status: status.received)

    def wait_for(
        self, check: Callable[[archiver_status.ArchiverStatus], object]
    ) -> archiver_status.ArchiverStatus:
        deadline = time.monotonic() + waiting.TIMEOUT
        while not check(status := archiver_status.FILE.at(self.status_file).read()):
            assert time.monotonic() < deadline, status
            time.sleep(0.1)
        return status

    def wait_archived(self, revision: int) -> None:
        self.wait_for(lambda status: status.stored >= revision)

    def snapshot_of(self, detail: RemoteBackup) -> pathlib.Path:
        """Build the snapshot that a unit would restore for this generation record."""
        place = self.folder / f"fetched-{os.urandom(4).hex()}"
        return fetch.fetch(detail, place, self.remote, keys=self.keys).path
