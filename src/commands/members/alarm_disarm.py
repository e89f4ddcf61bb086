"""The `alarm-disarm` action: clear etcd's alarms."""

from __future__ import annotations

from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import compact_defrag
from etcd.server import config as etcd_config
from values import plurals


@registry.shared("alarm-disarm", "alarm disarm")
def alarm_disarm(host: Host) -> CommandResult:
    """Disarm all alarms, unless a database is still full."""
    with host.client() as client:
        count = compact_defrag.disarm(client, etcd_config.max_request())
    text = f"{plurals.count(count, 'alarm')} disarmed"
    return CommandResult(text, {"disarmed": count}, {"disarmed": str(count)})
