"""Records the size and the revision of this unit's database, for `usage` and `undelete`."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

import errors
from backup import keeper_files
from etcd.client.api import Client
from etcd.usage import trend

if TYPE_CHECKING:
    import pathlib


def record_size(
    config_file: pathlib.Path = keeper_files.CONFIG.path, path: pathlib.Path = trend.FILE.path
) -> None:
    """Ask this unit's member for its size and the cluster's revision, and record them."""
    # The monitor reports an etcd that does not respond. A measurement that is missing for that
    # reason, or because the root disk is full, does no harm.
    with contextlib.suppress(ValueError, OSError, errors.EtcdError):
        config = keeper_files.CONFIG.at(config_file).load()
        with Client([config.local], config.tls) as client:
            status = client.status(config.local)
            # The revision in the status would be stale on a member without quorum.
            revision = client.revision()
        in_use = status.db_in_use or status.db_size
        trend.record(status.cluster_id, in_use, time.time(), path, revision=revision)
