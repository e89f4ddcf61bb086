"""Find out from etcd's log why it exited."""

from __future__ import annotations

import enum
import itertools
import json
import re
from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec import structs

import errors
from etcd.server import service
from machine import disks, processes, untrusted
from machine.untrusted import InputError


class FailureKind(enum.Enum):
    """The cause of an etcd exit."""

    REMOVED = "removed"  # the cluster removed this member, so its data is useless
    CORRUPT = "corrupt"  # the database is damaged, or differs from the other members'
    BAD_WAL = "bad-wal"  # the WAL is unreadable, or has lost committed entries
    MISMATCH = "mismatch"  # the initial cluster does not match, or was already bootstrapped
    FOREIGN = "foreign"  # the peers belong to another cluster
    NEWER = "newer"  # a newer etcd wrote the data
    DISK_FULL = "disk-full"
    READ_ONLY = "read-only"
    CERTIFICATE = "certificate"
    ADDRESS = "address"  # cannot listen
    MEMORY = "memory"
    OTHER = "other"


class ExitReason(msgspec.Struct, frozen=True):
    """The cause of an etcd exit, with a message for the operator.

    Attributes:
        differing_members: how many other members had a different hash in etcd's start-up check. A
            single difference makes etcd exit, so the exit does not show which member is wrong.
        last_index: the last index in the WAL, if etcd exited because the raft leader reported a
            higher commit index.
        retrying: systemd has already started etcd again. That attempt has the data open and may
            succeed. So the failure is reported, but the data is not considered unusable unless
            `last_index` is set.
    """

    kind: FailureKind
    message: str
    differing_members: int = 0
    last_index: int | None = None
    retrying: bool = False

    @property
    def blames_data(self) -> bool:
        """Whether etcd says that its data is unusable.

        Confirm this with `integrity.confirm_failure` before acting on it.
        """
        # `last_index` is set if the WAL has lost acknowledged entries. Such a WAL stays unsafe
        # even if systemd's next attempt to start etcd succeeds.
        undecided = self.retrying and self.last_index is None
        return not (self.differing_members or undecided) and self.kind in (
            FailureKind.REMOVED,
            FailureKind.CORRUPT,
            FailureKind.BAD_WAL,
        )

    @property
    def wal_damaged(self) -> bool:
        """Whether etcd blames its write-ahead log, so that the database file may be intact."""
        return self.blames_data and self.kind is FailureKind.BAD_WAL


_WAL_DAMAGED = "its write-ahead log is damaged"
DAMAGED_WAL = ExitReason(FailureKind.BAD_WAL, _WAL_DAMAGED)
_REASONS: tuple[tuple[str, FailureKind, str], ...] = (
    # Match this pattern first. These errors quote URLs, whose text could match a later pattern.
    (r"member count is unequal|unmatched member while checking PeerURLs|"
     r"error validating peerURLs|couldn't find local name|has different advertised",
     FailureKind.MISMATCH, "its initial-cluster setting differs from the cluster's member list"),
    (r"permanently removed from the cluster", FailureKind.REMOVED,
     "the cluster removed this member"),
    (r"no space left on device|disk quota exceeded", FailureKind.DISK_FULL, "the disk is full"),
    (r"read-only file system", FailureKind.READ_ONLY, "the disk is read-only"),
    (r"cannot fetch cluster info from peer urls", FailureKind.OTHER,
     "it cannot connect to the peer port of any member. Check for a firewall"),
    (r"oom-kill|killed by the OOM killer", FailureKind.MEMORY, "the machine ran out of memory"),
    (r"^fatal error: .*(?:out of memory|cannot allocate memory)", FailureKind.MEMORY,
     "it ran out of memory"),
    (r"bind: address already in use", FailureKind.ADDRESS,
     "another program listens on etcd's port"),
    (r"cannot assign requested address", FailureKind.ADDRESS,
     "the listen address does not belong to this machine"),
    (r"cannot be downgraded|is lower than determined cluster version|"
     r"invalid downgrade|storage version.*(?:higher|unsupported)|"
     r'version "[\d.]+" is not supported', FailureKind.NEWER,
     "the data was written by a newer etcd than the one installed"),
    (r"has already been bootstrapped", FailureKind.MISMATCH,
     "a member with this name and address was already bootstrapped"),
    (r"listen tcp\S* .*permission denied|bind: permission denied", FailureKind.ADDRESS,
     "the etcd user is not allowed to listen on its port"),
    (r"permission denied", FailureKind.OTHER,
     "the etcd user cannot read or write one of its files"),
    (r"another etcd process is using", FailureKind.OTHER,
     "another etcd process uses the same data"),
    (r"data inconsistency|checkInitialHashKV failed|alarm raised.*\bCORRUPT\b|"
     r"corruption check failed|invalid database|freepages: |"
     r"[Pp]age expected to be|unexpected page type|"
     r"page \d+: (?:multiple references|already freed|unreachable)|"
     r"failed to open (?:database|backend)|failed to recover v3 backend|"
     r"failed to find database snapshot|file size too small|checksum error|SIGBUS|"
     r"snap: (?:crc mismatch|empty snapshot)|failed to unmarshal",
     FailureKind.CORRUPT, "its database is corrupt"),
    (r"crc mismatch|failed to (?:open|read|repair|create) WAL|wal: |walpb|tocommit\(|"
     r"cannot be repaired|Was the raft log corrupted|unexpected EOF.*wal|"
     r"discovery failed: proto:\W|cannot use none as id",  # some builds print a no-break space
     FailureKind.BAD_WAL, _WAL_DAMAGED),
    (r"cluster ID mismatch", FailureKind.FOREIGN, "its peers belong to another cluster"),
    (r"private key does not match|failed to find any PEM data|x509: |"
     r"open \S*\.(?:pem|crt|key): |no such file or directory.*\.pem|tls: failed",
     FailureKind.CERTIFICATE, "its certificates cannot be used"),
)  # fmt: skip
_REMOVED = "the member has been permanently removed from the cluster"
_HASH_MISMATCH = re.compile(r"data inconsistency|checkInitialHashKV failed")
_LOST_ENTRIES = re.compile(r"tocommit\(\d+\) is out of range \[lastIndex\((\d{1,20})\)\]")
_LISTEN_ADDRESS = re.compile(r"listen tcp\d? ([\w.:\[\]]{1,60}): ")
_GO_PANIC = "panic: "
_GO_CRASH = (_GO_PANIC, "fatal error: ", "unexpected fault address", "[signal ")
_BOOTSTRAP_FRAME = "go.etcd.io/etcd/server/v3/etcdserver.bootstrap("
_OOM_KILL = re.compile(r"etcd\.service: .*(oom-kill|killed by the OOM killer)")
_ATTEMPT_TIMEOUT = 10.0  # seconds to wait for a start that is in progress
_STARTING = ("Starting etcd", f"Starting {service.UNIT}")
_EXITED = (f"{service.UNIT}: Main process exited", f"{service.UNIT}: Failed with result")


