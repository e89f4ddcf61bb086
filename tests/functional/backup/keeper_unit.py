"""A keeper with its files, and writes for it to back up."""

import time
from typing import TYPE_CHECKING

from backup import keeper_files, keeper_status
from backup.keeper_status import Status
from keeper import host
from keeper.backups.scheduler import BackupScheduler
from support import keeper_config, waiting
from support.any_record import replace

if TYPE_CHECKING:
    import pathlib

    from etcd.server.temporary import TemporaryMember


class Unit:
    """A keeper with its files, as on one unit."""

    def __init__(
        self, etcd: TemporaryMember, folder: pathlib.Path, number: int = 0, **changes
    ) -> None:
        self.folder = folder / f"unit-{number}"
        self.folder.mkdir()
        self.triggered, self.closed = 0, False
        given = {"interval": 1.0, "workdir": str(self.folder / "work"), **changes}
        tls = etcd.config.server_tls
        self.config = keeper_config.build(
            f"etcd/{number}", etcd.endpoint, tls=tls, folder=folder, **given
        )
        self.write(self.config)
        member = host.EtcdAccess(self.folder / "lock")
        member.is_down = lambda: False
        member.blocks_clients = lambda: self.closed
        self.keeper = BackupScheduler(
            self.trigger_hook,
            self.folder / "keeper.json",
            self.folder / "status.json",
            self.folder / "cache",
            host.KeeperHost(etcd=member),
        )

    def trigger_hook(self) -> None:
        self.triggered += 1

    def write(self, config: keeper_files.Config) -> None:
        keeper_config.write(self.folder / "keeper.json", config)

    def change(self, **changes) -> None:
        """Change some fields of the configuration that was written last."""
        self.write(replace(keeper_config.read(self.folder / "keeper.json").config, **changes))

    def list_again(self) -> None:
        """Have the next step list the remote, as a change of the configuration does."""
        config = keeper_config.read(self.folder / "keeper.json").config
        self.write(replace(config, is_leader=not config.identity.is_leader))

    def step(self) -> Status:
        self.keeper.step()
        return keeper_status.FILE.at(self.folder / "status.json").read()

    def until(self, what) -> Status:
        deadline = time.monotonic() + waiting.TIMEOUT
        while not what(status := self.step()):
            assert time.monotonic() < deadline, status
            time.sleep(0.1)
        return status


def write(etcd: TemporaryMember, text: str = "x") -> int:
    with etcd.client() as client:
        return client.put("/key", text * 100)
