"""On the leader of a primary: uploads the update for its standbys (`backup.standby.updates`).

On a promoted application, the same task renews its order.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from backup import keeper_files
from backup.remote.error_map import RemoteError
from backup.standby import updates
from keeper.standby.order_renewer import OrderRenewer

if TYPE_CHECKING:
    import pathlib

log = logging.getLogger("etcd-keeper")

_RETRY = 30.0  # seconds after a failed upload
_RECHECK = 3600.0  # seconds between checks that a remote still has the update


class UpdatePublisher:
    """Copies the file that the charm has written to both remotes."""

    def __init__(self, config: pathlib.Path = keeper_files.CONFIG.path) -> None:
        self._config = config
        self._order = OrderRenewer(config)
        self._sent: dict[str, tuple[bytes, float]] = {}  # by location: content, and the next check

    def publish(self) -> None:
        """Upload the update if it has changed, or a check is due.

        Raises:
            RemoteError: a remote forbids the upload, so that the unit reports a failing task. The
                scheduler reports a remote that fails for other reasons.
        """
        self._order.check()
        config = keeper_files.CONFIG.at(self._config).read()
        if config is None:
            return
        try:
            data = keeper_files.STANDBY_UPDATE.beside(self._config).load()
            remotes = (config.root(), config.copy_root())
            keys = config.signing_keys()
        except (FileNotFoundError, ValueError, RemoteError):
            return
        forbidden = None
        for folder in (remote.child(config.folder) for remote in remotes if remote):
            sent, due = self._sent.get(folder.location, (b"", 0.0))
            if sent == data and time.monotonic() < due:
                continue
            if (update := updates.parse(data, keys)) is None:
                return  # The next hook writes the file again.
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
