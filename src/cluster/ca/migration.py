"""Decides when members may present a server certificate from a different external CA.

etcd reads its certificate on each handshake, so the change needs no restart. But from then on, a
client that does not trust the new CA cannot connect. The leader therefore tracks each CA through
four stages:

1. The new certificate is held back. Every unit adds the new CA to the bundle that it publishes,
   and reports that it has.
2. All units publish the CA. Related applications get time to run their hooks. People who were
   issued a client certificate with the old bundle have until `authority-overlap` has passed to get
   a new one. An `etcd-client` application in another model must confirm that it has read the CA.
3. Clients trust the CA, and members present the new certificate.
4. No member presents the old certificate. Its CA stays published for `authority-overlap`, and is
   then dropped.

The cluster's own CA is always in every bundle. If a member's certificate expires before stage 3,
the member presents one from the cluster's own CA instead.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping

import msgspec
from msgspec import structs

from cluster.analysis import wording
from cluster.model.rotation_record import Overlap, describe_unconfirmed
from values import juju_run

RELATION_DELAY = 60.0
"""Seconds that related applications have to read a CA once every unit has published it."""
PUBLISH_TIMEOUT = 300.0
"""Seconds after which `finish-rotation` may skip a unit that has not published a CA."""
MAX_TRACKED = 32
"""The largest number of CAs that the leader tracks."""


class TrackedCA(msgspec.Struct, frozen=True):
    """The leader's stored record of one external CA. Times are Unix seconds by the leader's clock.

    Attributes:
        published_at: the time since which every unit has published the CA, or 0 if some unit has
            not published it yet.
        trusted: clients trust it, so members may present certificates that it signed.
        unused_since: the time since which no unit has needed the CA, or 0 if one still needs it.
        relation: the ID of the `certificates` relation that last provided the CA, or None if that
            is unknown. Earlier charm revisions did not record it.
    """

    pem: str
    first_seen: int = msgspec.field(name="begun")
    published_at: int = msgspec.field(default=0, name="everywhere")
    trusted: bool = msgspec.field(default=False, name="learnt")
    unused_since: int = msgspec.field(default=0, name="idle")
    relation: int | None = None


class PublishingUnit(msgspec.Struct, frozen=True):
    """A unit that publishes a CA bundle to clients, or soon will.

    Attributes:
        published: SHA-256 of each CA in the bundle that it publishes.
        presented: SHA-256 of each external CA in the chain of its server certificate.
    """

    name: str
    published: frozenset[str] = frozenset()
    presented: frozenset[str] = frozenset()


class Context(msgspec.Struct, frozen=True):
    """The inputs that decide how fast a migration may proceed.

    Attributes:
        units: the live units that have published anything.
        applications: whether related applications have received a CA bundle.
        issued_at: the issue time, in Unix seconds, of each client certificate that was issued to a
            person and is still trusted.
        overlap: how long clients have to start trusting a new CA.
        now: the time in Unix seconds.
    """

    units: tuple[PublishingUnit, ...]
    applications: bool
    issued_at: tuple[float, ...]
    overlap: Overlap
    now: float


def update_tracked(
    known: Mapping[str, TrackedCA], needed: Mapping[str, str], context: Context
) -> dict[str, TrackedCA]:
    """On the leader, return the updated record of each CA, keyed by SHA-256.

    `needed` has the PEM of each CA that signed a certificate that a unit presents or has received.
    """
    found: dict[str, TrackedCA] = {}
    for fingerprint in (*needed, *(each for each in known if each not in needed)):
        record = known.get(fingerprint) or TrackedCA(needed[fingerprint], int(context.now))
        updated = _update_ca(fingerprint, record, needed, context)
        if updated is not None and len(found) < MAX_TRACKED:
            found[fingerprint] = updated
    return found


def _update_ca(
    fingerprint: str, before: TrackedCA, needed: Collection[str], context: Context
) -> TrackedCA | None:
    """Return the CA's updated record, or None if it can be dropped."""
    now = int(context.now)
    # Clients need no time to trust a CA that members already use, such as the first CA.
    in_use = before.trusted or any(fingerprint in unit.presented for unit in context.units)
    unused_since = 0 if fingerprint in needed else min(before.unused_since or now, now)
    if unused_since and (not in_use or context.overlap.is_over(unused_since, now)):
        return None
    published_at = min(before.published_at, now)  # another leader's clock may be ahead
    if not published_at and not unpublished_units(fingerprint, context):
        published_at = now
    elif not published_at and context.overlap.ended >= before.first_seen + PUBLISH_TIMEOUT:
        published_at = min(int(context.overlap.ended), now)
    trusted = in_use or bool(published_at and now >= _trusted_at(published_at, context))
    return structs.replace(
        before, published_at=published_at, trusted=trusted, unused_since=unused_since
    )


