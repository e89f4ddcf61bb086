"""Archives the replaced cluster's last changes after a restore or a recovery."""

from __future__ import annotations

import logging
import pathlib
from typing import TYPE_CHECKING

import errors
from backup import create, keeper_files, keeper_status
from backup.pitr import archive, tail
from backup.remote.error_map import RemoteError
from etcd.datadir import inspection
from keeper.archiver import outbox

if TYPE_CHECKING:
    from etcd.datadir.retained import RetainedData

log = logging.getLogger(__name__)


def archive_tail(kept: RetainedData, config_file: pathlib.Path = keeper_files.CONFIG.path) -> None:
    """Upload the replaced cluster's last revisions, which the change archive still lacks.

    Do nothing if archiving is off.

    If the remote is unreachable, the segments are left for the keeper to upload. Other errors are
    logged and not raised, because they must not hold up the new cluster.

    `kept` is this unit's data of that cluster. The keeper's `config_file` says where it was
    archived.
    """
    config = keeper_files.CONFIG.at(config_file).read()
    if config is None:
        return
    if config.off or not config.archive_interval or kept.stamp is None:
        return
    data_dir = kept.path / inspection.ETCD_DIR
    if kept.stamp.describe_foreign(data_dir):
        return
    if keeper_status.FILE.read().write_denial:  # the folder belongs to another application
        return
    try:
        remote = config.root()
        keys = config.signing_keys()
        recorded = archive.Archive(remote, config.folder, keys=keys)
        with create.work_directory(pathlib.Path(config.workdir)) as folder:
            if not tail.archive_missing_revisions(
                data_dir, kept.stamp, config.catalog(remote), recorded, keys, folder
            ):
                outbox.Outbox(keeper_files.OUTBOX).take_all(folder / tail.SEGMENTS)
    except (errors.EtcdError, RemoteError, OSError) as error:
        log.warning(
            "Cannot archive the replaced cluster's last revisions from %s: %s", kept.path, error
        )
