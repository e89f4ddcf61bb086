"""The tool for offline work: `etcdutl`, or `etcdctl` where that does not exist yet (3.4)."""

from __future__ import annotations

import contextlib
import subprocess

import errors
from cluster.analysis import queries
from etcd.server import service
from machine import processes

_PASSES = 4  # a restore reads the file and writes it, and reads that for its hash and its keys


def program() -> list[str]:
    """`etcdutl` from 3.5 on, `etcdctl` before."""
    if service.version() >= (3, 5, 0):
        with contextlib.suppress(errors.ToolError):
            return [str(service.binary("etcdutl"))]
    return [str(service.binary("etcdctl"))]


def run(
    command: list[str],
    failure: str,
    size: int,
    *,
    descriptors: tuple[int, ...] = (),
    outside: bool = False,
) -> subprocess.CompletedProcess[str]:
    """Run the tool; the timeout allows for a slow disk.

    Args:
        command: `program` and its arguments.
        failure: what an error begins with.
        size: bytes of the file that it works on.
        descriptors: as for `processes.run`.
        outside: likewise.

    Raises:
        errors.ToolError: it failed; without any output where it did not end by itself.
    """
    timeout = 120 + _PASSES * size / queries.READ
    try:
        completed = processes.run(
            command,
            timeout,
            environment={"ETCDCTL_API": "3"},
            descriptors=descriptors,
            outside=outside,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise errors.ToolError(f"{failure}: {command[0]} could not be run: {error}") from error
    if completed.returncode < 0:  # for want of memory, as a rule: what it said was no reason
        raise errors.ToolError(
            f"{failure}: {command[0]} was ended by signal {-completed.returncode}"
        )
    if completed.returncode:
        output = (completed.stdout + completed.stderr).strip()
        raise errors.ToolError(f"{failure}: {told(output)}", output)
    return completed


def told(output: str) -> str:
    """The line of a failed tool's output that tells most: its error or panic, else the last."""
    lines = output.splitlines()
    for line in lines:
        if line.startswith(("Error:", "panic:", "fatal error:")):
            return line[:300]
    return lines[-1][:300] if lines else "no reason given"


def can_bump() -> bool:
    """The installed tool can raise revisions on restore (3.4.27, 3.5.10, 3.6)."""
    version = service.version()
    return version >= (3, 5, 10) or (3, 4, 27) <= version < (3, 5, 0)
