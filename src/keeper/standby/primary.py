"""On a primary: keeps its standby informed, and stops etcd once the standby has been promoted.

The checks run only after the operator has exported credentials for a standby. systemd also runs
this module once before the keeper, so that a replaced etcd does not start at boot.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import hashlib
import itertools
import logging
import math
import pathlib
import time
from collections.abc import Callable

from backup import keeper_files, keeper_status
from backup.remote.error_map import RemoteError
from backup.remote.rclone import Remote
from backup.standby import documents, updates
from backup.standby.documents import Documents, Notice
from cluster.model.role_record import Order, RoleRecord
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import FenceRecord
from etcd.server import service
from machine import state_file, systemd
from machine.state_file import StateFile

log = logging.getLogger("etcd-keeper")

POLL_INTERVAL = 30.0  # seconds between two readings of the remote
_REWRITE_INTERVAL = 3600.0  # seconds after which an unchanged notice is written again
_RETRY = 30.0  # seconds after a failed upload
_RECHECK = 3600.0  # seconds between checks that a remote still has the update
_ORDER_INTERVAL = 600.0  # seconds between two readings of the order
SAVED_ORDER = StateFile(
    state_file.KEEPER_DIR / "order-{place}.json",
    state_file.Format[bytes]("JSON", bytes, bytes),
    default=b"",
    mode=0o600,
)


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
        if not (config.standby.export_fingerprint and config.storage.remote):
            return
        record = inputs.role.export(config.storage.folder)
        due = time.monotonic() - self._read_at >= POLL_INTERVAL
        if due and (remote := config.storage.copy_root() if self._copy else config.storage.root()):
            self._read_at = time.monotonic()
            with contextlib.suppress(RemoteError):  # The scheduler reports a remote that fails.
                self._order = documents.find_order(remote, record, config.storage.signing_keys())
                if config.identity.is_leader and not self._order:
                    self._write_notices(remote, config, record)
        if self._order:  # `reinstate` may have run while the remote was being read.
            self._fence(config.lineage, config.workspace, self._inputs.load().role.dismissed)

    def _write_notices(
        self, remote: Remote, config: keeper_files.Config, record: RoleRecord
    ) -> None:
        state = (
            config.standby.export_fingerprint,
            config.lineage.token,
            config.lineage.highest_revision,
        )
        for folder in reversed(record.folders):
            moved_to = config.storage.folder * (folder != config.storage.folder)
            place = remote.settings.fingerprint + folder  # A new passphrase is a new place.
            notice = Notice(*state, config.standby.export_sequence, moved_to, record.dismissed)
            written, at = self._written.get(place, (None, 0.0))
            if written != notice or time.monotonic() > at:
                target = Documents(remote, folder, config.storage.signing_keys())
                if not moved_to or target.read_notice():  # Another primary may use an old folder.
                    target.write_notice(notice)
                self._written[place] = notice, time.monotonic() + _REWRITE_INTERVAL

    def _fence(
        self,
        lineage: keeper_files.Lineage,
        workspace: keeper_files.Workspace,
        dismissed: tuple[str, ...],
    ) -> None:
        root = DataRoot(workspace.data_root, owner=None)
        stamp = root.stamp()
        fence = root.read_fence()
        # The other remote may hold another order, so replace a fence only once for each order.
        fenced = fence and fence.order not in ("", *dismissed)
        if stamp is None or self._order in dismissed or (fenced and self._obeyed == self._order):
            return
        log.warning("Stopping etcd, because of the promotion of the %s", self._order)
        try:
            write_fence(root, self._order, lineage.generation)
        finally:
            self._stop_etcd()
        self._obeyed = self._order
        self._trigger_hook()


def write_fence(root: DataRoot, order: str, generation: int) -> None:
    """Keep systemd from starting etcd on any current data. `order` is the label of an order."""
    if (stamp := root.stamp()) is not None:
        where, _, at = order.rpartition(" at ")
        root.fence(stamp.token, FenceRecord(max(stamp.generation, generation), where, at))


class UpdatePublisher:
    """Uploads the update that the leader's hook has written (`backup.standby.updates`).

    On a promoted application, the same task renews its order.
    """

    def __init__(self) -> None:
        self._order_checked_at = -math.inf
        self._sent: dict[str, tuple[bytes, float]] = {}  # by remote: content, and the next check

    def publish(self, inputs: keeper_files.Inputs) -> None:
        """Upload the update if it has changed, or a check is due.

        Raises:
            RemoteError: a remote forbids the upload, so that the unit reports a failing task. The
                scheduler reports a remote that fails for other reasons.
        """
        self._check_order(inputs)
        config = inputs.config
        try:
            if not (data := config.storage.read_secrets().standby_update):
                return
            remotes = (config.storage.root(), config.storage.copy_root())
            keys = config.storage.signing_keys()
        except RemoteError:
            return
        forbidden = None
        for folder in (remote.child(config.storage.folder) for remote in remotes if remote):
            place = folder.settings.fingerprint
            sent, due = self._sent.get(place, (b"", 0.0))
            if sent == data and time.monotonic() < due:
                continue
            if (update := updates.parse(data, keys)) is None:
                return  # The next hook writes the update again.
            try:
                updates.upload(folder, update)
                self._sent[place] = data, time.monotonic() + _RECHECK
            except RemoteError as error:
                log.warning("Cannot upload the update for the standby: %s", error)
                if error.protected:
                    forbidden = error
                else:
                    self._sent[place] = data, time.monotonic() + _RETRY
        if forbidden:
            raise forbidden

    def _check_order(self, inputs: keeper_files.Inputs) -> None:
        """Renew this application's order if that is due."""
        record = inputs.role
        if not record.promotion or time.monotonic() - self._order_checked_at < _ORDER_INTERVAL:
            return
        self._order_checked_at = time.monotonic()
        try:
            if inputs.config.storage.remote:
                _renew(inputs.config.storage.root(), record.primary, record.promotion.order)
        except (RemoteError, OSError, ValueError) as error:
            log.warning("Cannot renew the order that stops the former primary: %s", error)


def _renew(remote: Remote, primary: str, own: Order) -> None:
    """Renew only this application's own order, and only where this unit has seen it.

    The application no longer has the primary's signing key. So each unit saves a copy of the
    signed file, and puts that back if the store expires a file that it does not allow to be
    overwritten.
    """
    folder = remote.child(primary).child(documents.FOLDER)
    place = hashlib.sha256(folder.location.encode()).hexdigest()[:16]
    saved = SAVED_ORDER.inside(keeper_status.FILE.path.parent, place=place)
    folder = documents.readable_by_primary(folder)
    found = documents.download_order(remote, primary)
    if documents.parse_unverified_order(found) == own:
        saved.write(found)
        updates.renew(folder, documents.ORDER_FILE, found)
    elif not found and saved.exists():
        remote.check_visible()
        if not folder.find(documents.ORDER_FILE):  # Never replace another standby's order.
            folder.put_bytes(documents.ORDER_FILE, saved.load())


def _check_at_boot() -> None:
    inputs = keeper_files.INPUTS.read()
    links = [PrimaryLink(lambda: None, stop_etcd=lambda: None, copy=c) for c in (False, True)]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(PrimaryLink.check, links, itertools.repeat(inputs)))


if __name__ == "__main__" and not systemd.service_active(service.UNIT):
    _check_at_boot()
