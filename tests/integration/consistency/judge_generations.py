"""Checks across clusters: one serves at a time, and each starts with the announced data.

No client may get a response from a cluster that is later rolled back. Clusters are ordered by
their first response. A cluster counts as rolled back if an older one acknowledges a request after
its own last one, and it is not the cluster that serves at the end.
"""

import bisect
import collections
import collections.abc
import math

from integration.consistency import records
from integration.consistency.judge_clusters import Cluster, Facts, announced
from integration.consistency.judge_contents import Spans, Unseen
from integration.consistency.judge_verdicts import Bounds, Finding, Verdict, Windows, shorten

CHANGES = frozenset(records.Kind) - {
    records.Kind.GET,
    records.Kind.LIST,
    records.Kind.LEASE_LIST,
    records.Kind.USER_LIST,
    records.Kind.ROLE_LIST,
}
"""The kinds of operation that change data."""
_MAY_KEEP_MORE = ("recover", "archive")
"""Announcements whose revision is a minimum: a survivor or an archive may hold later writes."""


def final(facts: Facts) -> int:
    """Return the ID of the cluster that serves at the end, or 0 if there is none.

    That is the cluster that most machines run, or else the last one that acknowledged a request.
    """
    runs = [
        m.cluster_id
        for m in facts.history.machines
        if m.reachable and m.etcd_running and m.cluster_id and not m.removed
    ]
    if runs:
        return collections.Counter(runs).most_common(1)[0][0]
    acked = [o for o in facts.history.operations if _acknowledged(o)]
    latest = max(acked, key=lambda o: o.answered or 0, default=None)
    return latest.header.cluster_id if latest is not None and latest.header is not None else 0


def _acknowledged(o: records.Operation) -> bool:
    return (
        o.outcome is records.Outcome.OK
        and o.linearizable
        and o.header is not None
        and o.answered is not None
    )


def rolled_back(facts: Facts) -> dict[int, Cluster]:
    """Map the index of each rolled-back cluster to the older cluster that continued."""
    last = final(facts)
    latest: dict[int, float] = {}
    for o in facts.history.operations:
        if _acknowledged(o) and o.header is not None and o.kind is not records.Kind.LEASE_LIST:
            id_ = o.header.cluster_id
            latest[id_] = max(latest.get(id_, 0), o.invoked)
    found: dict[int, Cluster] = {}
    for cluster in facts.clusters:
        over = max(cluster.first, latest.get(cluster.id, 0))
        for older in facts.clusters[: cluster.place]:
            if cluster.id != last and latest.get(older.id, 0) > over:
                found[cluster.place] = older
    return found


def unconfirmed(facts: Facts, undone: dict[int, Cluster]) -> list[Finding]:
    """Report the responses that clients got from a cluster that was rolled back."""
    found: list[Finding] = []
    for place, older in undone.items():
        cluster = facts.clusters[place]
        got = list(_got(facts.history, cluster))
        got.sort()
        acked = [
            o.kind.value
            for o in facts.history.operations
            if o.kind in CHANGES and _acknowledged(o) and o.header and o.succeeded
            if o.header.cluster_id == cluster.id
        ]
        counts = collections.Counter(acked).most_common()
        changes = ", ".join(f"{number} {kind}" for kind, number in counts) or "no change"
        sentence = (
            f"cluster {cluster} answered clients {len(got)} times, acknowledged {changes}, and "
            f"was rolled back to cluster {older}"
        )
        lines = shorten([line for _, line in got])
        found.append(Finding(Verdict.UNCONFIRMED, sentence, got[0][0], lines))
    return found


def _got(
    history: records.History, cluster: Cluster
) -> collections.abc.Iterator[tuple[float, str]]:
    """Yield the time and a description of each response from a cluster."""
    for o in history.operations:
        if o.header is not None and o.header.cluster_id == cluster.id:
            at = o.answered or o.invoked
            yield at, f"{o.client}: {o.kind.value} {o.key} at {at:.3f}"
    for r in history.responses:
        if r.header is not None and r.header.cluster_id == cluster.id:
            yield r.at, f"watcher {r.watcher} at {r.at:.3f}"
    for p in history.probes:
        if p.cluster_id == cluster.id:
            yield p.at, f"{p.unit} answered a probe at {p.at:.3f}"


