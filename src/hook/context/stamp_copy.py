"""Completes the stamp of this unit's data, and writes it again if it is lost.

The copy is kept on the machine, apart from the data. It has the data's member and cluster IDs, so
writing it next to other data does not make that data pass for this member's.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from cluster.model.repair import Repair
from etcd.datadir import stamp as data_stamp
from etcd.datadir.stamp import Stamp
from hook.context import local_state, repair_log
from machine.state_file import StateFile

if TYPE_CHECKING:
    from hook.context.unit import Node

_COPY = StateFile(
    local_state.STATE_DIR / "{member}-stamp.json",
    data_stamp.STAMP_FILE.format,
    default=None,
    mode=0o600,
    folder_mode=0o755,
    strict=True,
)


def save(node: Node) -> None:
    """Record the IDs of new data in its stamp, and copy the stamp, unless the disk is full."""
    with contextlib.suppress(OSError):
        if stamp := node.root.record_ids():
            _copy_of(node).write(stamp)


def restore_if_lost(node: Node) -> None:
    """Replace a missing or malformed stamp. Nearly everything else needs it to be readable."""
    # If this fails, the next reader of the stamp reports that.
    with contextlib.suppress(OSError, errors.EtcdError):
        if node.data_token() != "":
            return
        node.root.replace_stamp(_copy_of(node).read() or _stamp_for_unknown_data(node))
        summary = f"wrote the stamp.json of {node.unit} again"
        repair_log.update(node, Repair(int(time.time()), "stamp", summary, "it was lost"))


def _copy_of(node: Node) -> StateFile[Stamp, None]:
    return _COPY.inside(local_state.STATE_DIR, member=node.member)


def _stamp_for_unknown_data(node: Node) -> Stamp:
    """Return a stamp with which the data is not served, but stays in place for `recover`."""
    record = node.peers.generation()
    stamp = Stamp(record.token if record else data_stamp.UNKNOWN, 0, None, node.member)
    return structs.replace(stamp, wal_metadata=data_stamp.UNKNOWN)
