"""Decides which keys a related application may get without the operator's consent: its own.

etcd does not record who wrote a key. So the keys under a prefix count as those of the application
that was last granted it, even after its relation is gone.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cluster.access.model import (
    CHARM_PREFIX,
    AccessGrant,
    AccessRequest,
    AccessView,
    Permission,
    PrefixOwner,
)

MAX_OWNERS = 200
"""How many prefixes are remembered. An application needs consent to return to an earlier one."""


def list_foreign_ranges(view: AccessView, request: AccessRequest) -> list[tuple[bytes, bytes]]:
    """Return the start and end of each range that must be empty before a request is granted."""
    prefix = request.prefix
    if view.etcd is None or request.certificate is None or not (prefix and prefix.isprintable()):
        return []
    user = request.certificate.user
    own = [grant.prefix for grant in view.record.grants if grant.relation == request.relation]
    own += [
        owner.prefix
        for owner in _list_owners(view)
        if (owner.application == request.application if owner.application else owner.user == user)
    ]
    if prefix.startswith((*own, *view.shared_prefixes)):
        return []
    start, end, _ = Permission.for_prefix(prefix)
    ranges: list[tuple[bytes, bytes]] = []
    inner = (each for each in (*own, CHARM_PREFIX) if each.startswith(prefix))
    for skipped in sorted(map(Permission.for_prefix, inner)):
        ranges.append((start, skipped.key))
        start = max(start, skipped.range_end)
    return [(first, last) for first, last in (*ranges, (start, end)) if first < last]


def update_owners(view: AccessView, grants: Iterable[AccessGrant]) -> tuple[PrefixOwner, ...]:
    """Return the new `AccessRecord.owners`. A grant ends all claims of others to its keys."""
    names = {request.relation: request.application for request in view.requests}
    granted = [PrefixOwner(g.prefix, names[g.relation]) for g in grants if names.get(g.relation)]

    def is_replaced(owner: PrefixOwner) -> bool:
        others = (each.prefix for each in granted if each.application != owner.application)
        return owner in granted or any(_overlap(owner.prefix, each) for each in others)

    kept = (owner for owner in _list_owners(view) if not is_replaced(owner))
    return tuple(dict.fromkeys((*kept, *granted)))[-MAX_OWNERS:]


def _list_owners(view: AccessView) -> Iterator[PrefixOwner]:
    """Yield the recorded owners, and those that only the charm's roles in etcd name.

    Restored data and a promoted standby have such roles, and so does a certificate with a prefix.
    """
    yield from view.record.owners
    related = view.record.relation_users
    for user, permissions in sorted(view.etcd.permissions.items()) if view.etcd else ():
        for each in sorted(permissions) if user not in related else ():
            prefix = each.key.decode(errors="replace")
            if prefix.isprintable() and each == Permission.for_prefix(prefix):
                yield PrefixOwner(prefix, user=user)


def _overlap(one: str, other: str) -> bool:
    return one.startswith(other) or other.startswith(one)
