"""On a primary: keeps its standby informed, and stops etcd once the standby has been promoted.

This runs only after the operator has exported credentials for a standby. systemd also runs this
module once before the keeper, so that a replaced etcd does not start at boot.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import itertools
import logging
import math
import time
from typing import TYPE_CHECKING

from backup import keeper_files
from backup.remote.error_map import RemoteError
from backup.standby import documents
from backup.standby.documents import Documents, Notice
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import FenceRecord
from etcd.server import service
from machine import systemd

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

    from backup.remote.rclone import Remote
    from cluster.model.role_record import RoleRecord

log = logging.getLogger("etcd-keeper")

POLL_INTERVAL = 30.0  # seconds between two readings of the remote
_REWRITE_INTERVAL = 3600.0  # seconds after which an unchanged notice is written again


class PrimaryLink:
    """Reads and writes the documents of `backup.standby.documents`, on one remote.

    Each remote has its own link and thread, so that a remote that hangs hides no order.
    """

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        config: pathlib.Path = keeper_files.INPUTS.path,
        stop_etcd: Callable[[], object] = service.force_stop,
        *,
        copy: bool = False,
    ) -> None:
        self._copy = copy
        self._trigger_hook = trigger_hook
        self._inputs = keeper_files.INPUTS.at(config)
        self._stop_etcd = stop_etcd
        self._read_at = -math.inf
        self._written: dict[str, tuple[Notice, float]] = {}
        self._order = self._obeyed = ""

    def check(self, inputs: keeper_files.Inputs) -> None:
        """Read the remote if that is due. After a promotion, fence any data on this unit."""
        config = inputs.config
        if not (config.export_fingerprint and config.remote):
            return
        record = inputs.role.export(config.folder)
        due = time.monotonic() - self._read_at >= POLL_INTERVAL
        if due and (remote := config.copy_root() if self._copy else config.root()):
            self._read_at = time.monotonic()
            with contextlib.suppress(RemoteError):  # The scheduler reports a remote that fails.
                self._order = documents.find_order(remote, record, config.signing_keys())
                if config.is_leader and not self._order:
                    self._write_notices(remote, config, record)
        if self._order:  # `reinstate` may have run while the remote was being read.
            self._fence(config, self._inputs.load().role.dismissed)

    def _write_notices(
        self, remote: Remote, config: keeper_files.Config, record: RoleRecord
    ) -> None:
        state = config.export_fingerprint, config.token, config.highest_revision
        for folder in reversed(record.folders):
            moved_to = config.folder * (folder != config.folder)
            place = remote.location + folder
            notice = Notice(*state, config.export_sequence, moved_to, record.dismissed)
            written, at = self._written.get(place, (None, 0.0))
            if written != notice or time.monotonic() > at:
                target = Documents(remote, folder, config.signing_keys())
                if not moved_to or target.read_notice():  # Another primary may use an old folder.
                    target.write_notice(notice)
                self._written[place] = notice, time.monotonic() + _REWRITE_INTERVAL

    def _fence(self, config: keeper_files.Config, dismissed: tuple[str, ...]) -> None:
        root = DataRoot(config.data_root, owner=None)
        stamp = root.stamp()
        fence = root.read_fence()
        # The other remote may hold another order, so replace a fence only once for each order.
        fenced = fence and fence.order not in ("", *dismissed)
        if stamp is None or self._order in dismissed or (fenced and self._obeyed == self._order):
            return
        log.warning("Stopping etcd, because of the promotion of the %s", self._order)
        try:
            write_fence(root, self._order, config.generation)
        finally:
            self._stop_etcd()
        self._obeyed = self._order
        self._trigger_hook()


def write_fence(root: DataRoot, order: str, generation: int) -> None:
    """Keep systemd from starting etcd on any current data. `order` is the label of an order."""
    if (stamp := root.stamp()) is not None:
        where, _, at = order.rpartition(" at ")
        root.fence(stamp.token, FenceRecord(max(stamp.generation, generation), where, at))


def _check_at_boot() -> None:
    inputs = keeper_files.INPUTS.read()
    links = [PrimaryLink(lambda: None, stop_etcd=lambda: None, copy=c) for c in (False, True)]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(PrimaryLink.check, links, itertools.repeat(inputs)))


if __name__ == "__main__" and not systemd.service_active(service.UNIT):
    _check_at_boot()