def split(facts: Facts, undone: dict[int, Cluster], bounds: Bounds) -> list[Finding]:
    """Report clusters that acknowledged requests during overlapping periods."""
    found: list[Finding] = []
    back = bounds.fencing(facts.history)
    with_acks = [c for c in facts.clusters if c.acks]
    for place, one in enumerate(with_acks):
        for other in with_acks[place + 1 :]:
            found += _overlap(one, other, other.place in undone, back)
    for cluster in facts.clusters:
        found += _late_reads(facts, cluster, undone, back)
    return found


def _in_grace_period(at: float, back: Windows) -> bool:
    """Return whether `at` is in the grace period after old machines became reachable again."""
    return any(begin <= at <= end for begin, end in back)


def _overlap(one: Cluster, other: Cluster, undone: bool, back: Windows) -> list[Finding]:
    answered = (o.answered or 0 for o in one.acks)
    times = [at for at in answered if not _in_grace_period(at, back)]
    begin, end = other.acks[0].answered or 0, other.acks[-1].answered or 0
    if not times or times[-1] < begin or end < times[0]:
        return []
    between = bisect.bisect_right(times, end) - bisect.bisect_left(times, begin)
    if not between and undone:
        return []  # It ran entirely between two writes of the older cluster, which is a rollback.
    sentence = f"clusters {one} and {other} acknowledged writes at the same time"
    evidence = (
        f"{one}: {len(times)} writes from {times[0]:.3f} to {times[-1]:.3f}",
        f"{other}: {len(other.acks)} writes from {begin:.3f} to {end:.3f}",
    )
    return [Finding(Verdict.SPLIT, sentence, max(begin, times[0]), evidence)]


def _late_reads(
    facts: Facts, cluster: Cluster, undone: dict[int, Cluster], back: Windows
) -> list[Finding]:
    """Report linearizable reads from an older cluster after `cluster` acknowledged a write."""
    if not cluster.acks or cluster.place in undone:
        return []
    begin = cluster.acks[0].answered or 0
    older = {c.id: c for c in facts.clusters[: cluster.place] if c.place not in undone}
    late: dict[int, list[records.Operation]] = collections.defaultdict(list)
    for o in facts.history.operations:
        reads = o.kind in (records.Kind.GET, records.Kind.LIST)
        if not reads or not _acknowledged(o) or o.header is None:
            continue
        granted = _in_grace_period(o.answered or 0, back)
        if o.invoked > begin and o.header.cluster_id in older and not granted:
            late[o.header.cluster_id].append(o)
    return [
        Finding(
            Verdict.SPLIT,
            f"cluster {older[id_]} answered {len(its)} linearizable reads after cluster {cluster} "
            "had acknowledged a write",
            its[0].answered or 0,
            shorten([f"{o.client}: {o.kind.value} {o.key} sent at {o.invoked:.3f}" for o in its]),
        )
        for id_, its in late.items()
    ]


def revisions(facts: Facts) -> list[Finding]:
    """Report new clusters that reuse revisions which clients saw in an older cluster."""
    found: list[Finding] = []
    for cluster in facts.clusters[1:]:
        older = max(facts.clusters[: cluster.place], key=lambda c: c.highest)
        if cluster.lowest <= older.highest:
            sentence = (
                f"cluster {cluster} has revision {cluster.lowest}, and clients saw up to "
                f"{older.highest} of cluster {older}"
            )
            found.append(Finding(Verdict.REVISIONS, sentence, cluster.first))
    return found


