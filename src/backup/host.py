"""The ports through which backup code reaches the remotes, etcd and the content of snapshots.

A port only does I/O. The code that decides is given a `BackupHost`, or one of its ports, so
`tests/simulation/backups` runs that same code in a simulated world. `keeper.host` adds what only
the keeper needs. A port has its own module if code in a lower layer takes it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from backup import create
from backup.stores import STORES, StoreAccess
from backup.verify import TOOLS, SnapshotTools

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

    from backup import worker
    from backup.catalog.manifest import Manifest
    from backup.catalog.repository import Catalog
    from etcd.client.api import Client
    from etcd.datadir.stamp import Stamp


class MemberAccess:
    """Takes backups of a member. `backup.create` describes the arguments and the errors."""

    def back_up_now(
        self,
        client: Client,
        cluster: worker.Cluster,
        catalog: Catalog,
        workdir: pathlib.Path,
        origin: create.Origin,
        *,
        say: Callable[[str], None],
        compact: bool,
        comparison_delay: float,
    ) -> Manifest:
        """Take an on-demand backup, at full speed."""
        return create.create_backup(
            client,
            cluster,
            catalog,
            workdir,
            origin,
            say=say,
            compact=compact,
            comparison_delay=comparison_delay,
            on_demand=True,
        )

    def read_stopped(self, data_dir: pathlib.Path) -> create.StoppedMember:
        """Return what a stopped member holds."""
        return create.read_stopped(data_dir)

    def back_up_stopped(
        self,
        data_dir: pathlib.Path,
        stamp: Stamp,
        catalog: Catalog,
        workdir: pathlib.Path,
        origin: create.Origin,
    ) -> Manifest:
        """Upload a stopped member's database as a backup."""
        return create.back_up_stopped(data_dir, stamp, catalog, workdir, origin)


class BackupHost(msgspec.Struct, frozen=True):
    """The ports of the operator's commands and of hooks."""

    store: StoreAccess = STORES
    etcd: MemberAccess = MemberAccess()
    snapshots: SnapshotTools = TOOLS


REAL = BackupHost()
