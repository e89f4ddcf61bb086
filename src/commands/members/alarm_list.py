"""The `alarm-list` action: etcd's active alarms."""

from __future__ import annotations

from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult


@registry.shared("alarm-list", "alarm list")
def alarm_list(host: Host) -> CommandResult:
    """List the active alarms."""
    with host.client() as client:
        alarms = client.alarms()
    records = [{"member": f"{alarm.member_id:x}", "alarm": alarm.kind} for alarm in alarms]
    lines = [f"{alarm.kind} on {alarm.member_id:x}" for alarm in alarms]
    text = "\n".join(lines) or "no active alarms"
    return CommandResult(text, records, {"alarms": text})