class Basis:
    """Finds the data that a later cluster started with, and checks it against the announcement."""

    def __init__(self, facts: Facts, cluster: Cluster, unseen: Unseen, spans: dict[int, Spans]):
        self.facts = facts
        self.cluster = cluster
        self.unseen = unseen
        self.spans = spans
        self.own: dict[str, int] = {}  # The revision of this cluster's first write to each key.
        for revision in sorted(cluster.writes):
            for key in cluster.writes[revision].changes:
                self.own.setdefault(key, revision)
        self.shown: dict[str, records.KV | None] = {}
        self.shown_time: dict[str, float] = {}  # When a client first saw each key of `shown`.
        self.full_at: int | None = None
        self.full_time = math.inf  # When a client saw all keys, at the revision `full_at`.
        self._reconstruct()

    def _reconstruct(self) -> None:
        """Collect each key's initial content from the views before this cluster wrote to it."""
        views = [(v.revision - v.before, v) for v in self.cluster.views]
        for revision, view in sorted(views, key=lambda pair: pair[0]):
            for key, kv in view.items:
                if key not in self.shown and self._untouched(key, revision):
                    self.shown[key], self.shown_time[key] = kv, view.at
            if view.full and self.full_at is None:
                self.full_at, self.full_time = revision, view.at

    def _untouched(self, key: str, revision: int) -> bool:
        return self.own.get(key, revision + 1) > revision

    def judge(self, undone: collections.abc.Container[int]) -> list[Finding]:
        """Set the cluster's `base`, `parent` and `cut`, and report unannounced differences."""
        cluster = self.cluster
        found: list[Finding] = []
        said = announced(self.facts, cluster.first)
        if not said:
            sentence = f"cluster {cluster} started without an announcement"
            found.append(Finding(Verdict.BASIS, sentence, cluster.first))
        tries = [(a, *each) for a in said or [None] for each in self._tries(a)]
        judged = [(*each, self._difference(*each[1:])) for each in tries]
        match = next((each for each in judged if not each[3]), None)
        if match is None:  # The latest announcement is the most likely one.
            match = next(each for each in judged if each[0] is judged[-1][0])
        cluster.announcement, parent, cut, differs = match
        if differs:
            sentence = (
                f"cluster {cluster} does not begin with the state at revision {cut} of cluster "
                f"{parent}"
            )
            found.append(Finding(Verdict.BASIS, sentence, cluster.first, shorten(differs)))
        cluster.parent, cluster.cut = parent, cut
        cluster.base = {**parent.state_at(cut), **self.shown}
        if self.full_at is not None:
            for key in cluster.base.keys() - self.shown.keys():
                if self._untouched(key, self.full_at):
                    cluster.base[key] = None
        return found if cluster.place in undone else found + self._lost(undone)

    def _tries(self, said: records.Announcement | None) -> list[tuple[Cluster, int]]:
        """Return the clusters and revisions that this one may start from, most likely first."""
        earlier = self.facts.clusters[: self.cluster.place]
        cut = said.revision if said is not None else 0
        kept = [kv.mod_revision for kv in self.shown.values() if kv is not None]
        newest = max((r for r in kept if r <= max(c.highest for c in earlier)), default=0)
        cuts = [cut] if cut else []
        if not cut or (
            said is not None and said.action.startswith(_MAY_KEEP_MORE) and newest > cut
        ):
            cuts.append(newest)
        likely = self.facts.parent_of(self.cluster.place, cuts[0])
        order = [likely, *(c for c in reversed(earlier) if c is not likely)]
        tries = [(parent, each) for each in cuts for parent in order]
        if not cut:  # Later revisions may only have deleted leased keys, which leaves no trace.
            after = sorted(r for r in likely.writes if r > newest)[:50]
            tries += [(likely, r) for r in after if likely.writes[r].operation is None]
        return tries

    def _difference(self, parent: Cluster, cut: int) -> list[str]:
        state = parent.state_at(cut)
        differs: list[str] = []
        for key in sorted(state.keys() | self.shown.keys()):
            if key in self.shown:
                shown = self.shown[key]
            elif self.full_at is not None and self._untouched(key, self.full_at):
                shown = None
            else:
                continue
            was = state.get(key)
            gone = was is not None and shown is None
            if gone and (
                self._deleted_after_restore(was) or self._deleted_before_restore(parent, cut, was)
            ):
                continue
            if was != shown:
                differs.append(f"{key} is {_describe(shown)}, and was {_describe(was)}")
        return differs

    def _deleted_before_restore(self, parent: Cluster, cut: int, was: records.KV) -> bool:
        """Return whether `parent` may have deleted a key, unseen, before the revision `cut`."""
        if not self.spans[parent.place].free(was.mod_revision, cut):
            return False
        return bool(was.lease) or self.unseen.deletes(was, self.cluster.first)

    def _deleted_after_restore(self, was: records.KV) -> bool:
        """Return whether this cluster may have deleted a key before any client saw it there.

        That needs a request after the older clusters' last response. The expiry of a lease does
        not count, or else a restore that drops leased keys would pass.
        """
        earlier = self.facts.clusters[: self.cluster.place]
        start = max(at for c in earlier for at, _ in c.answers if at <= self.cluster.first)
        end = self.shown_time.get(was.key, self.full_time)
        return any(
            start < o.invoked < end and self._may_delete(o, was)
            for o in self.facts.history.operations
        )

    def _may_delete(self, o: records.Operation, kv: records.KV) -> bool:
        """Return whether an operation may have deleted `kv` without being a known write."""
        unknown = o.outcome is records.Outcome.UNKNOWN
        if o.kind is records.Kind.LEASE_REVOKE:
            here = o.header is not None and o.header.cluster_id == self.cluster.id
            return o.key == str(kv.lease) and (unknown or here)
        deletes = o.kind is records.Kind.DELETE and o.key == kv.key
        return deletes and unknown and o.value not in self.facts.found

    def _lost(self, undone: collections.abc.Container[int]) -> list[Finding]:
        """Report acknowledged writes that are missing although their loss was not announced."""
        cluster, said = self.cluster, self.cluster.announcement
        parent = cluster.parent
        assert parent is not None
        limit = said.lost if said is not None else None
        before = next(
            c for c in reversed(self.facts.clusters[: cluster.place]) if c.place not in undone
        )
        kept = {c.id: upto for c, upto in [(parent, cluster.cut), *_lineage(parent)[1:]]}
        lost = [
            f"revision {revision} of {older}: {o.kind.value} {o.key}"
            for older, upto in _lineage(before)
            for o, revision in ((o, o.header.revision) for o in older.acks if o.header)
            if kept.get(older.id, 0) < revision <= (upto if limit is None else min(upto, limit))
        ]
        if not lost:
            return []
        words = "nothing was said to be lost"
        if limit is not None:
            words = f"only what came after revision {limit} was said to be lost"
        sentence = f"cluster {cluster} lacks {len(lost)} acknowledged writes, and {words}"
        return [Finding(Verdict.LOST, sentence, cluster.first, shorten(lost))]


