"""An rclone that stays, for many small files: to start one for each costs more than to send them.

It is rclone's own daemon (`rclone rcd`). It listens on loopback, where every user of the machine
may listen or ask: each side shows a certificate that nobody else has.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import logging
import math
import os
import ssl
import time
from typing import TYPE_CHECKING

from backup.remote import error_map, rclone
from backup.remote import process as remote_process
from backup.remote.error_map import RemoteError
from backup.remote.process import Process
from backup.remote.settings import Settings
from etcd.server import temporary
from machine import files, processes
from tls.ca import Authority

if TYPE_CHECKING:
    import pathlib


log = logging.getLogger(__name__)

_STARTS = 60.0  # seconds until it answers: on a busy machine any rclone takes its time
_REST = 600.0  # seconds between the starts of two: one that fails is no gain
_LOOPBACK = "127.0.0.1"
_JSON = {"Content-Type": "application/json"}


class Daemon(Process):
    """One such process, which uploads the files of one folder."""

    def __init__(self, settings: Settings, folder: pathlib.Path) -> None:
        """Start it, and wait until it answers.

        Args:
            settings: where the files go.
            folder: where they are, in a folder that nobody else can enter.

        Raises:
            rclone_errors.RemoteError: it does not start.
        """
        super().__init__(settings)
        self.folder = folder
        (self._port,) = temporary.free_ports(1)
        signer = Authority.create("uploads")
        pair = signer.sign("rclone", [_LOOPBACK])
        with (
            files.folder(folder) as source,
            remote_process.memory("ca", signer.ca) as ca,
            remote_process.memory("cert", pair.cert) as cert,
            remote_process.memory("key", pair.key) as key,
        ):
            os.fchmod(source, 0o755)
            self._source = remote_process.through(source)
            believed, shown, kept = map(remote_process.through, (ca, cert, key))
            tls = ssl.create_default_context(cadata=signer.ca.decode())
            tls.load_cert_chain(shown, kept)
            self._online = http.client.HTTPSConnection(
                _LOOPBACK, self._port, timeout=remote_process.STALL, context=tls
            )
            arguments = ["rcd", "--rc-addr", f"{_LOOPBACK}:{self._port}", *rclone.UPLOADS]
            arguments += ["--rc-no-auth", "--rc-client-ca", believed]  # the key is its password
            arguments += ["--rc-cert", shown, "--rc-key", kept]
            with self._prepared(arguments, (source, ca, cert, key)) as prepared:
                null = processes.DEVNULL
                self._process = self._start(*prepared, stdout=null, stderr=null)
            self._await()

    def _await(self) -> None:
        until = time.monotonic() + _STARTS
        while not self._answers():
            if self._process.poll() is not None or time.monotonic() > until:
                self.close()
                raise RemoteError(error_map.Kind.TOOL, "rclone does not start as a daemon")
            time.sleep(0.05)

    def _answers(self) -> bool:
        try:
            return self._done("rc/noopauth")
        except (OSError, http.client.HTTPException):
            return False

    def upload(self, name: str, target: str) -> bool:
        """Upload a file of the folder; False when it may not be there.

        Args:
            name: of the file.
            target: its name on the remote.
        """
        os.chmod(self.folder / name, 0o644)
        try:
            return self._done(
                "operations/copyfile",
                srcFs=self._source,
                srcRemote=name,
                dstFs=self.settings.path,
                dstRemote=target,
                _group="uploads",  # of its statistics, which it keeps for each
            )
        except (OSError, http.client.HTTPException):
            return False

    def _done(self, what: str, **parameters: str) -> bool:
        """Ask for something that may be done twice; whether it was done.

        The connection stays, since a handshake costs both sides more than the question does.
        The daemon ends one that has been idle for a minute.
        """
        if self._online.sock:
            with contextlib.suppress(ConnectionError, ssl.SSLError):
                return self._asked(what, parameters)
        return self._asked(what, parameters)

    def _asked(self, what: str, parameters: dict[str, str]) -> bool:
        try:
            self._online.request("POST", f"/{what}", json.dumps(parameters), _JSON)
            answer = self._online.getresponse()
            answer.read()
        except (OSError, http.client.HTTPException):
            self._online.close()
            raise
        return answer.status == http.client.OK

    def close(self) -> None:
        """End it."""
        self._online.close()
        remote_process.end(self._process)


class Uploader:
    """Sends many small files of one folder to a remote.

    The first one goes by a process of its own, and so does what the daemon could not send: that
    also finds the words for what is wrong. What is a folder of this machine has no daemon.
    """

    def __init__(self, remote: rclone.Remote) -> None:
        """Start nothing yet."""
        self._remote = remote
        self._daemon: Daemon | None = None
        self._rests_until = -math.inf

    def put(self, local: pathlib.Path, name: str) -> None:
        """Upload a file, as `rclone.Remote.put` does.

        Raises:
            rclone_errors.RemoteError: what is wrong, in one sentence.
        """
        if self._daemon and self._daemon.folder == local.parent:
            if self._daemon.upload(local.name, name):
                return
            log.info("rclone's daemon could not send %s", name)
        self.close()
        self._remote.put(local, name)
        if not self._remote.settings.folders and time.monotonic() >= self._rests_until:
            self._begin(local.parent)

    def _begin(self, folder: pathlib.Path) -> None:
        self._rests_until = time.monotonic() + _REST
        try:
            self._daemon = Daemon(self._remote.settings, folder)
        except (RemoteError, OSError) as error:
            log.warning("each file goes by a process of its own: %s", error)

    def close(self) -> None:
        """End the daemon, if there is one."""
        if self._daemon:
            self._daemon.close()
            self._daemon = None
