"""The `defrag` action: give the free space in the members' databases back to the disk."""

from __future__ import annotations

import contextlib

from backup import create
from cluster.model.view import Member
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import compact_defrag, drain, formatting
from etcd.datadir.root import DataRoot
from etcd.server import service

_COLUMNS = ("MEMBER", "ID", "DB SIZE BEFORE", "AFTER", "RECLAIMED", "SECONDS")


@registry.shared("defrag", "defrag MEMBER")
def defrag(host: Host, member: str) -> CommandResult:
    """Defragment the members one at a time, the raft leader last."""
    # No hook can run during an action, so the members cannot be taken out of the load balancer.
    drained = contextlib.nullcontext if host.in_action else drain.drained
    local = host.config.member
    root = service.configured_data_root()
    free = {local: DataRoot(root).free_bytes()} if root else {}

    def lock(each: Member) -> contextlib.AbstractContextManager[bool]:
        if each.name != local:
            return contextlib.nullcontext(True)
        # A backup may be reading from this unit's member.
        return create.member_lock(create.LOCK, compact_defrag.SNAPSHOT_WAIT)

    balancer = ""
    if host.in_action and drain.is_balanced():
        balancer = (
            "The load balancer keeps sending clients to each member while this action "
            "defragments it. To avoid that, run `sudo etcd-admin defrag` on a unit instead"
        )
        host.say(balancer)
    with host.client() as client:
        done = compact_defrag.defragment(
            client, member, lock, host.say, free, drained, compact_defrag.SNAPSHOT_WAIT
        )
    results = {"reclaimed": str(sum(each.reclaimed for each in done))}
    if warning := ". ".join(filter(None, (compact_defrag.describe_blocking(done), balancer))):
        results["warning"] = warning
    records: list[dict[str, object]] = []
    rows: list[tuple[str, ...]] = []
    for each in done:
        names = {"member": each.member.name, "id": f"{each.member.id:x}"}
        sizes = {"before": each.before, "after": each.after, "reclaimed": each.reclaimed}
        records.append({**names, **sizes, "seconds": round(each.seconds, 3)})
        shown = map(formatting.format_size, sizes.values())
        rows.append((*names.values(), *shown, f"{each.seconds:.1f}"))
    return CommandResult(formatting.format_table(_COLUMNS, rows), records, results, "members")
