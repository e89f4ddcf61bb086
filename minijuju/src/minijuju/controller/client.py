"""How the command line reaches the controller's process, which it starts when nobody answers."""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import socket
import sys
import time
from typing import TYPE_CHECKING, Any

from minijuju.model import errors, paths

if TYPE_CHECKING:
    from collections.abc import Sequence

START_SECONDS = 20.0
"""How long a caller waits for a daemon it has started."""


def call(
    verb: str,
    params: dict[str, Any],
    fds: Sequence[int] = (),
    directory: pathlib.Path | None = None,
    *,
    start: bool = True,
) -> Any:
    """Ask the daemon for a verb and return its result; raises `errors.JujuError`.

    `fds`: stdin, stdout and stderr for verbs that run a command. The daemon ends such a command
    when this process goes away. With `start` False a daemon that is not there is an error.
    """
    directory = directory or paths.home()
    with contextlib.closing(_connect(directory, start)) as connection:
        request = json.dumps({"verb": verb, "params": params}).encode() + b"\n"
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
        return _dial(directory)
    except PermissionError:
        raise errors.JujuError(
            f"the controller in {directory} belongs to another user: run this as root or with sudo"
        ) from None
    except OSError:
        pass  # nobody answers
    if not start:
        raise errors.JujuError("no controller is running")
    return _started(directory)


def _started(directory: pathlib.Path) -> socket.socket:
    """A connection to a daemon that is started for it."""
    # Nearly every call finds one, and a program that polls `juju status` pays for each import.
    import subprocess
    import threading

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
    threading.Thread(target=process.wait, daemon=True).start()  # reaped, should we outlive it
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            return _dial(directory)
        if process.returncode not in (None, 0):
            break
        time.sleep(0.02)
    raise errors.JujuError(f"the controller failed to start; see {directory / 'daemon.log'}")


def _dial(directory: pathlib.Path) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with paths.address(directory, "socket") as path:
            connection.connect(path)
    except OSError:
        connection.close()
        raise
    return connection
