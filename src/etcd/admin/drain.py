"""Takes a member out of the load balancer from outside a hook, such as for a defragmentation.

Only a hook on the Juju leader can change the load balancer's list of members. So a process writes
a request to a file and triggers a hook, which passes the request to the leader through the peer
relation. A later hook writes the leader's answer to another file.

A request is valid only while its process holds a lock on the file. So if the process is killed,
the request ends too.
"""

from __future__ import annotations

import contextlib
import fcntl
import logging
import pathlib
import tempfile
import time
from collections.abc import Generator, Iterable
from typing import IO

import errors
from cluster.analysis import routing
from machine import files, juju_exec, state_file
from machine.state_file import StateFile
from machine.waiting import wait_until

log = logging.getLogger(__name__)

ANSWER_WAIT = 30.0  # seconds for the leader to answer a request
_POLL_INTERVAL = 0.2  # seconds
ANSWER_FILE = StateFile(
    files.MEMORY / "load-balancer",
    state_file.TEXT,
    default=None,
)
_REQUEST = "drain-"
"""The prefix of the files that each hold the name of a member to drain."""


def is_balanced() -> bool:
    """Return whether a load balancer is related, as of this unit's last hook."""
    return ANSWER_FILE.exists()


@contextlib.contextmanager
def drained(member: str) -> Generator[None]:
    """Keep new connections away from a member while the block runs.

    Without a load balancer, this does nothing. If Juju does not answer within `ANSWER_WAIT`, the
    block runs anyway. Do not use this in a hook or an action, which would keep the triggered hook
    from running.
    """
    with contextlib.ExitStack() as stack:
        if is_balanced():
            try:
                stack.callback(_trigger_hook)
                stack.enter_context(_open_request(member))
            except OSError as error:
                log.warning("Cannot take %s out of the load balancer: %s", member, error)
            else:
                _trigger_hook()
                _await_answer(member)
        yield


def has_requests() -> bool:
    """Return whether any process has asked to take a member out of the load balancer.

    A hook must pass each such request on to the Juju leader, or withdraw it if it has ended.
    """
    return any(files.MEMORY.glob(f"{_REQUEST}*"))


def collect_requests() -> list[str]:
    """Return the members that local processes have asked to take out of the load balancer.

    Call this from a hook. It also deletes the files of requests that have ended.
    """
    members: set[str] = set()
    for path in files.MEMORY.glob(f"{_REQUEST}*"):
        with contextlib.suppress(OSError), path.open() as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                members.add(file.read())
            else:
                path.unlink()
    return sorted(members)


def record_answer(members: Iterable[str] | None) -> None:
    """Record which members the Juju leader has taken out of the load balancer.

    Call this from a hook. Pass None if no load balancer is related.
    """
    # If the file cannot be written, drain requests time out or are not made at all.
    with contextlib.suppress(OSError):
        if members is None:
            ANSWER_FILE.remove()
        else:
            ANSWER_FILE.write(" ".join(members))


@contextlib.contextmanager
def _open_request(member: str) -> Generator[IO[str]]:
    """Create a request file, and hold a lock on it.

    The file gets its final name only after it is locked, because a hook deletes unlocked requests.
    """
    descriptor, name = tempfile.mkstemp(dir=files.MEMORY, prefix=f".{_REQUEST}")
    with open(descriptor, "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(member)
        file.flush()
        hidden = pathlib.Path(name)
        hidden.rename(hidden.with_name(hidden.name.removeprefix(".")))
        yield file


def _await_answer(member: str) -> None:
    def is_answered() -> bool:
        answer = ANSWER_FILE.read()  # None if the load balancer was removed meanwhile
        return answer is None or member in answer.split()

    if not wait_until(is_answered, ANSWER_WAIT, _POLL_INTERVAL):
        log.warning(
            "%s may still receive connections from the load balancer: the Juju leader did not "
            "confirm its removal in time",
            member,
        )
    elif is_balanced():
        time.sleep(routing.DRAIN_DELAY)


def _trigger_hook() -> None:
    try:
        juju_exec.trigger_hook()
    except errors.ToolError as error:
        log.warning("Cannot trigger a hook to update the load balancer: %s", error)
