"""Downloads the newest backup early, while the charm waits to be sure that all data is lost.

The file is only a cache. The recovery chooses its source again, and uses the file only if its
SHA-256 matches (`backup.restore.fetch`).
"""

from __future__ import annotations

import contextlib
import logging
import shutil
from typing import TYPE_CHECKING

import errors
from backup.restore import fetch
from machine import files

if TYPE_CHECKING:
    from hook.backups.manager import Backups
    from hook.context.unit import Node

log = logging.getLogger(__name__)

ATTEMPTED = files.MEMORY / "prefetched"
"""Holds the token of the lost generation for which a download was last attempted."""


def was_attempted(node: Node) -> bool:
    """Return whether this unit has already tried the early download of the newest backup.

    An attempt from before the last restore or recovery does not count.
    """
    record = node.peers.generation()
    with contextlib.suppress(OSError):
        return record is not None and ATTEMPTED.read_text() == record.token
    return False


def download(node: Node, backups: Backups) -> None:
    """Download and check the backup that a recovery would use now. A failure is only logged."""
    record = node.peers.generation()
    files.ensure_dir(ATTEMPTED.parent)
    files.write(ATTEMPTED, record.token if record else "")
    try:
        detail, _ = backups.find_recovery_source()
        if detail is not None:
            node.root.ensure()
            source = fetch.Stored(detail.folder, detail.id, detail.sha256, detail.size)
            fetch.fetch(source, node.download_dir, remote=backups.remotes_for(detail)[0])
    except (errors.Error, OSError) as error:
        log.warning("Cannot download the backup in advance. The recovery will retry: %s", error)


def discard(node: Node) -> None:
    """Delete any early download, because this unit is starting without restoring it."""
    if ATTEMPTED.exists():
        shutil.rmtree(node.download_dir, ignore_errors=True)
        ATTEMPTED.unlink()
