"""The `member-list` action: etcd's members, and the zones of their units."""

from __future__ import annotations

from cluster.analysis import zones
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import formatting


@registry.shared("member-list", "member list")
def member_list(host: Host) -> CommandResult:
    """List etcd's members, with the availability zones of their units."""
    with host.client() as client:
        found = client.observe().members
        units = host.config.units
    zone_of = zones.by_member(found, units)
    warning = zones.warning(found, units)
    text = formatting.member_table(found, zone_of) + (f"\nWarning: {warning}" if warning else "")
    records = [
        {**record, "zone": zone_of.get(member.id)}
        for member, record in zip(found, formatting.member_records(found), strict=True)
    ]
    return CommandResult(text, records, {"warning": warning} if warning else {}, "members")
