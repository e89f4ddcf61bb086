"""The server for a machine's hook tools, which reach the controller through a Unix socket.

A frame consists of a one-letter kind, a four-byte big-endian length, and that many bytes.

1. The client sends `A`: its name, arguments, context ID and working directory, separated by NUL.
2. The server may send `R` to request a file. The client replies `F` with the content, or `N` with
   an error.
3. The server sends `O` (stdout), `E` (stderr) and `X` (the exit code as text).

The machine's `jujud` service sends `J` instead, and keeps its connection open.
"""

import contextlib
import os
import pathlib
import re
import socket
import struct
import threading
import traceback

from minijuju.agent import hooktools, toolkit
from minijuju.model import errors, paths
lazy from minijuju.agent import protocols

SOCKET = "agent.socket"
LIMIT_BYTES = 64 * 2**20
EXEC_TOOLS = ("juju-exec", "juju-run")
EXEC_SECONDS = 3600.0


def names() -> list[str]:
    """Return the names of all tools that are linked into a unit's tools directory."""
    return [*hooktools.names(), *EXEC_TOOLS]


class ToolServer:
    """Serves the hook tools of one machine, with a thread for each call."""

    def __init__(
        self,
        directory: pathlib.Path,
        owner: protocols.ToolHost,
    ) -> None:
        self._host = owner
        self._jujud_connections: set[socket.socket] = set()
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        (directory / SOCKET).unlink(missing_ok=True)
        with paths.socket_path(directory, SOCKET) as path:
            self._socket.bind(path)
        (directory / SOCKET).chmod(0o600)
        self._socket.listen(64)

    def start(self) -> None:
        """Start accepting connections."""
        threading.Thread(target=self._serve, name="tools", daemon=True).start()

    def stop(self) -> None:
        """Stop accepting connections, and disconnect `jujud`."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()
        for anchor in list(self._jujud_connections):
            with contextlib.suppress(OSError):
                anchor.shutdown(socket.SHUT_RDWR)

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._socket.accept()
            except OSError:
                return
            threading.Thread(
                target=self._handle_connection, args=(connection,), daemon=True
            ).start()

    def _handle_connection(self, connection: socket.socket) -> None:
        with contextlib.closing(connection), contextlib.suppress(OSError, ValueError):
            wire = FrameStream(connection)
            kind, body = wire.receive()
            if kind == "J":
                self._hold_jujud_connection(connection)
            if kind != "A":
                return
            *argv, context, cwd = body.decode(errors="surrogateescape").split("\0")
            try:
                code, out, err = self._call(wire, argv, context, cwd)
            except Exception as error:
                traceback.print_exc()
                code, out, err = 1, "", f"ERROR {error}\n"
            wire.send(
                ("O", out.encode(errors="surrogateescape")),
                ("E", err.encode(errors="surrogateescape")),
                ("X", str(code).encode()),
            )

    def _hold_jujud_connection(self, connection: socket.socket) -> None:
        """Wait until `jujud` disconnects. The machine's agents run only while it is connected."""
        self._jujud_connections.add(connection)
        self._host.jujud_connection_changed(1)
        try:
            connection.recv(1)
        finally:
            self._jujud_connections.discard(connection)
            self._host.jujud_connection_changed(-1)

    def _call(
        self, wire: FrameStream, argv: list[str], context: str, cwd: str
    ) -> tuple[int, str, str]:
        argv[0] = argv[0].rsplit("/", 1)[-1]
        if argv[0] in EXEC_TOOLS:
            return self._execute(argv, context)
        found = self._host.context_of(context)
        if found is None:
            return 1, "", f'ERROR cannot find context "{context}"\n'

        def read(name: str) -> bytes:
            wire.send(("R", (name if name == "-" else os.path.join(cwd, name)).encode()))
            kind, body = wire.receive()
            if kind != "F":
                raise errors.JujuError(body.decode(errors="replace"))
            return body

        hook_context, services = found
        services.log("DEBUG", "jujuc", f'running hook tool "{argv[0]}" for {context}')
        return hooktools.call(hook_context, argv, read, services)

    def _execute(self, argv: list[str], context: str) -> tuple[int, str, str]:
        """Handle `juju-exec [--unit] UNIT COMMAND...` by queueing the script in a unit's agent."""
        try:
            unit, script = self._parse_exec(argv, context)
        except toolkit.UsageError as error:
            return error.code, "", f"ERROR {error.text}\n"
        if not unit:
            with self._host.lock:
                answer = self._host.machine.run(["/bin/bash", "-c", script], check=False)
            return answer.returncode, answer.stdout, answer.stderr
        owner = self._host.agent_for(unit)
        if owner is None:
            return 1, "", f'ERROR unit "{unit}" not found on this machine\n'
        command = owner.submit(script)
        if not command.done.wait(EXEC_SECONDS):
            return 1, "", "ERROR timed out\n"
        return command.code, command.stdout, command.stderr

    def _parse_exec(self, argv: list[str], context: str) -> tuple[str, str]:
        """Return the unit ("" for none) and the script of a `juju-exec` call.

        Flags can be anywhere among the arguments.
        """
        flags, words = toolkit.parse(_EXEC_SPEC, argv[1:])
        if context:
            raise toolkit.UsageError(
                f'{argv[0]} cannot be called from within a hook, have context "{context}"'
            )
        unit = str(flags.get("u") or flags.get("unit") or "")
        if flags.get("no-context"):
            if unit:
                raise toolkit.UsageError(
                    f'-no-context cannot be passed with an explicit unit-name (-u "{unit}")'
                )
        elif not unit:
            unit = self._implicit_unit(words)
        if not words:
            raise toolkit.UsageError("missing commands")
        return _unit_name(unit) if unit else "", " ".join(words)

    def _implicit_unit(self, words: list[str]) -> str:
        """Return the unit for a `juju-exec` call that has no `--unit` flag.

        If the first argument names a unit, remove it from `words` and return it. Otherwise return
        the machine's only unit.
        """
        if not words:
            raise toolkit.UsageError("missing unit-name")
        if _unit_name(words[0]):
            return words.pop(0)
        here = list(self._host.agents)
        if len(here) != 1:
            raise toolkit.UsageError(f'"{words[0]}" is not a valid tag')
        return here[0]


