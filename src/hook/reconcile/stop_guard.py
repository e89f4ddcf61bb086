"""Take this unit's healthy member out of service safely, for a restart or a removal.

The planner has decided that the cluster can spare the member. This module adds two things. It
holds the stop lock, so that no keeper stops another member for a defragmentation at the same time.
And it stops a member before its removal: etcd lets the requests of a stopping member finish, but
fails those of a removed member.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import errors
from cluster.analysis import absence, queries
from cluster.analysis.absence import Absence
from cluster.maintenance import blocking
from cluster.model import steps
from etcd.admin import lease_locks
from etcd.server import service

if TYPE_CHECKING:
    from collections.abc import Generator

    from cluster.model.view import Member, View
    from hook.context.unit import Node


@contextlib.contextmanager
def guard(node: Node, step: steps.Step, view: View) -> Generator[None]:
    """Surround the execution of a step that was planned from `view`.

    Raises:
        errors.EtcdError: another member is being stopped. The step must be planned again.
    """
    own = queries.own_member(view)
    if own is None or not needs_lock(step, view, own) or node.takeover:
        yield
        return
    removes = isinstance(step, steps.RemoveMember)
    with node.client(others=True) as client, lease_locks.acquire(client, lease_locks.STOP) as held:
        if not held or not absence.may_be_away(client.observe().members, own, Absence.STOP):
            raise errors.EtcdError("Waiting for another member, which is restarting or leaving")
        try:
            if removes:
                service.stop()
            yield
        except errors.EtcdError:
            if removes:
                service.start()
            raise


def needs_lock(step: steps.Step, view: View, own: Member) -> bool:
    """Return whether the step takes this unit's member away while a keeper may take another."""
    match step:
        case steps.Restart():  # A keeper never stops a member with a small database.
            applies = not all(blocking.is_allowed(m.size) for m in view.etcd.members or ())
        case steps.RemoveMember(member_id=member_id):
            # Units that leave together would wait for each other, and their hooks could time out.
            alone = all(unit.alive or unit.name == view.me for unit in view.units)
            applies = alone and own.id == member_id
        case _:
            return False
    # A keeper stops a member only in a fully healthy cluster.
    healthy = absence.may_be_away(view.etcd.members or (), own, Absence.DEFRAG)
    return applies and healthy and absence.counts_for_quorum(own) and not view.etcd.alarms
