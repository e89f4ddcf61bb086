"""On a primary: keeps its standby informed, and stops etcd once the standby has been promoted.

This runs only after the operator has exported credentials for a standby. systemd also runs this
module once before the keeper, so that a replaced etcd does not start at boot.
"""

from __future__ import annotations

import contextlib
import logging
import math
import time
from typing import TYPE_CHECKING

from backup import keeper_files
from backup.catalog import manifest
from backup.remote.error_map import RemoteError
from backup.standby.documents import Documents, Notice, Promotion
from cluster.model.view import Fenced
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Fence
from etcd.server import service
from machine import systemd

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

log = logging.getLogger("etcd-keeper")

POLL_INTERVAL = 30.0  # seconds between two readings of the remote
_REWRITE_INTERVAL = 3600.0  # seconds after which an unchanged notice is written again


class PrimaryLink:
    """Reads and writes the documents of `backup.standby.documents`, on both remotes."""

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        config: pathlib.Path = keeper_files.CONFIG,
        stop_etcd: Callable[[], object] = service.force_stop,
    ) -> None:
        self._trigger_hook = trigger_hook
        self._config = config
        self._stop_etcd = stop_etcd
        self._read_at = -math.inf
        self._written: dict[str, tuple[Notice, float]] = {}
        self._promotion: Promotion | None = None

    def check(self) -> None:
        """Read the remotes if that is due. After a promotion, fence any data on this unit."""
        try:
            config = keeper_files.Config.read(self._config)
        except ValueError:
            return
        if not (config.export_fingerprint and config.remote):
            return
        if time.monotonic() - self._read_at >= POLL_INTERVAL:
            self._read_at = time.monotonic()
            self._exchange(config)
        if self._promotion is not None:
            self._fence(config, self._promotion)

    def _exchange(self, config: keeper_files.Config) -> None:
        """Use each remote that responds. The scheduler reports a remote that does not."""
        notice = Notice(
            config.export_fingerprint,
            config.token,
            config.highest_revision,
            config.export_sequence,
        )
        known, self._promotion = self._promotion, None
        for remote in filter(None, (config.root(), config.copy_root())):
            documents = Documents(remote, config.folder, config.signing_keys())
            try:
                self._promotion = documents.read_promotion()
            except RemoteError as error:
                log.debug("Cannot check whether the standby was promoted: %s", error)
                self._promotion = known
            if self._promotion is not None:
                return
            written, at = self._written.get(remote.location, (None, 0.0))
            if config.is_leader and (written != notice or time.monotonic() > at):
                with contextlib.suppress(RemoteError):
                    documents.write_notice(notice)
                    self._written[remote.location] = notice, time.monotonic() + _REWRITE_INTERVAL

    def _fence(self, config: keeper_files.Config, promotion: Promotion) -> None:
        root = DataRoot(config.data_root, owner=None)
        stamp, fence = root.stamp(), root.read_fence()
        if stamp is None:
            return
        where = f"{Fenced.STANDBY}{promotion.application} in model {promotion.model}"
        number = max(stamp.generation, config.generation)
        if fence is not None and (fence.number, fence.where) == (number, where):
            return
        log.warning("Stopping etcd, because the %s was promoted", where)
        try:
            root.fence(stamp.token, Fence(number, where, manifest.format_time(promotion.at)))
        finally:
            self._stop_etcd()
        self._trigger_hook()


if __name__ == "__main__" and not systemd.service_active(service.UNIT):
    PrimaryLink(trigger_hook=lambda: None, stop_etcd=lambda: None).check()
