"""`history` downloads only what its answer needs, and claims only what the archive shows."""

from __future__ import annotations

import contextlib
import time
import types

import pytest

import errors
from backup.admin.operations import Operations
from backup.catalog.signing import Keys
from commands.backups import history
from etcd.changelog.segment import RevisionReading
from support import fake_host, memory_store, stored_segments

KEYS = Keys().rotated(1.0)


class Store(memory_store.Store):
    """A store that records each download of segments."""

    def __init__(self) -> None:
        super().__init__()
        self.batches: list[int] = []

    def get_all(self, names, local, largest) -> None:
        self.batches.append(len(names))
        super().get_all(names, local, largest)


@pytest.fixture
def line():
    store = Store()
    memory_store.add(store, 1, 50, KEYS)
    return stored_segments.Line(store, KEYS, 50)


@pytest.fixture
def ask(line, tmp_path):
    """Return a function that runs `history` beside a cluster at a revision, or beside none."""

    def run(prefix="", count=100, revision=0, cluster_id=7):
        def connect():
            if not revision:
                raise errors.NoQuorumError("no member responds")
            members = types.SimpleNamespace(cluster_id=cluster_id)
            client = types.SimpleNamespace(members=lambda **_: members, revision=lambda: revision)
            return contextlib.nullcontext(client)

        cluster = types.SimpleNamespace(client=connect)
        backups = Operations(line.store, "here", None, tmp_path, cluster, KEYS)
        return history.history(fake_host.create(backups=backups), prefix, "1d", count, "")

    return run


def add(line, changes: int, delay: float = 0.5, **options):
    """Store a segment whose changes arrived `delay` seconds after it began."""
    return line.add(line.last + changes, arrived=int((line.until + delay) * 1e9), **options)


def revisions(result) -> list[int]:
    return [int(each["revision"]) for each in result.data]


def test_last_changes_need_only_the_last_segments(line, ask):
    for _ in range(30):
        add(line, 10)
        add(line, 0)
    assert revisions(ask(count=25)) == list(range(326, 351))
    assert line.store.batches == [3]


def test_rare_prefix_is_found_with_few_downloads(line, ask):
    for _ in range(80):
        add(line, 1)
    assert revisions(ask("5", count=1)) == [59]
    assert line.store.batches == [2, 16, 62]


def test_overlapping_segments_repeat_no_change(line, ask):
    add(line, 10)
    line.last = 55
    add(line, 10)
    assert revisions(ask()) == list(range(51, 66))


def test_unarchived_revisions_are_counted(line, ask):
    add(line, 3)
    current, behind = ask(revision=53), ask(revision=60)
    assert current.results["unarchived-revisions"] == "0" and "ends at" not in current.text
    assert behind.results["unarchived-revisions"] == "7" and "ends at revision 53" in behind.text


def test_archive_is_not_called_current_without_its_cluster(line, ask):
    add(line, 3)
    down, restored = ask(), ask(revision=53, cluster_id=8)
    assert "unarchived-revisions" not in down.results | restored.results
    assert "ends at revision 53" in down.text and "no changes of this cluster" in restored.text


def test_change_that_arrived_late_gets_a_period(line, ask):
    began = line.until
    add(line, 1, delay=49, seconds=50)
    polled = int((line.until + 48) * 1e9)
    add(line, 1, delay=49, seconds=50, polls=(RevisionReading(polled, 51, polled),))
    result = ask()
    late, timely = result.data
    assert late["not-before"] == time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(began))
    assert f"{late['not-before']}..{late['at']}" in result.text
    assert f"..{timely['at']}" not in result.text
