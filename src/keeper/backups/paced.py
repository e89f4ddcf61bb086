"""A backup of the schedule's: nobody waits for it, and so it takes its time."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from backup import create, keeper_files, schedule, worker
from backup.catalog.manifest import Manifest
from backup.remote import rclone
from etcd.client.api import Client

if TYPE_CHECKING:
    import pathlib


log = logging.getLogger("etcd-keeper")


def back_up(
    config: keeper_files.Config,
    client: Client,
    remote: rclone.Remote,
    cache: pathlib.Path | None = None,
    lock: pathlib.Path = create.LOCK,
) -> Manifest:
    """Take a scheduled backup, no faster than those who write to etcd hardly notice.

    Raises:
        errors.EtcdError: no snapshot could be had.
        rclone_errors.RemoteError: it could not be stored.
    """
    pace = schedule.pace(client.status(config.local).db_size, config.interval)
    return create.create_backup(
        client,
        worker.reach(config),
        config.catalog(remote.paced(pace.moved), cache),
        config.own_workdir,
        create.About(config.unit, config.generation, config.token, config.high),
        pace=pace.read,
        say=log.info,
        lock=lock,
        compact=config.compact,
    )
