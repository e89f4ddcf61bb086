"""Identify the corrupt members when etcd's CORRUPT alarm names no member."""

from __future__ import annotations

import contextlib

import errors
from cluster.model import view
from cluster.model.view import Alarm, Member
from etcd.admin import blocking_calls
from etcd.client import responses
from etcd.client.api import Client
from etcd.client.comparison import Comparison

_CATCH_UP = 10.0  # seconds for a member to apply the entries before the alarm


class UndecidedError(errors.EtcdError):
    """The corrupt members could not be identified. No alarm was changed."""


def identify_corrupt_members(client: Client) -> tuple[Member, ...]:
    """Raise a CORRUPT alarm for each member that differs from the majority, and return them.

    Call this while the alarm `view.UNATTRIBUTED_CORRUPT` is active. That alarm blocks writes, so
    all members with correct data have the same revision and hash. It is disarmed on success. The
    result is empty if all members agree.

    Raises:
        UndecidedError: no majority of members agrees; or all members that responded agree, but a
            member did not respond.
        errors.EtcdError: etcd does not respond.
    """
    voters = [m for m in client.members().members if not m.learner]
    urls = {m.id: m.client_urls[0] for m in voters if m.client_urls}
    # A member that has served a linearizable read has applied every entry up to the alarm. After
    # that, a different revision or a different hash means that the member has diverged.
    caught_up = client.read_revisions(urls, _CATCH_UP)
    hashes: dict[int, responses.HashKV] = {}
    for member_id in caught_up:
        with contextlib.suppress(errors.EtcdError):
            hashes[member_id] = blocking_calls.hash_keys(client, urls[member_id])
    unresponsive = [m.name or f"{m.id:x}" for m in voters if m.id not in hashes]
    if view.UNATTRIBUTED_CORRUPT not in client.alarms():
        return ()  # The alarm was disarmed meanwhile, so new writes may explain a difference.
    comparison = Comparison(tuple(voters), revisions={}).with_hashes(hashes)
    if not any(map(comparison.hash_confirmed, hashes)):
        raise UndecidedError(
            f"Members hold different data, and no majority agrees: {comparison.describe()}. "
            "Nothing was changed"
        )
    wrong = tuple(m for m in voters if m.id in comparison.diverged)
    if unresponsive and not wrong:
        raise UndecidedError(
            f"Cannot identify the corrupt member, because {', '.join(unresponsive)} did not "
            "report the hash of its keys"
        )
    for member in wrong:
        client.arm(Alarm(member.id, view.UNATTRIBUTED_CORRUPT.kind))
    client.disarm(view.UNATTRIBUTED_CORRUPT)
    return wrong
