"""Crashes of etcd, from the journal to the advisory."""

from __future__ import annotations

import time

import pytest

from backup import keeper_files
from etcd.faults import crashes
from etcd.faults.crashes import Crash, JournalLine
from etcd.server import service
from keeper import monitor

NAME = "etcd.service - etcd, the cluster's key-value store"
STARTING, STARTED, STOPPING = (f"{verb} {NAME}" for verb in ("Starting", "Started", "Stopping"))
KILLED = [
    "etcd.service: Main process exited, code=killed, status=9/KILL",
    "etcd.service: Failed with result 'signal'.",
]
EXITED = [
    "etcd.service: Main process exited, code=exited, status=2/INVALIDARGUMENT",
    "etcd.service: Failed with result 'exit-code'.",
]
OOM_KILLED = [KILLED[0], "etcd.service: Failed with result 'oom-kill'."]
NO_MEMORY = "fatal error: runtime: out of memory"
REMOVED = (
    '{"level":"warn","msg":"server error",'
    '"error":"the member has been permanently removed from the cluster"}'
)


def removal_of(member: str) -> str:
    return (
        '{"level":"info","msg":"removed member","cluster-id":"f1",'
        f'"local-member-id":"a1","removed-remote-peer-id":"{member}"}}'
    )


def parse(*lines: str) -> list[Crash]:
    entries = [JournalLine(at, text) for at, text in enumerate(lines, 1)]
    events = [each for each in entries if "etcd.service" in each.text]
    return list(crashes.parse(events, [each for each in entries if each not in events]))


@pytest.mark.parametrize(
    ("lines", "cause", "memory"),
    [
        ([STARTING, STARTED, NO_MEMORY, *EXITED], "it ran out of memory", True),
        ([STARTING, STARTED, *EXITED, NO_MEMORY], "it ran out of memory", True),
        ([STARTING, NO_MEMORY, *EXITED], "it ran out of memory", True),
        (OOM_KILLED, "the machine ran out of memory", True),
        (KILLED, "it was killed, perhaps for lack of memory", True),
        (["panic: oops", *EXITED], "panic: oops", False),
        ([removal_of("a12"), *EXITED], "it exited with code 2", False),
        ([crashes.KILL_NOTICE, *EXITED], "it exited with code 2", False),
        ([*EXITED, STARTING, NO_MEMORY], "it exited with code 2", False),
    ],
)
def test_crash_has_its_cause(lines, cause, memory):
    assert [(each.cause, each.memory) for each in parse(*lines)] == [(cause, memory)]


@pytest.mark.parametrize(
    "lines",
    [
        [STARTING, STARTED, STOPPING, STARTING, STARTED],
        [STARTING, STARTED, STOPPING, *KILLED],  # a restore
        [STARTING, *EXITED, STARTING, STARTED],  # a second attempt to join
        [STARTING, *KILLED],  # stopped while it waited for a quorum
        [STARTING, STARTED, REMOVED, *EXITED],
        [STARTING, STARTED, removal_of("a1"), "panic: oops", *EXITED],
        [STARTING, STARTED, REMOVED, "panic: wal: closed", *EXITED],
        [STARTING, STARTED, f"WARNING {crashes.KILL_NOTICE}: why", *KILLED],
    ],
)
def test_ordinary_exit_is_no_crash(lines):
    assert parse(*lines) == []


def test_advisory_counts_the_last_day():
    found = [Crash(1, "old"), Crash(90_000, "first", True), Crash(90_060, "last")]
    advice = crashes.describe(found, "etcd/0", 100_000)
    assert advice.message == "etcd crashed 2 times in the last day: last"
    assert "first (1)" in advice.detail and "more memory" in advice.detail
    assert not crashes.describe(found, "etcd/0", 90_060 + crashes.PERIOD).message


def test_watch_reads_the_journal_only_after_a_restart(tmp_path, monkeypatch):
    now, journal, reads, hooks = time.time(), [], [], []
    monkeypatch.setattr(crashes.FILE, "path", tmp_path / "crashes")
    monkeypatch.setattr(service, "STARTED", tmp_path / "started")
    monkeypatch.setattr(
        crashes, "find", lambda since: reads.append(1) or [c for c in journal if c.at > since]
    )
    watch = monitor.CrashWatch(lambda: hooks.append(1))
    watch.poll(keeper_files.INPUTS.read())
    journal.append(Crash(now, "why"))
    service.STARTED.touch()
    watch.poll(keeper_files.INPUTS.read())
    watch.poll(keeper_files.INPUTS.read())
    assert (len(reads), len(hooks)) == (2, 1)

    monitor.CrashWatch(lambda: hooks.append(1)).poll(keeper_files.INPUTS.read())
    journal.clear()  # A reboot may erase the journal.
    monitor.CrashWatch(lambda: hooks.append(1)).poll(keeper_files.INPUTS.read())
    assert crashes.FILE.read() == (Crash(now, "why"),)

    monkeypatch.setattr(time, "time", lambda: now + crashes.PERIOD + 1)
    watch.poll(keeper_files.INPUTS.read())
    assert (crashes.FILE.read(), len(hooks)) == ((), 2)
