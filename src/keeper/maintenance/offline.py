"""Defragment this unit's member offline, after a last check that the cluster can spare it."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import errors
from cluster.maintenance import policy
from cluster.maintenance.model import Defragment, Situation, State
from etcd.admin import compact_defrag, lease_locks
from etcd.admin.defrag_request import Stage
from etcd.server import offline_defrag
from keeper.maintenance import survey

if TYPE_CHECKING:
    from etcd.client.api import Client

# Seconds for the last check. The rest of the lock's time is for systemd to begin stopping etcd.
_CHECK_TIMEOUT = lease_locks.STOP.ttl / 2
_OBSTACLES = {
    State.NO_DISK_SPACE: (Stage.FAILED, "its disk has no room for a second copy of the database"),
    State.DEGRADED: (Stage.FAILED, "another member is not ready"),
    State.HELD: (Stage.DECLINED, "a pause or another operation forbids a restart"),
    State.BUSY: (Stage.DECLINED, "it would miss too many writes if it were stopped"),
}


def serve_request(client: Client, url: str, now: Situation, paused: bool) -> tuple[Stage, str]:
    """Act on a request from the `defrag` action. Return the outcome and its reason."""
    decision = policy.decide_requested(now, paused=paused)
    if not isinstance(decision.step, Defragment):
        return _OBSTACLES[decision.state]
    try:
        if decision.step.successor:
            client.move_leader(decision.step.successor)
        defragment(client, url)
    except errors.EtcdError as error:
        return Stage.FAILED, str(error)
    return Stage.DONE, ""


def defragment(client: Client, url: str) -> tuple[int, int, float]:
    """Return the database's size in bytes before and after, and the seconds that it took.

    Raises:
        errors.EtcdError: the member must keep running, or the defragmentation failed.
    """
    with lease_locks.acquire(client, lease_locks.STOP, 2 * lease_locks.STOP.ttl) as held:
        began = time.monotonic()
        found = survey.take_survey(client, client.status(url))
        spare = policy.can_stop_one((found.own, *found.others))
        if not (held and spare) or time.monotonic() - began > _CHECK_TIMEOUT:
            raise errors.EtcdError("the member was left running, because another is not ready")
        offline_defrag.run(compact_defrag.estimate_timeout(found.own.size))
        after = compact_defrag.await_reads(client, url)
    return found.own.size, after, time.monotonic() - began
