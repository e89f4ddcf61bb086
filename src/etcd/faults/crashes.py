"""Finds etcd's crashes in the journal, and keeps them for a day.

A crash is a failure of an etcd that was ready, was still a member, and that nobody had asked to
stop. An etcd that cannot start has a status of its own, and a joining member may need several
attempts. So a failed start counts only if etcd ran out of memory.
"""

from __future__ import annotations

import collections
import contextlib
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

import errors
from cluster.analysis import wording
from cluster.model.advisory import Advisory, Topic
from etcd.server import exit_reason, service
from etcd.server.exit_reason import FailureKind
from machine import codec, processes, state_file, untrusted
from machine.state_file import Durability, StateFile

PERIOD = 86400.0
"""Seconds for which a crash is reported."""
KILL_NOTICE = "Killing etcd to abandon its defragmentation"
"""The start of the warning that the keeper logs first, so that its kill counts as no crash."""
_MAX_KEPT = 1000
_MAX_RUN_UP = 300.0  # seconds from etcd's fatal message to its exit, at most
_EXIT = re.compile(rf"{service.UNIT}: Main process exited, code=(\w+), status=(\d+)(?:/(\w+))?")
_EXPECTED_END = (
    rf"^WARNING {KILL_NOTICE}"
    r'|"local-member-id":"(\w+)","removed-remote-peer-id":"\1"'
    r'|"msg":"server error","error":"the member has been permanently removed'
)
"""Matches the lines after which any exit is expected. A removed member may panic as it stops."""
_FATAL_LINES = rf'{_EXPECTED_END}|^(panic: |fatal error: |\[signal )|"level":"(fatal|panic)"'
_KILLED = "it was killed, perhaps for lack of memory"


class Crash(msgspec.Struct, frozen=True, order=True):
    """One crash, at a Unix time. `memory` is set if a lack of memory is a likely cause."""

    at: float
    cause: str
    memory: bool = False


class _Log(msgspec.Struct, frozen=True):
    crashes: tuple[Crash, ...] = ()


_CODEC = codec.Codec(_Log, {"cause": codec.Form(sanitize=True, max_length=300)})


def _parse_log(text: str) -> tuple[Crash, ...]:
    return _CODEC.read_json(text).crashes


def _render_log(crashes: tuple[Crash, ...]) -> str:
    return _CODEC.to_json(_Log(crashes[-_MAX_KEPT:]))


FILE = StateFile(
    state_file.KEEPER_DIR / "crashes.json",
    state_file.json_text(_parse_log, _render_log),
    default=(),
    durability=Durability.ATOMIC,
    folder_mode=0o755,
)


class JournalLine(NamedTuple):
    """A line of the journal, which systemd or etcd wrote at a Unix time."""

    at: float
    text: str


def select_recent(crashes: Iterable[Crash], now: float) -> list[Crash]:
    """Return the crashes of the last `PERIOD`, oldest first."""
    return sorted(each for each in crashes if abs(now - each.at) < PERIOD)


def describe(crashes: Iterable[Crash], unit: str, now: float) -> Advisory:
    """Return the advisory on recent crashes. Its message is "" if there are none."""
    if not (recent := select_recent(crashes, now)):
        return Advisory(Topic.CRASHES, "")
    last = recent[-1]
    times = "once" if len(recent) == 1 else f"{len(recent)} times"
    causes = collections.Counter(each.cause for each in recent)
    details = [f"The last crash was at {wording.format_time(last.at)}"]
    if len(causes) > 1:
        counted = (f"{cause} ({count})" for cause, count in causes.most_common(3))
        details.append(f"The commonest causes: {'; '.join(counted)}")
    if any(each.memory for each in recent):
        details.append(
            "Give the machine more memory, or have clients read fewer or smaller values at once"
        )
    details.append(f"For etcd's log, run `juju ssh {unit} sudo journalctl -u etcd`")
    return Advisory(
        Topic.CRASHES, f"etcd crashed {times} in the last day: {last.cause}", ". ".join(details)
    )


def find(since: float) -> list[Crash]:
    """Return the crashes that the journal shows after a Unix time.

    Raises:
        errors.ToolError: the journal cannot be read.
    """
    # Read further back, because the events that precede a failure decide whether it is a crash.
    events = _read_journal(since - PERIOD, "_PID=1", f"UNIT={service.UNIT}")
    failures = [each.at for each in events if each.at > since and _is_failure(each.text)]
    if not failures:
        return []
    fatal: list[JournalLine] = []
    with contextlib.suppress(errors.ToolError):  # Searching a large log may time out.
        start = failures[0] - _MAX_RUN_UP
        units = f"--unit={service.UNIT}", "--unit=etcd-keeper.service"
        fatal = _read_journal(start, *units, f"--grep={_FATAL_LINES}")
    return [each for each in parse(events, fatal) if each.at > since]


def parse(events: Sequence[JournalLine], fatal: Sequence[JournalLine]) -> Iterator[Crash]:
    """Yield the crashes in systemd's messages on the service, given the `_FATAL_LINES`."""
    starts = [each.at for each in events if each.text.startswith("Starting ")]
    for begin, end in zip([0.0, *starts], [*starts, float("inf")], strict=True):
        run = [each for each in events if begin <= each.at < end]
        failed = next((each for each in run if _is_failure(each.text)), None)
        before = [each.text for each in run if failed and each.at <= failed.at]
        if failed is None or any(text.startswith("Stopping ") for text in before):
            continue
        lines = [each.text for each in fatal if begin <= each.at < end]
        if any(re.search(_EXPECTED_END, text) for text in lines):
            continue
        failure = exit_reason.parse_failure([*lines, *before])
        kind = failure.kind if failure else None
        was_ready = not begin or any(text.startswith("Started ") for text in before)
        if kind is FailureKind.MEMORY or was_ready:
            cause = failure.message if failure else _describe_exit(before)
            yield Crash(failed.at, cause, kind is FailureKind.MEMORY or cause == _KILLED)


def _is_failure(text: str) -> bool:
    return text.startswith(f"{service.UNIT}: Failed with result")


def _describe_exit(texts: Sequence[str]) -> str:
    """Return how etcd ended, for a crash that it did not explain itself."""
    found = next(filter(None, map(_EXIT.match, texts)), None)
    if found is None:
        return "the cause is unknown"
    if found[1] == "exited":
        return f"it exited with code {found[2]}"
    # In a container, systemd cannot tell the kernel's out-of-memory killer from `kill -9`.
    return _KILLED if found[3] == "KILL" else f"it died of the signal {found[3] or found[2]}"


def _read_journal(since: float, *matches: str) -> list[JournalLine]:
    options = ["--no-pager", "--output=json", "--output-fields=MESSAGE"]
    command = ["journalctl", *options, f"--since=@{max(since, 0):.0f}", *matches]
    found: list[JournalLine] = []
    # The exit code is 1 if nothing matches.
    for line in exit_reason.split_lines(processes.run_tool(command, timeout=60).stdout):
        with contextlib.suppress(ValueError, KeyError):
            fields = untrusted.json_object(line)
            found.append(
                JournalLine(int(fields["__REALTIME_TIMESTAMP"]) / 1e6, str(fields["MESSAGE"]))
            )
    return sorted(found, key=lambda each: each.at)
