"""On the leader of a primary: uploads the update for its standbys (`backup.standby.updates`).

On a promoted application, the same task renews its order.
"""

from __future__ import annotations

import hashlib
import logging
import math
import time
from typing import TYPE_CHECKING

from backup import keeper_files, keeper_status
from backup.remote.error_map import RemoteError
from backup.standby import documents, updates
from machine import state_file
from machine.state_file import StateFile

if TYPE_CHECKING:
    from backup.remote.rclone import Remote
    from cluster.model.role_record import Order

log = logging.getLogger("etcd-keeper")

_RETRY = 30.0  # seconds after a failed upload
_RECHECK = 3600.0  # seconds between checks that a remote still has the update
_ORDER_INTERVAL = 600.0  # seconds between two readings of the order
SAVED_ORDER = StateFile(
    state_file.KEEPER_DIR / "order-{place}.json",
    state_file.Format[bytes]("JSON", bytes, bytes),
    default=b"",
    mode=0o600,
)


class UpdatePublisher:
    """Copies the update that the charm has written to both remotes."""

    def __init__(self) -> None:
        self._order_checked_at = -math.inf
        self._sent: dict[str, tuple[bytes, float]] = {}  # by location: content, and the next check

    def publish(self, inputs: keeper_files.Inputs) -> None:
        """Upload the update if it has changed, or a check is due.

        Raises:
            RemoteError: a remote forbids the upload, so that the unit reports a failing task. The
                scheduler reports a remote that fails for other reasons.
        """
        self._check_order(inputs)
        config = inputs.config
        try:
            if not (data := config.read_secrets().standby_update):
                return
            remotes = (config.root(), config.copy_root())
            keys = config.signing_keys()
        except RemoteError:
            return
        forbidden = None
        for folder in (remote.child(config.folder) for remote in remotes if remote):
            sent, due = self._sent.get(folder.location, (b"", 0.0))
            if sent == data and time.monotonic() < due:
                continue
            if (update := updates.parse(data, keys)) is None:
                return  # The next hook writes the update again.
            try:
                updates.upload(folder, update)
                self._sent[folder.location] = data, time.monotonic() + _RECHECK
            except RemoteError as error:
                log.warning("Cannot upload the update for the standby: %s", error)
                if error.protected:
                    forbidden = error
                else:
                    self._sent[folder.location] = data, time.monotonic() + _RETRY
        if forbidden:
            raise forbidden

    def _check_order(self, inputs: keeper_files.Inputs) -> None:
        """Renew this application's order if that is due."""
        record = inputs.role
        if not record.promotion or time.monotonic() - self._order_checked_at < _ORDER_INTERVAL:
            return
        self._order_checked_at = time.monotonic()
        try:
            if inputs.config.remote:
                _renew(inputs.config.root(), record.primary, record.promotion.order)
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