def split_lines(log: str) -> list[str]:
    """Split etcd's log at newlines only.

    `str.splitlines` also splits at other characters, which a client could use to forge a line.
    """
    return log.split("\n")


def parse_failure(lines: Sequence[str]) -> ExitReason | None:
    """Return the cause of an exit from etcd's JSON log lines, or None if they show none.

    Only fatal messages count, because other lines can contain text that clients sent.
    """
    fallback = ""
    causes = _logged_causes(lines)
    fatal = [message for line in reversed(lines) if (message := _fatal_message(line))]
    for message in dict.fromkeys(fatal):  # A repeated message is examined only once.
        text = message + causes.get(message, "")
        if text.startswith("failed to repair WAL"):
            text += _repair_errors(lines)
        for pattern, kind, explanation in _REASONS:
            if re.search(pattern, text):
                return _failure(kind, explanation, text, lines)
        fallback = fallback or text
    if fallback.startswith("[signal SIGSEGV") and _crashed_in_bootstrap(lines):
        return ExitReason(FailureKind.BAD_WAL, _WAL_DAMAGED)
    return _unclassified(fallback) if fallback else None


def _logged_causes(lines: Sequence[str]) -> dict[str, str]:
    """Map each `panic: MESSAGE` line to the error that etcd logged for it, as `: ERROR` or "".

    Go's crash report repeats only the entry's message. For example, `failed to open database`
    alone would suggest damage, although the error may be `permission denied`.
    """
    return {
        f"{_GO_PANIC}{each.get('msg')}": f": {each['error']}" if each.get("error") else ""
        for each in map(_parse_entry, lines)
        if each.get("level") == "panic"
    }


def _repair_errors(lines: Sequence[str]) -> str:
    """Return the warnings that say why etcd could not repair its WAL.

    A full disk tears the last record, and then has no room for the copy that the repair makes.
    The fatal message names only the torn record, although the repair works once there is room.
    """
    entries = (_parse_entry(line) for line in lines)
    found = (each for each in entries if str(each.get("caller")).startswith("wal/repair.go:"))
    return "".join(f" {each.get('error', '')}" for each in found)


def _crashed_in_bootstrap(lines: Sequence[str]) -> bool:
    """Return whether etcd's function `bootstrap` is at the top of a stack trace.

    etcd 3.7 crashes there, and logs no error, if the WAL has lost its first records.
    """
    return any(
        line.startswith("goroutine ") and frame.startswith(_BOOTSTRAP_FRAME)
        for line, frame in itertools.pairwise(lines)
    )


