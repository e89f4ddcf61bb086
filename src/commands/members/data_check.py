"""The part of `health` that names members whose comparison with the others is overdue."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import errors
from backup.catalog import listing
from etcd.faults import check_reports

if TYPE_CHECKING:
    from etcd.admin.health import Health
    from etcd.client.api import Client


def describe_overdue(client: Client, health: Health, own: str, now: float) -> str:
    """Return a line for each member whose check is overdue. `own` names this unit's member."""
    lines: list[str] = []
    report = check_reports.read()
    if seconds := report.overdue(now):
        late = listing.format_duration(seconds)
        lines.append(f"the check of {own}'s data is overdue by {late}: {report.cause}")
    with contextlib.suppress(errors.EtcdError):  # `health` reports an outage itself.
        lines += (
            f"the check of {m.name}'s data is overdue. Run `health` on its unit to see why"
            for m in health.members
            if health.quorum and m.name != own and check_reports.is_announced(client, m.id)
        )
    return "\n".join(lines)
