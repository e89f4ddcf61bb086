"""The `Host` of the commands that run without Juju."""

from __future__ import annotations

import os
import pathlib
import sys
from collections.abc import Mapping

import msgspec
from msgspec import structs

from backup import create, keeper_files, worker
from backup.admin.operations import Operations
from backup.local.catalog import LocalCatalog
from backup.remote import rclone
from cluster.model.mode import Mode
from commands.framework import progress_bar
from etcd.client.api import Client
from etcd.datadir.root import DataRoot
from etcd.server import service
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from machine import untrusted


class AdminHost(msgspec.Struct):
    """A `Host` that reads the files which the charm has written."""

    config: AdminConfig
    in_action: bool = False

    @property
    def mode(self) -> Mode:
        """See `Host`."""
        return keeper_files.INPUTS.read().mode

    @property
    def application(self) -> str:
        """See `Host`."""
        return self.config.member.rpartition("-")[0]

    @property
    def root(self) -> DataRoot:
        """See `Host`."""
        return DataRoot(service.configured_data_root() or service.DATA_ROOT)

    @property
    def caller(self) -> str:
        """See `Host`."""
        unit = keeper_files.INPUTS.read().config.identity.unit
        person = os.environ.get("SUDO_USER", "")
        return f"{person} on {unit}" if person.isprintable() and person else unit

    def client(self) -> Client:
        """See `Host`."""
        return self.config.client()

    def backups(self) -> Operations:
        """See `Host`. The remote is the one that the actions use."""
        config = keeper_files.INPUTS.read().config
        chosen = keeper_files.SECRETS.read().chosen
        remote = None
        if (chosen or config.storage.remote) and not config.storage.unavailable_reason:
            remote = rclone.Remote(chosen) if chosen else config.storage.root()
        return Operations(
            remote=remote,
            unavailable_reason=config.storage.unavailable_reason or keeper_files.NO_REMOTE,
            local=LocalCatalog(config.identity.unit, config.workspace.data_root),
            folder=config.storage.folder,
            about=create.Origin(
                config.identity.unit, config.workspace.data_root, config.lineage.highest_revision
            )
            if config.lineage.token
            else None,
            workdir=pathlib.Path(config.workspace.workdir),
            keys=config.storage.signing_keys(),
            claimant=config.claimant,
            compact=config.backups.compact,
            archives=bool(config.backups.archive_interval),
            copy=config.storage.copy_root() if remote else None,
            cluster=structs.replace(
                worker.cluster_from_config(config.connection), tls=admin_command.admin_tls()
            ),
        )

    def expiries(self) -> Mapping[str, float]:
        """See `Host`."""
        config = keeper_files.read_config()
        return dict(config.monitoring.certificates) if config else {}

    def say(self, message: str) -> None:
        """See `Host`."""
        progress_bar.clear()
        sys.stderr.write(f"{untrusted.printable(message, lines=True)}\n")
