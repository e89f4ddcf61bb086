"""Plans the inverse of a revert.

A revert writes a key only if no client has written it after the revision `until`. So the state at
`until` has everything that the revert replaced, and lacks every key that the revert created. A key
goes back to that state if its last write is in the revert's journal.
"""

from __future__ import annotations

from collections.abc import Container

import progress
from backup.admin import diff
from backup.admin.undelete.ordering import WritePosition
from backup.admin.undelete.plan import SkipReason, UndeletePlan
from backup.admin.undelete.planner import PastState, PlanFindings
from backup.admin.undelete.selection import Selection
from etcd.client import bulk
from etcd.client.api import Client


def plan_undo(
    plan: UndeletePlan,
    selection: Selection,
    before: PastState,
    cluster: Client,
    reverted: Container[int],
) -> PlanFindings:
    """Fill an empty plan. `before` is the state at `until`, and `reverted` the journal.

    Raises:
        errors.CompactedError: the server of `before` compacted that revision meanwhile.
        errors.EtcdError: a server did not respond.
    """
    findings = PlanFindings()
    usable_leases = bulk.lease_ids(cluster.transport) | {0}
    prefixes = {
        *selection.prefixes(before.server, before.revision),
        *selection.prefixes(cluster, 0),
    }
    with progress.phase("Comparing keys"):
        for prefix in sorted(prefixes):
            earlier = bulk.iter_prefix(before.server.transport, prefix, before.revision)
            present = bulk.iter_prefix(cluster.transport, prefix, consistent=False)
            for key, then, now in diff.differences(earlier, present, leases=True):
                if not selection.restores(key):
                    continue
                if now is None or now.mod_revision not in reverted:
                    plan.add_skipped(key, SkipReason.WRITTEN_LATER)
                    continue
                if then is None:
                    entry = bulk.NewKey(key, now.value, 0, now.mod_revision, deletes=True)
                elif then.lease in usable_leases:
                    entry = bulk.NewKey(key, then.value, then.lease, now.mod_revision)
                    findings.size += len(key) + len(then.value)
                else:
                    plan.add_skipped(key, SkipReason.LEASE_EXPIRED)
                    continue
                # In reverse order, Kubernetes objects are deleted before their owners.
                plan.add(entry, WritePosition(0, -now.mod_revision))
    return findings
