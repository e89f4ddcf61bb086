"""Check a recorded history against every guarantee, and measure its effect on clients.

The judge is a pure function and takes O(n log n) time. etcd's revisions give the order of all
writes, so there is no search for a valid order. It only reports violations that the records prove,
never those that are merely possible.
"""

import dataclasses
import itertools
import math

from integration.consistency import (
    judge_accounts,
    judge_advice,
    judge_clusters,
    judge_contents,
    judge_generations,
    judge_watches,
    records,
)
from integration.consistency.judge_clusters import Cluster, Facts
from integration.consistency.judge_verdicts import Bounds, Finding, Verdict

__all__ = ["Bounds", "Figures", "Finding", "Judgement", "Verdict", "judge"]


@dataclasses.dataclass(frozen=True)
class Figures:
    """The effect of a run on the clients that use all endpoints. Times are in seconds.

    Attributes:
        requests: the number of requests from these clients.
        failed: the number of these requests that got an error or no response.
        longest_gap: the longest time without an acknowledged request from any of them.
        longest_write_gap: the longest time without an acknowledged write.
        healthy_after: the time from the first fault or command until all units were active and
            stayed so. It is infinite if a unit is not active at the end, and None if no fault or
            command was recorded during the traffic.
    """

    requests: int
    failed: int
    longest_gap: float
    longest_write_gap: float
    healthy_after: float | None


@dataclasses.dataclass(frozen=True)
class Judgement:
    """The result of judging a history.

    Attributes:
        findings: the violated guarantees in order of time. The run passes if there are none.
        figures: the effect on clients.
    """

    findings: tuple[Finding, ...]
    figures: Figures


def judge(history: records.History, bounds: Bounds | None = None) -> Judgement:
    """Judge a history."""
    bounds = bounds or Bounds()
    facts = judge_clusters.gather(history)
    streams, findings = judge_watches.follow(facts, bounds)
    findings += facts.findings
    undone = judge_generations.rolled_back(facts)
    findings += _contents(facts, streams, undone)
    findings += _real_time(facts)
    findings += judge_watches.missing(streams, facts)
    findings += judge_watches.fooled(streams, facts, bounds)
    findings += judge_watches.deaf(streams, facts, bounds)
    findings += judge_generations.unconfirmed(facts, undone)
    findings += judge_generations.split(facts, undone, bounds)
    findings += judge_generations.revisions(facts)
    findings += judge_generations.machines(facts, bounds)
    findings += judge_accounts.accounts(facts)
    findings += judge_advice.advice(facts, bounds)
    findings.sort(key=lambda f: (f.at, f.verdict.value))
    return Judgement(tuple(findings), figures(history))


def _contents(
    facts: Facts, streams: list[judge_watches.Stream], undone: dict[int, Cluster]
) -> list[Finding]:
    """Replay each cluster, oldest first, because a later one starts from an older one's state."""
    found: list[Finding] = []
    unseen = judge_contents.Unseen(facts)
    spans: dict[int, judge_contents.Spans] = {}
    prefix = facts.history.prefix
    for cluster in facts.clusters:
        covered = [
            s.span for s in streams if s.cluster_id == cluster.id and prefix.startswith(s.prefix)
        ]
        spans[cluster.place] = judge_contents.Spans(covered, cluster.writes)
        if cluster.place:
            basis = judge_generations.Basis(facts, cluster, unseen, spans)
            found += basis.judge(undone)
        found += judge_contents.Replay(facts, cluster, spans[cluster.place], unseen).run()
    return found


def _real_time(facts: Facts) -> list[Finding]:
    """Find linearizable responses with a lower revision than was known before their request."""
    found: list[Finding] = []
    asked: dict[int, list[records.Operation]] = {c.id: [] for c in facts.clusters}
    for o in facts.history.operations:
        done = o.outcome is records.Outcome.OK and o.header is not None
        if done and o.linearizable and o.kind is not records.Kind.LEASE_LIST:
            assert o.header is not None
            asked[o.header.cluster_id].append(o)
    for cluster in facts.clusters:
        place, known, since = 0, 0, 0.0
        for o in sorted(asked[cluster.id], key=lambda o: o.invoked):
            while place < len(cluster.known) and cluster.known[place][0] < o.invoked:
                if cluster.known[place][1] > known:
                    since, known = cluster.known[place]
                place += 1
            assert o.header is not None
            least = known + judge_clusters.wrote(o)
            if o.header.revision < least:
                sentence = (
                    f"{o.kind.value} of {o.key} by {o.client} was answered at revision "
                    f"{o.header.revision} of cluster {cluster}, and {known} was known before"
                )
                evidence = f"sent at {o.invoked:.3f}, and {known} was known at {since:.3f}"
                at = o.answered or o.invoked
                found.append(Finding(Verdict.STALE, sentence, at, (evidence,)))
    return found


def figures(history: records.History) -> Figures:
    """Measure the effect of a run on the clients that use all endpoints."""
    watchers = {r.watcher for r in history.responses}
    its = [o for o in history.operations if not o.pinned and o.client not in watchers]
    done = [o for o in its if o.outcome is records.Outcome.OK]
    return Figures(
        len(its),
        len(its) - len(done),
        _gap(history, done),
        _gap(history, [o for o in done if judge_clusters.wrote(o)]),
        _healthy_after(history),
    )


def _gap(history: records.History, done: list[records.Operation]) -> float:
    times = sorted(o.answered for o in done if o.answered is not None)
    ends = [history.began, *times, max([history.ended, *times[-1:]])]
    return max(after - before for before, after in itertools.pairwise(ends))


def _healthy_after(history: records.History) -> float | None:
    if not history.faults:
        return None
    removed = {m.unit for m in history.machines if m.removed}
    latest: dict[str, records.Status] = {}
    active: dict[str, float] = {}
    for status in sorted(history.statuses, key=lambda s: s.at):
        if status.unit in removed:
            continue
        if status.status == "active" and (
            status.unit not in latest or latest[status.unit].status != "active"
        ):
            active[status.unit] = status.at
        latest[status.unit] = status
    if not latest or any(status.status != "active" for status in latest.values()):
        return math.inf
    begun = min(fault.at for fault in history.faults)
    return max(0.0, max(active.values()) - begun)
