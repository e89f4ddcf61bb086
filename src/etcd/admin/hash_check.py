"""Whose keys are wrong, where etcd only says that its members hold different ones."""

from __future__ import annotations

import collections
import contextlib

import errors
from cluster.model import view
from cluster.model.view import Alarm, Member
from etcd.client import responses
from etcd.client.api import Client
from etcd.client.comparison import Comparison
from etcd.faults import consistency

_CATCH_UP = 10.0  # seconds for a member to apply the entries before the alarm


class UndecidedError(errors.EtcdError):
    """No member was found wrong, and none was changed; the sentence says why."""


def compare(online: Client) -> tuple[Member, ...]:
    """Name the members that no majority agrees with: arm the CORRUPT alarm of each of them.

    To be called while `view.UNNAMED` is armed, which is disarmed then: nobody writes meanwhile,
    so all members with correct data have the same revision and hash.

    Returns:
        The members that were named; none when all agree after all.

    Raises:
        UndecidedError: no majority agrees, or a member does not answer.
        errors.EtcdError: etcd does not answer.
    """
    voters = [m for m in online.members().members if not m.learner]
    urls = {m.id: m.client_urls[0] for m in voters if m.client_urls}
    # A member that has served a linearizable read has applied everything up to the alarm. Any
    # difference after that is divergence, in the revision as much as in the hash.
    caught_up = online.read_revisions(urls, _CATCH_UP)
    hashes: dict[int, responses.HashKV] = {}
    for member_id in caught_up:
        with contextlib.suppress(errors.EtcdError):
            hashes[member_id] = _hash(online, urls[member_id])
    silent = [m.name or f"{m.id:x}" for m in voters if m.id not in hashes]
    if view.UNNAMED not in online.alarms():
        return ()  # It was disarmed meanwhile, so writes may explain a difference.
    counted = collections.Counter(hashes.values())
    right, agree = counted.most_common(1)[0] if counted else (None, 0)
    if agree <= len(voters) // 2:
        details = Comparison(tuple(voters), {}, hashes=hashes).describe()
        raise UndecidedError(
            f"Members hold different data, and no majority agrees: {details}. Nothing was changed"
        )
    wrong = tuple(m for m in voters if m.id in hashes and hashes[m.id] != right)
    if silent and not wrong:
        raise UndecidedError(f"{', '.join(silent)} did not report the hash of its keys")
    for member in wrong:
        online.arm(Alarm(member.id, view.UNNAMED.kind))
    online.disarm(view.UNNAMED)
    return wrong


def _hash(online: Client, url: str) -> responses.HashKV:
    """Hash of all that a member holds: it reads its whole database, however slow its disk is."""
    size = online.status(url).db_size
    return online.hash_kv(url, timeout=consistency.hash_timeout(size))
