"""Records in a backup folder that the application leaves where its backups continue.

A later application with the old options would otherwise take the old backups for the newest. Only
the hook that changes the keeper's files knows both places. Each unit tries once, because the old
remote may be gone for good, and its credentials should not stay on the disk.
"""

from __future__ import annotations

import logging
import time

from backup import keeper_files
from backup.catalog.owner import Move
from backup.continuity.missing import FolderMemory
from backup.remote import rclone
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from machine import waiting

log = logging.getLogger(__name__)

_TIME_LIMIT = 30.0  # seconds for each remote


def record_move(folder: str, primary: RemoteSettings | None, copy: RemoteSettings | None) -> None:
    """Mark each folder that the keeper still uses, and that these new settings do not name."""
    config = keeper_files.read_config()
    if config is None or primary is None or not config.storage.remote:
        return
    places = [_open_memory(each, folder).place for each in (primary, copy) if each]
    stored = keeper_files.SECRETS.read()
    for old in filter(None, (stored.remote, stored.copy)):
        if _open_memory(old, config.storage.folder).place in places:
            continue
        same_remote = _open_memory(old, folder).place in places
        remote = "" if same_remote else rclone.Remote(primary).location
        try:
            with waiting.time_limit(_TIME_LIMIT):
                _mark(config, old, Move(float(int(time.time())), folder, remote, places[0]))
        except (RemoteError, OSError, waiting.TimeLimitReached) as error:
            why = str(error) or "the remote is too slow"
            log.warning(
                "Cannot record in %s where its backups continue: %s", config.storage.folder, why
            )


def _mark(config: keeper_files.Config, settings: RemoteSettings, move: Move) -> None:
    # Everyday hooks do not load the code that assesses backups.
    from backup.admin import current_status

    remote = rclone.Remote(settings)
    if current_status.assess_folder(config, remote).may_record_move:
        config.storage.catalog(remote).write_move(move)


def _open_memory(settings: RemoteSettings, folder: str) -> FolderMemory:
    return FolderMemory(keeper_files.FOLDERS, settings, folder)
