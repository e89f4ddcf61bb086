"""Whether the network between the learner and the voters allows a promotion.

Raft works as long as one of two members can connect to the other, so a learner behind a one-way
firewall can catch up and look healthy. But a member opens its own connection to send a snapshot,
and to forward a lease renewal to the raft leader. Leases would therefore expire after an election.
"""

from __future__ import annotations

from cluster.analysis import queries, wording
from cluster.model.view import Link, Service, View

WAIT = 30.0
"""Seconds until a failing link is reported, or a link that cannot be observed is accepted."""


def _unverified(view: View) -> list[Link]:
    """Return the learner's unverified links, except those to a member whose address has changed.

    Such a member is unreachable until it registers its new URL, which only a voter does.
    """
    learner = queries.learner(view)
    if learner is None or not view.etcd.unverified_links:
        return []
    moved = {
        member.id
        for member in view.etcd.members or ()
        if (unit := queries.unit_of(view, member)) and queries.has_moved(member, unit)
    }
    return [
        link
        for link in view.etcd.unverified_links
        if learner.id in (link.source, link.target) and link.target not in moved
    ]


def _timer_key(link: Link) -> str:
    return f"link:{link.source}:{link.target}:{'failing' if link.observed else 'unknown'}"


def timer_keys(view: View) -> list[str]:
    """Return the key of a timer for each unverified link. None runs while this learner is down."""
    links = _unverified(view)
    down = view.etcd.service is not Service.RUNNING
    if links and down and queries.own_member(view) == queries.learner(view):
        return []
    return [_timer_key(link) for link in links]


def _is_overdue(view: View, link: Link) -> bool:
    return view.elapsed(_timer_key(link)) > WAIT


def allow_promotion(view: View) -> bool:
    """Return whether every link works, or has been impossible to observe for `WAIT` seconds."""
    return all(not link.observed and _is_overdue(view, link) for link in _unverified(view))


def lacks_only_dead_voters(view: View) -> bool:
    """Return whether there are unverified links, and each involves a voter that is down."""
    down = {m.id for m in queries.voters(view) if not m.healthy}
    links = _unverified(view)
    return bool(links) and all(down & {link.source, link.target} for link in links)


def describe_failure(view: View) -> str:
    """Return the learner's status if a link has failed for `WAIT` seconds, otherwise ""."""
    failed = [link for link in _unverified(view) if link.observed and _is_overdue(view, link)]
    if not failed:
        return ""
    members = {member.id: member for member in view.etcd.members or ()}
    target = members[failed[0].target]
    sources = [wording.member_label(members[x.source]) for x in failed if x.target == target.id]
    advice = "Check for a firewall or a proxy"
    if not target.learner and not target.healthy:
        advice += f". If {wording.member_label(target)} is down, bring it back or remove its unit"
    return (
        f"Still a learner: {wording.join_names(sorted(sources))} cannot connect to the peer port "
        f"{target.peer_urls[0].removeprefix('https://')}. {advice}"
    )