def _lineage(cluster: Cluster) -> list[tuple[Cluster, float]]:
    """Return this cluster and its ancestors, each with the last revision that was inherited."""
    found: list[tuple[Cluster, float]] = [(cluster, math.inf)]
    while cluster.parent is not None:
        found.append((cluster.parent, cluster.cut))
        cluster = cluster.parent
    return found


def _describe(kv: records.KV | None) -> str:
    return f"{kv.value} (mod {kv.mod_revision})" if kv is not None else "nothing"


def machines(facts: Facts, bounds: Bounds) -> list[Finding]:
    """Check the machines' final records and data, and that only one cluster still responds."""
    history = facts.history
    found: list[Finding] = []
    there = [m for m in history.machines if m.reachable]
    newest = max(there, key=lambda m: (m.number, m.confirmed), default=None)
    if newest is not None and newest.number:
        for machine in there:
            found += [
                Finding(Verdict.RECORDS, sentence, history.ended)
                for sentence in _wrong(machine, newest)
            ]
    ids = {m.cluster_id: m.unit for m in there if m.etcd_running and m.cluster_id}
    for probe in history.probes:
        if probe.answered and probe.cluster_id and probe.at >= history.ended - bounds.quiet:
            ids[probe.cluster_id] = probe.unit
    if len(ids) > 1:
        listed = ", ".join(f"{id_:x} on {unit}" for id_, unit in ids.items())
        sentence = f"{len(ids)} clusters run at the end: {listed}"
        found.append(Finding(Verdict.RECORDS, sentence, history.ended))
    return found


def _wrong(machine: records.Machine, newest: records.Machine) -> list[str]:
    """Return the problems of one machine, compared with the newest record on any machine."""
    problems: list[str] = []
    if machine.etcd_running and machine.data_token and machine.data_token != newest.token:
        problems.append(
            f"{machine.unit} runs data of generation {machine.data_generation} "
            f"({machine.data_token}), and generation {newest.number} is committed"
        )
    if not machine.removed and machine.number < newest.number:
        problems.append(
            f"{machine.unit} knows generation {machine.number}, and not {newest.number}"
        )
    if not machine.removed and machine is newest and not machine.confirmed:
        problems.append(f"generation {machine.number} is neither confirmed nor rolled back")
    return problems
