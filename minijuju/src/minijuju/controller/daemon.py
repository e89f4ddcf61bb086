"""The daemon process that runs the controller. `client` is its client.

There is one daemon per home directory: $MINIJUJU_HOME, or `~/.local/share/minijuju` by default. It
listens on `<home>/socket`. A request is one line of JSON with `verb`, the name of an API method,
and `params`. If the method runs a command, the caller's standard streams are passed with the
request. The response is one line of JSON with either `result`, or `error` and `code`.
"""

import contextlib
import fcntl
import json
import os
import pathlib
import signal
import socket
import sys
import threading
import traceback
from typing import Any

from minijuju.model import errors, paths
lazy from minijuju.controller import controller


class Server:
    """Serves requests on the controller's socket, with a thread for each request."""

    def __init__(self, directory: pathlib.Path, verbs: controller.Controller) -> None:
        self._api = verbs
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        (directory / "socket").unlink(missing_ok=True)
        with paths.socket_path(directory, "socket") as path:
            self._socket.bind(path)
        self._socket.listen(128)
        # Python runs signal handlers in the main thread, and does not interrupt its `accept` for a
        # signal that another thread received. The timeout lets the handler run anyway.
        self._socket.settimeout(0.5)

    def serve(self) -> None:
        """Accept connections until `close` is called."""
        while True:
            try:
                connection, _ = self._socket.accept()
            except TimeoutError:
                continue
            except OSError:
                return
            threading.Thread(
                target=self._handle_connection, args=(connection,), daemon=True
            ).start()

    def close(self) -> None:
        """Stop accepting connections."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()

    def _handle_connection(self, connection: socket.socket) -> None:
        with contextlib.closing(connection):
            first, fds, _, _ = socket.recv_fds(connection, 1, 3)
            try:
                request = json.loads(first + connection.makefile("rb").readline())
                reply = self._reply(request, fds, connection)
            except ValueError as error:
                reply = {"error": f"bad request: {error}", "code": 2}
            finally:
                for handle in fds:
                    os.close(handle)
            with contextlib.suppress(OSError):
                connection.sendall(json.dumps(reply).encode() + b"\n")

    def _reply(
        self, request: dict[str, Any], fds: list[int], connection: socket.socket
    ) -> dict[str, Any]:
        try:
            extra = {"fds": fds, "caller": connection.fileno()} if fds else {}
            result = self._api.call(request["verb"], {**request["params"], **extra})
        except errors.JujuError as error:
            return {"error": error.text, "code": error.code}
        except Exception as error:
            traceback.print_exc()
            return {"error": f"{type(error).__name__}: {error}", "code": 1}
        return {"result": result}


def main() -> int:
    """Run the controller for the home directory in `sys.argv[1]` until SIGTERM or SIGINT."""
    directory = pathlib.Path(sys.argv[1])
    lock = os.open(directory / "lock", os.O_CREAT | os.O_RDWR, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return 0
    os.umask(0o022)
    directory.chmod(0o700)
    verbs = controller.Controller(directory)
    threading.excepthook = lambda hook: verbs.store.report_failure(hook.exc_value or Exception())
    server = Server(directory, verbs)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: server.close())
    (directory / "pid").write_text(f"{os.getpid()}\n")
    verbs.start()
    server.serve()
    verbs.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
