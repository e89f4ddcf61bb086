"""Upload many small files through one long-running rclone (`rclone rcd`).

Starting rclone for each small file costs more than sending the file. The daemon listens on
loopback, which every local user can reach, so both sides authenticate with a private certificate.
"""

from __future__ import annotations

import functools
import http.client
import json
import logging
import math
import os
import pathlib
import ssl
import time

from backup.remote import encryption, error_map, rclone
from backup.remote import process as remote_process
from backup.remote.error_map import RemoteError
from backup.remote.process import Process
from backup.remote.settings import RemoteSettings
from etcd.server import temporary
from machine import files, processes, waiting
from machine.memory_file import memory_file
from tls.ca import CA

log = logging.getLogger(__name__)

_START_TIMEOUT = 60.0  # seconds; rclone starts slowly on a busy machine
_RESTART_DELAY = 600.0  # minimum seconds between two starts of the daemon
_LOOPBACK = "127.0.0.1"
_JSON = {"Content-Type": "application/json"}


class Daemon(Process):
    """An `rclone rcd` process that uploads files from one directory."""

    def __init__(self, settings: RemoteSettings, folder: pathlib.Path) -> None:
        """Start the daemon and wait until it responds.

        `folder`, the source directory, is made world-readable, so its parent must be private.

        Raises:
            RemoteError: the daemon did not start.
        """
        super().__init__(settings)
        self.folder = folder
        (self._port,) = temporary.free_ports(1)
        signer = CA.create("uploads")
        pair = signer.sign("rclone", [_LOOPBACK])
        with (
            files.open_directory(folder) as source,
            memory_file("ca", signer.ca) as ca,
            memory_file("cert", pair.cert) as cert,
            memory_file("key", pair.key) as key,
        ):
            os.fchmod(source, 0o755)
            self._source = remote_process.fd_path(source)
            ca_path, cert_path, key_path = map(remote_process.fd_path, (ca, cert, key))
            tls = ssl.create_default_context(cadata=signer.ca.decode())
            tls.load_cert_chain(cert_path, key_path)
            self._connection = http.client.HTTPSConnection(
                _LOOPBACK, self._port, timeout=remote_process.STALL_TIMEOUT, context=tls
            )
            arguments = ["rcd", "--rc-addr", f"{_LOOPBACK}:{self._port}", *rclone.UPLOAD_OPTIONS]
            arguments += ["--rc-no-auth", "--rc-client-ca", ca_path]  # mutual TLS, no password
            arguments += ["--rc-cert", cert_path, "--rc-key", key_path]
            with self._prepared(arguments, (source, ca, cert, key), settings.key) as prepared:
                null = processes.DEVNULL
                self._process = self._start(*prepared, stdout=null, stderr=null)
        responds = functools.partial(self._call, "rc/noopauth")
        waiting.wait_until(
            lambda: self._process.poll() is not None or responds(), _START_TIMEOUT, 0.05
        )
        if not responds():
            self.close()
            raise RemoteError(error_map.Kind.TOOL, "the rclone daemon did not start")

    def upload(self, name: str, target: str) -> bool:
        """Upload the file `name` as the object `target`. Return whether that succeeded."""
        os.chmod(self.folder / name, 0o644)
        return self._call(
            "operations/copyfile",
            srcFs=self._source,
            srcRemote=name,
            dstFs=self._root(self.settings.key, encryption.WRITER),
            dstRemote=encryption.crypt_name(target, self.settings.key),
            _group="uploads",  # otherwise rclone keeps separate statistics for each upload
        )

    def _call(self, method: str, **parameters: str) -> bool:
        """Call an idempotent method of rclone's remote control API, and return whether it worked.

        The connection is reused, because a TLS handshake costs more than the call. The daemon
        closes a connection after an idle minute, so a call that fails on a reused connection is
        retried once.
        """
        reused = self._connection.sock is not None
        try:
            self._connection.request("POST", f"/{method}", json.dumps(parameters), _JSON)
            response = self._connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            closed = reused and isinstance(error, (ConnectionError, ssl.SSLError))
            return closed and self._call(method, **parameters)
        return response.status == http.client.OK

    def close(self) -> None:
        """Stop the daemon."""
        self._connection.close()
        remote_process.kill_process(self._process)


class Uploader:
    """Uploads many small files from one directory to a remote, through an rclone daemon.

    A one-off rclone process sends the first file, and any file that the daemon fails to send.
    Unlike the daemon, that process gives a useful error message. No daemon is used if the remote
    is a local folder.
    """

    def __init__(self, remote: rclone.Remote) -> None:
        self._remote = remote
        self._daemon: Daemon | None = None
        self._next_start = -math.inf

    def put(self, local: pathlib.Path, name: str) -> None:
        """Upload a file, like `Remote.put`."""
        if self._daemon and self._daemon.folder == local.parent:
            if self._daemon.upload(local.name, name):
                return
            log.info(
                "The rclone daemon failed to upload %s. Retrying with a separate rclone process",
                name,
            )
        self.close()
        self._remote.put(local, name)
        if not self._remote.settings.local_folders and time.monotonic() >= self._next_start:
            self._start_daemon(local.parent)

    def _start_daemon(self, folder: pathlib.Path) -> None:
        self._next_start = time.monotonic() + _RESTART_DELAY
        try:
            self._daemon = Daemon(self._remote.settings, folder)
        except (RemoteError, OSError) as error:
            log.warning(
                "Cannot start the rclone daemon, so each upload starts its own rclone process: %s",
                error,
            )

    def close(self) -> None:
        """Stop the daemon if it is running."""
        if self._daemon:
            self._daemon.close()
            self._daemon = None
