"""The client of the controller's daemon. It starts the daemon if it is not running."""

import contextlib
import json
import os
import pathlib
import socket
import sys
import time
from typing import Any
lazy import subprocess
lazy import threading
lazy from collections.abc import Sequence

from minijuju.model import errors, paths

START_SECONDS = 20.0
"""How long to wait for a newly started daemon to accept connections."""


def call(
    method: str,
    params: dict[str, Any],
    fds: Sequence[int] = (),
    directory: pathlib.Path | None = None,
    *,
    start: bool = True,
) -> Any:
    """Call an API method of the controller, and return its result.

    Args:
        method: the method's name.
        params: the method's parameters.
        fds: stdin, stdout and stderr, for a method that runs a command. The daemon terminates that
            command if this process exits.
        directory: the controller's home. The default is `paths.home()`.
        start: whether to start the daemon if it is not running.

    Raises:
        errors.JujuError: the method failed, or the daemon could not be reached.
    """
    directory = directory or paths.home()
    with contextlib.closing(_connect(directory, start)) as connection:
        request = json.dumps({"verb": method, "params": params}).encode() + b"\n"
        if fds:
            socket.send_fds(connection, [request[:1]], list(fds))
            connection.sendall(request[1:])
        else:
            connection.sendall(request)
        answer = connection.makefile("rb").readline()
    if not answer:
        raise errors.JujuError(f"the controller exited; see {directory / 'daemon.log'}")
    reply = json.loads(answer)
    if "error" in reply:
        raise errors.JujuError(reply["error"], reply["code"])
    return reply["result"]


def _connect(directory: pathlib.Path, start: bool) -> socket.socket:
    try:
        return _open_socket(directory)
    except PermissionError:
        raise errors.JujuError(
            f"the controller in {directory} belongs to another user: run this as root or with sudo"
        ) from None
    except OSError:
        pass  # The daemon is not running.
    if not start:
        raise errors.JujuError("no controller is running")
    return _start_daemon(directory)


def _start_daemon(directory: pathlib.Path) -> socket.socket:
    """Start the daemon, and return a connection to it."""
    # Imported here because it is rarely needed, and imports slow down every `juju status`.
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "daemon.log").open("ab") as log:
        process = subprocess.Popen(
            [sys.executable, "-m", "minijuju.controller.daemon", str(directory)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd="/",
            start_new_session=True,
            env={**os.environ, "PYTHONPATH": str(pathlib.Path(__file__).parents[2])},
        )
    # Reap the daemon if it exits before this process does.
    threading.Thread(target=process.wait, daemon=True).start()
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            return _open_socket(directory)
        if process.returncode not in (None, 0):
            break
        time.sleep(0.02)
    raise errors.JujuError(f"the controller failed to start; see {directory / 'daemon.log'}")


def _open_socket(directory: pathlib.Path) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with paths.socket_path(directory, "socket") as path:
            connection.connect(path)
    except OSError:
        connection.close()
        raise
    return connection
