"""Stops this unit's etcd if the cluster was restored without it, or its unit was removed.

This is called fencing. A restore or a recovery starts a new generation of the cluster, and a
member of an older generation must not keep serving its outdated data.

A unit that is removed with `--force` can leave its machine, etcd and keeper running, and no hook
runs there again. So the keeper does the check itself. It asks the other members which generation
they serve (`tls.generation_uri`). While one does not respond, it also asks all former members.
It does not rely on etcd's count of connected peers, which can include removed members.

Fencing deletes nothing. It writes a file next to the data that keeps systemd from starting etcd.
"""

from __future__ import annotations

import contextlib
import datetime
import logging
import pathlib
import time
from typing import TYPE_CHECKING

import errors
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import FenceRecord, Stamp
from etcd.server import config as etcd_config
from etcd.server import service
from machine import files, systemd
from tls import generation_uri
from tls import store as tls_store
from tls.generation_uri import GenerationId

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from backup.keeper_files import Inputs, KnownPeers


log = logging.getLogger("etcd-keeper")

NORMAL_INTERVAL = 5.0  # seconds between checks while all members respond
DEGRADED_INTERVAL = 2.0  # seconds between checks while a member does not respond
REMOVAL_GRACE = 3.0  # seconds for which the unit's directory must be missing to count as removed


def describe_peer(peers: Mapping[str, str], url: str) -> str:
    """Return a peer's unit name and address, for messages."""
    return f"{peers[url]} at {url.removeprefix('https://')}"


class FenceGuard:
    """Stops this unit's etcd when its data must no longer be served."""

    def __init__(
        self,
        trigger_hook: Callable[[], object],
        on_removal: Callable[[], object],
        certificate: pathlib.Path | None = None,
        runs: Callable[[], bool] | None = None,
        stop_etcd: Callable[[], object] | None = None,
    ) -> None:
        """Create the guard.

        Args:
            trigger_hook: asks for a hook.
            on_removal: stops the keeper. It is called after etcd is stopped for a removed unit.
            certificate: the directory of this unit's peer certificate.
            runs: returns whether etcd is running.
            stop_etcd: stops etcd within seconds.
        """
        self._trigger_hook = trigger_hook
        self._on_removal = on_removal
        self._certificate = certificate or etcd_config.TLS / "peer"
        self._runs = runs or (lambda: systemd.service_active(service.UNIT))
        self._stop_etcd = stop_etcd or service.force_stop
        self._missing_since: float | None = None

    def check(self, inputs: Inputs) -> float:
        """Check once, and return the seconds until the next check."""
        known = inputs.peers
        if known is None:
            return NORMAL_INTERVAL
        root = DataRoot(pathlib.Path(known.root), owner=None)
        if self._unit_removed(known):
            stamp = None
            with contextlib.suppress(errors.DataError, errors.UnreadableError):
                stamp = root.stamp()
            self._fence(root, stamp, 0, "")
            self._on_removal()
            return NORMAL_INTERVAL
        if self._missing_since is not None:
            return REMOVAL_GRACE
        if not self._runs():
            return DEGRADED_INTERVAL
        stamp = root.stamp()
        if stamp is None:
            return NORMAL_INTERVAL
        own = self._own_generation(stamp)
        found = generation_uri.probe_peers(known.members, self._certificate)
        if is_degraded := len(found) < len(known.members):
            found |= generation_uri.probe_peers(known.former, self._certificate)
        newer = {url: other for url, other in found.items() if other.replaces(own)}
        if newer:
            where = max(newer, key=lambda url: newer[url].number)
            self._fence(root, stamp, newer[where].number, where)
            self._trigger_hook()
        return DEGRADED_INTERVAL if is_degraded else NORMAL_INTERVAL

    def _unit_removed(self, known: KnownPeers) -> bool:
        """Return whether the unit's directory was missing in two checks, some seconds apart."""
        if files.is_folder(pathlib.Path(known.home)):
            self._missing_since = None
            return False
        now = time.monotonic()
        if self._missing_since is None:
            self._missing_since = now
        return now - self._missing_since >= REMOVAL_GRACE

    def _own_generation(self, stamp: Stamp) -> GenerationId:
        """Return the cluster generation that this unit serves.

        The generation is normally read from `stamp`, the record that identifies the data on disk.
        But after a restore is rolled back, the old data is served under a higher generation
        number. That number is read from this unit's peer certificate.
        """
        own = GenerationId.of(stamp.generation, stamp.token)
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
            facts = tls_store.FACTS_FILE.inside(self._certificate).load()
            certified = GenerationId.read(map(str, facts["uris"]))
            if certified.token == own.token and certified.number > own.number:
                return certified
        return own

    def _fence(self, root: DataRoot, stamp: Stamp | None, number: int, where: str) -> None:
        """Stop etcd, and write a file that keeps it from starting on its outdated data again.

        `stamp` identifies that data. `number` is the newer generation of the cluster, and `where`
        names the peer that serves that generation. They are 0 and "" if the unit was removed.
        """
        now = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
        try:
            if stamp and not root.fence(stamp.token, FenceRecord(number, where, now)):
                return  # another generation's data has been installed since the check
        except FileNotFoundError:
            return  # the charm has stopped etcd and is installing another generation's data
        except (OSError, ValueError) as error:
            text = "Cannot write the file that keeps etcd from restarting on the outdated data in"
            log.warning("%s %s: %s", text, root.current, error)
        why = "this unit was removed"
        if where:
            why = (
                "the cluster was restored or recovered without this unit "
                f"({where} serves the newer generation {number})"
            )
        log.warning("Stopping etcd: %s", why)
        self._stop_etcd()
