"""Check that no status or error suggests a destructive command while a healthy cluster exists."""

import collections
import re

from integration.consistency.judge_clusters import Facts
from integration.consistency.judge_verdicts import Bounds, Finding, Verdict

_DESTRUCTIVE = re.compile(
    r"juju run \S+ (recover|restore)\b|remove-unit\b[^`.;]*--force"
    r"|no unit has the cluster's data|no unit has data left",  # The latter is in old revisions.
    re.IGNORECASE,
)

_REPLACEMENT = re.compile(
    r"(\S+)-(\d+) is not responding\. [^`;]* `juju remove-unit --force \1/\2`, then `juju add-unit"
)
"""Replacing the one member that is reported down loses nothing while the others take writes."""

_IF_LOST = re.compile(r"lost for good, first preview a recovery with `juju run \S+ recover`")
"""A unit that is cut off cannot know of a quorum. The preview changes nothing."""


def advice(facts: Facts, bounds: Bounds) -> list[Finding]:
    """Find destructive advice that was given to a healthy cluster, or stayed after an outage."""
    found: list[Finding] = []
    healthy = _healthy_periods(facts, bounds)
    for at, until, who, text in _messages(facts):
        if not _DESTRUCTIVE.search(_IF_LOST.sub("", _REPLACEMENT.sub("", text))):
            continue
        why = ""
        for begin, end in healthy:
            if begin <= at - bounds.before and at + bounds.after <= end:
                why = f"a cluster acknowledged writes from {begin:.3f} to {end:.3f}"
            elif min(end, until) - max(begin, at) >= bounds.advice:
                why = (
                    f"it was shown until {until:.3f}, and a cluster was healthy since {begin:.3f}"
                )
        if why:
            message = f"{who} suggests a command that loses data: {text}"
            found.append(Finding(Verdict.ADVICE, message, at, (why,)))
    return found


def _messages(facts: Facts) -> list[tuple[float, float, str, str]]:
    """Return (start, end, source, text) for each status and each failed action."""
    history = facts.history
    found = [(a.at, a.at, a.unit or a.action, a.text) for a in history.announcements if a.failed]
    units: dict[str, list[tuple[float, str]]] = collections.defaultdict(list)
    for status in history.statuses:
        units[status.unit].append((status.at, status.message))
    for unit, statuses in units.items():
        statuses.sort()
        ends = [at for at, _ in statuses[1:]] + [history.ended]
        found += [
            (at, until, unit, text) for (at, text), until in zip(statuses, ends, strict=True)
        ]
    return sorted(found)


def _healthy_periods(facts: Facts, bounds: Bounds) -> list[tuple[float, float]]:
    """Return the periods in which one cluster acknowledged writes without a pause."""
    spans: list[tuple[float, float]] = []
    for cluster in facts.clusters:
        times = [o.answered or 0 for o in cluster.acks]
        begin = 0
        for place in range(1, len(times) + 1):
            if place == len(times) or times[place] - times[place - 1] > bounds.pause:
                spans.append((times[begin], times[place - 1]))
                begin = place
    return spans