_PLAIN_ERROR = re.compile(r"[0-9-]{10} [0-9:.]+ [CE] \| (?:[a-z/]+: )?(.+)")
"""The format that etcd 3.4 uses before its JSON logger is set up."""


def parse_last_error(lines: Sequence[str]) -> ExitReason | None:
    """Return the last error that etcd logged at any level.

    This is needed because etcd logs only a warning before it exits if it cannot read a file. Use
    this only for an etcd that no client can reach, because clients can influence warnings.
    """
    for line in reversed(lines):
        entry = _parse_entry(line)
        if entry.get("error"):
            return _unclassified(f"{entry.get('msg', '')}: {entry['error']}")
        if plain := _PLAIN_ERROR.match(line):
            return _unclassified(plain[1])
    return None


def _failure(kind: FailureKind, message: str, text: str, lines: Sequence[str]) -> ExitReason:
    if _HASH_MISMATCH.search(text) and (differs := _count_differing_peers(lines)):
        return ExitReason(kind, "members hold different data", differs)
    if kind is FailureKind.ADDRESS and (address := _LISTEN_ADDRESS.search(text)):
        return ExitReason(kind, f"{message} ({address[1]})")
    behind = _LOST_ENTRIES.search(text)
    return ExitReason(kind, message, last_index=int(behind[1]) if behind else None)


def _count_differing_peers(lines: Sequence[str]) -> int:
    """Return how many distinct peers etcd logged as having a different hash."""
    entries = (_parse_entry(line) for line in lines)
    return len(
        {
            json.dumps(entry.get("remote-peer-endpoints"))
            for entry in entries
            if str(entry.get("msg")).startswith("found different hash values from remote peer")
        }
    )


def _fatal_message(line: str) -> str:
    """Return the fatal message in a log line, or "" if it has none.

    A fatal message is a JSON entry at the fatal or panic level, a crash report from the Go
    runtime, systemd's out-of-memory notice, or the warning that a removed member exits with.
    """
    entry = _parse_entry(line)
    if not entry:
        return line if line.startswith(_GO_CRASH) or _OOM_KILL.match(line) else ""
    message = str(entry.get("msg", ""))
    error = str(entry.get("error", ""))
    if entry.get("level") in ("fatal", "panic"):
        return f"{message}: {error}" if error else message
    return _REMOVED if (message, error) == ("server error", _REMOVED) else ""


def _parse_entry(line: str) -> dict[str, Any]:
    """Parse a JSON log line; return {} for any other line."""
    try:
        return untrusted.json_object(line) if line.startswith("{") else {}
    except InputError:
        return {}


def _unclassified(text: str) -> ExitReason:
    return ExitReason(FailureKind.OTHER, untrusted.printable(text, 200))


def read_last_failure() -> ExitReason | None:
    """Return why etcd last exited, or None if the journal does not show it.

    The result is also None if reading the journal times out, as it can for a large journal on a
    slow disk. The charm then starts etcd again.

    If etcd reported damaged data and systemd is already restarting it, this waits briefly for the
    outcome. Each crash triggers a hook, which takes about as long to begin as systemd takes to
    restart etcd. Without the wait, every hook could find a restart in progress and never reach a
    decision.
    """
    found = _read_journal()
    if found is not None and found.kind in (FailureKind.DISK_FULL, FailureKind.READ_ONLY):
        # etcd names no disk, and reports a lack of inodes as a lack of space.
        root = service.configured_data_root()
        problem = disks.find_problem(root) if root else ""
        return structs.replace(found, message=problem or found.message)
    if found is None or found.blames_data or not found.retrying:
        return found
    if not structs.replace(found, retrying=False).blames_data:
        return found
    return _read_journal() if service.await_exit(_ATTEMPT_TIMEOUT) else found


def _read_journal() -> ExitReason | None:
    """Return why etcd last exited, according to the end of its journal."""
    command = ["journalctl", "--unit", service.UNIT, "--output", "cat", "--no-pager"]
    try:
        completed = processes.run_tool([*command, "--lines", "300"], timeout=20)
    except errors.ToolError:
        return None
    before, last = _split_at_last_start(split_lines(completed.stdout))
    found = parse_failure(last)
    if found is not None or any(line.startswith(_EXITED) for line in last):
        return found
    # The latest start is still in progress, so report why the previous start failed.
    found = parse_failure(_split_at_last_start(before)[1])
    return found and structs.replace(found, differing_members=0, retrying=True)


def _split_at_last_start(journal: Sequence[str]) -> tuple[Sequence[str], Sequence[str]]:
    """Split the journal into the lines before etcd's last start and the remaining lines."""
    begun = max((at for at, line in enumerate(journal) if line.startswith(_STARTING)), default=0)
    return journal[:begun], journal[begun:]