def unpublished_units(fingerprint: str, context: Context) -> list[str]:
    """Return the units that do not publish this CA yet."""
    return [unit.name for unit in context.units if fingerprint not in unit.published]


def _count_issued_before(published_at: float, context: Context) -> int:
    """Return how many client certificates were issued before all units published a new CA.

    `published_at` is the Unix time since which all units have published that CA.
    """
    return sum(made <= published_at for made in context.issued_at)


def _trusted_at(published_at: int, context: Context) -> float:
    """Return the Unix time from which clients are assumed to trust a CA.

    `published_at` is the time since which all units have published the CA.
    """
    if published_at <= context.overlap.ended:
        return published_at
    if context.overlap.awaits_confirmation(published_at):
        return math.inf
    delay = RELATION_DELAY if context.applications else 0.0
    if _count_issued_before(published_at, context):
        delay = max(delay, context.overlap.lasts)
    return published_at + delay


def next_change_in(known: Mapping[str, TrackedCA], context: Context) -> float | None:
    """Return the seconds until the next waiting period of a CA migration ends, or None.

    At that time, either clients are assumed to trust a new CA, or an unused CA can be dropped.
    None means that no such period is running.
    """
    due = [
        _trusted_at(a.published_at, context)
        for a in known.values()
        if a.published_at and not a.trusted
    ]
    due += [a.unused_since + context.overlap.lasts for a in known.values() if a.unused_since]
    soonest = min(due, default=math.inf)
    return max(soonest - context.now, 0.0) + 1.0 if soonest < math.inf else None


def may_present(
    root: str,
    presented: Collection[str] | None,
    known: Mapping[str, TrackedCA],
    units: Collection[PublishingUnit],
    *,
    bootstrapped: bool,
) -> bool:
    """Return whether a unit may present a certificate whose chain ends at `root`.

    `root` is a SHA-256. `presented` has the CAs in the chain of the unit's current certificate, or
    is None if it has none. Only a `bootstrapped` cluster can have clients.
    """
    if not bootstrapped or (root in known and known[root].trusted):
        return True
    if presented is None:  # a new unit may present whatever the members already present
        return any(root in unit.presented for unit in units)
    return root in presented


def may_sign_clients(record: TrackedCA | None, relation: int, *, trusted_now: bool) -> bool:
    """Return whether `trust-client-authority` covers a CA that `relation` does not provide now.

    It covers an earlier root of the same provider, so that clients have time to renew. It never
    covers the CA of a removed relation. A CA of unknown origin keeps the trust that it has.
    """
    if record is None or record.relation is None:
        return trusted_now
    return record.relation == relation


def describe_unused(names: Collection[str], until: float, application: str) -> str:
    """Return the status note about CAs that are still published but no longer used.

    The last of them is dropped at the Unix time `until`.
    """
    end = wording.format_time(until)
    return (
        f"CA {', '.join(sorted(names))} is no longer used, but stays in the clients' CA bundle "
        f"until {end}. Restart clients that trust no other CA. To remove it now, run "
        f"{juju_run.quoted(application, 'finish-rotation')}"
    )


def describe_wait(
    root: str, known: Mapping[str, TrackedCA], context: Context, application: str
) -> str:
    """Return the status note that says why a new certificate is held back.

    `root` is the SHA-256 of its root CA.
    """
    waiting = "New server certificate is not in use yet"
    finish = juju_run.quoted(application, "finish-rotation")
    record = known.get(root)
    if record is None:
        return f"{waiting}: waiting for the leader to record the new CA"
    if not record.published_at:
        units = unpublished_units(root, context)
        message = (
            f"{waiting}: waiting for {', '.join(units) or 'the leader'} to send clients the new CA"
        )
        late = units and context.now >= record.first_seen + PUBLISH_TIMEOUT
        return f"{message}. If a unit is lost, skip it with {finish}" if late else message
    if context.overlap.awaits_confirmation(record.published_at):
        note = describe_unconfirmed(context.overlap.unconfirmed, "the new CA", finish)
        return f"{waiting}: {note}"
    count = _count_issued_before(record.published_at, context)
    if not count or record.published_at <= context.overlap.ended:
        return (
            f"{waiting}: related applications get one minute to load the new CA first. Restart "
            "clients that read their CA only at start"
        )
    listed = juju_run.quoted(application, "list-client-certificates")
    return (
        f"{waiting}: the new CA is missing from {count} issued client "
        f"bundle{'s' if count > 1 else ''}. Find their names with {listed}, issue them again, "
        f"restart the clients, then run {finish}. Otherwise the "
        "charm switches when authority-overlap has passed"
    )
