"""The keeper's task that watches the free space, and keeps the WAL from filling the disk.

etcd deletes WAL files only after a raft snapshot. With values of 1 MB, the 10,000 entries between
two snapshots take 10 GB. This is a task of its own because it cannot wait for a compaction or a
defragmentation.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

import errors
from backup import keeper_files
from cluster.maintenance import policy
from cluster.maintenance.room import Room
from etcd.client import raft_entries
from etcd.client.api import Client
from etcd.datadir import inspection
from etcd.datadir.root import DataRoot
from machine import disks

log = logging.getLogger("etcd-keeper")

INTERVAL = 2.0  # seconds between polls, which read only directories
_STEP_TIME = 30.0  # seconds of work before the inputs are read again
_MAX_LAG = 8 * raft_entries.BATCH  # entries; etcd keeps 5,000 for a member that is behind
_STATUS_TIMEOUT = 2.0  # seconds


class DiskSpace:
    """Watches this unit's data disk."""

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._findings = (False, False)

    def poll(self, inputs: keeper_files.Inputs) -> None:
        """Trigger a hook if the unit's status must change, and release the WAL if that is due."""
        config = inputs.config
        room = _measure(config.workspace)
        findings = (room.needs_warning, bool(disks.describe_full(config.workspace.data_root)))
        if findings != self._findings:
            self._findings = findings
            self._trigger_hook()
        if not room.needs_raft_snapshot():
            return
        if policy.may_free_space(inputs.maintenance, inputs.hold):
            try:
                _release_wal(config.connection, config.workspace)
            except errors.EtcdError as error:  # The monitor reports what is wrong.
                log.debug("Cannot release the write-ahead log: %s", error)


def _measure(workspace: keeper_files.Workspace) -> Room:
    return inspection.measure_room(DataRoot(workspace.data_root).etcd_dir, quota=0)


def _release_wal(
    connection: keeper_files.MemberConnection, workspace: keeper_files.Workspace
) -> None:
    """Add raft entries until this member takes a raft snapshot."""
    until = time.monotonic() + _STEP_TIME
    with Client([connection.local], connection.tls) as client:
        while (room := _measure(workspace)).needs_raft_snapshot():
            urgent = room.needs_raft_snapshot(member_behind=True)
            if time.monotonic() > until or (not urgent and _is_member_behind(client, connection)):
                return
            raft_entries.add_batch(client)
    log.info("Brought a raft snapshot forward, so that etcd deletes its old write-ahead log")


def _is_member_behind(client: Client, connection: keeper_files.MemberConnection) -> bool:
    probes = client.statuses(connection.endpoints or None, _STATUS_TIMEOUT)
    indexes = [probe.status.raft_index for probe in probes if probe.status]
    return len(indexes) < len(probes) or max(indexes) - min(indexes) > _MAX_LAG