_EXEC_SPEC = toolkit.Spec(
    lambda _: None,
    frozenset({"u", "unit", "r", "relation", "remote-unit", "remote-app"}),
    frozenset({"no-context", "force-remote-unit", "operator"}),
    "",
    needs_task=False,
    unlocked=True,
)
"""The flags of `juju-exec`. Others are rejected, so a command with flags must be quoted."""


def _unit_name(text: str) -> str:
    """Return `db/0` for `db/0` or `unit-db-0`, and "" for text that names no unit."""
    match = re.fullmatch(r"([a-z][a-z0-9-]*)/([0-9]+)|unit-([a-z][a-z0-9-]*)-([0-9]+)", text)
    return f"{match[1] or match[3]}/{match[2] or match[4]}" if match else ""


class FrameStream:
    """Sends and receives frames on a connection."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection

    def send(self, *frames: tuple[str, bytes]) -> None:
        """Send frames in a single write."""
        packed = [kind.encode() + struct.pack(">I", len(body)) + body for kind, body in frames]
        self._connection.sendall(b"".join(packed))

    def receive(self) -> tuple[str, bytes]:
        """Receive one frame. Raise `OSError` if the connection is closed."""
        head = self._read_exactly(5)
        (length,) = struct.unpack(">I", head[1:])
        if length > LIMIT_BYTES:
            raise OSError("frame too long")
        return head[:1].decode(), self._read_exactly(length)

    def _read_exactly(self, count: int) -> bytes:
        parts: list[bytes] = []
        while count:
            part = self._connection.recv(min(count, 1 << 20))
            if not part:
                raise OSError("connection closed")
            parts.append(part)
            count -= len(part)
        return b"".join(parts)
