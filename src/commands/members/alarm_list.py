"""The `alarm-list` action: etcd's active alarms."""

from __future__ import annotations

from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import formatting


@registry.shared("alarm-list", "alarm list")
def alarm_list(host: Host) -> CommandResult:
    """List the active alarms."""
    with host.client() as client:
        alarms = client.alarms()
    records = [{"member": f"{alarm.member_id:x}", "alarm": alarm.kind} for alarm in alarms]
    text = formatting.format_alarms(alarms)
    return CommandResult(text, records, {"alarms": text})
