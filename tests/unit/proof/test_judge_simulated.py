"""The judge accepts every valid simulated history, and reports every corrupted history."""

from __future__ import annotations

import collections
import dataclasses
import functools

import corruptions
import hypothesis
import pytest
import simulated_etcd
from hypothesis import strategies

from integration.consistency import judge, records
from integration.consistency.judge import Verdict

CHANGES = (
    (),
    ("restore",),
    ("recover",),
    ("rollback",),
    ("restore", "recover"),
    ("rollback", "restore"),
    ("restore", "restore", "recover"),
)
SEEDS = 9
"""The number of histories that each corruption is applied to."""


def verdicts(history: records.History) -> set[Verdict]:
    return {finding.verdict for finding in judge.judge(history).findings}


@hypothesis.settings(max_examples=200, deadline=None, derandomize=True)
@hypothesis.given(
    seed=strategies.integers(0, 1 << 30),
    changes=strategies.sampled_from(CHANGES),
    operations=strategies.integers(5, 30),
)
def test_valid_history_has_no_findings(seed, changes, operations) -> None:
    plan = simulated_etcd.Plan(operations=operations, changes=changes)
    assert judge.judge(simulated_etcd.history(seed, plan)).findings == ()


@pytest.mark.parametrize("name", sorted(corruptions.ALL))
def test_corrupted_history_is_reported(name: str) -> None:
    alter, verdict = corruptions.ALL[name]
    tried = 0
    for seed in range(SEEDS):
        changes = ("restore",) if verdict is Verdict.FOOLED else ()
        operations = 80 if verdict is Verdict.ADVICE else 40
        other = alter(_lossless_history(seed, operations, changes))
        if other is not None:
            tried += 1
            assert verdict in verdicts(other), seed
    assert tried >= SEEDS // 3


def test_fooled_watcher_skips_watchers_that_already_got_an_error() -> None:
    history = _lossless_history(0, 40, ("restore",))
    assert corruptions.fooled_watcher(history) is not None
    canceled = {(r.watcher, r.connection) for r in history.responses if r.canceled}
    responses = []
    for response in history.responses:
        if response.created and (response.watcher, response.connection) in canceled:
            # Give the watcher the same error on an earlier connection.
            error = {"created": False, "canceled": True, "compact_revision": 1}
            responses.append(dataclasses.replace(response, connection=-1, **error))
        responses.append(response)
    other = corruptions.fooled_watcher(dataclasses.replace(history, responses=tuple(responses)))
    assert other is None, verdicts(other)


@functools.cache
def _lossless_history(seed: int, operations: int, changes: tuple[str, ...]) -> records.History:
    """Return a history without lost responses, so that each corruption is a provable violation."""
    plan = simulated_etcd.Plan(operations, changes, losses=False, quiet=18.0)
    return simulated_etcd.history(seed, plan)


BROKEN = {
    Verdict.SPLIT: simulated_etcd.Plan(25, ("recover",), both=True),
    Verdict.REVISIONS: simulated_etcd.Plan(25, ("restore",), bump=0),
    Verdict.BASIS: simulated_etcd.Plan(25, ("restore",), off=6),
    Verdict.LOST: simulated_etcd.Plan(25, ("restore",), silent=True),
    Verdict.UNCONFIRMED: simulated_etcd.Plan(25, ("rollback",), early=True),
}


@pytest.mark.parametrize("verdict", BROKEN)
def test_faulty_etcd_is_reported(verdict) -> None:
    tried = 0
    for seed in range(SEEDS):
        run = simulated_etcd.Run(seed, BROKEN[verdict])
        history = run.play()
        if verdict is Verdict.BASIS and not run.differs:
            continue
        if verdict is Verdict.LOST and not _lost_writes(history):
            continue
        tried += 1
        assert verdict in verdicts(history), seed
    assert tried >= SEEDS // 3


def _lost_writes(history: records.History) -> list[records.Operation]:
    announcement = history.announcements[0]
    old = 0xA0
    return [
        o
        for o in history.operations
        if o.value and o.succeeded and o.header and o.header.cluster_id == old
        and o.header.revision > announcement.revision
    ]  # fmt: skip


def test_valid_histories_cover_unusual_cases() -> None:
    """Valid histories must contain the unusual cases, or accepting them would prove nothing."""
    unusual = collections.Counter[str]()
    for seed in range(30):
        plan = simulated_etcd.Plan(25, CHANGES[seed % len(CHANGES)])
        history = simulated_etcd.history(seed, plan)
        seen = {e.kv.value: r.at for r in history.responses for e in r.events}
        for o in history.operations:
            unknown = o.outcome is records.Outcome.UNKNOWN and o.value in seen
            unusual["applied without a response"] += unknown
            unusual["applied late"] += unknown and seen[o.value] > o.invoked + 1.0
            unusual["old read"] += not o.linearizable
        unusual["progress"] += sum(r.progress for r in history.responses)
        unusual["compacted"] += sum(bool(r.compact_revision) for r in history.responses)
        unusual["announced loss"] += len(history.announcements) > 0 and bool(_lost_writes(history))
        events = [e for r in history.responses for e in r.events]
        unusual["deleted with its lease"] += sum(
            e.deleted and e.prev is not None and e.prev.lease > 0 for e in events
        )
    assert min(unusual.values()) >= 5, unusual
