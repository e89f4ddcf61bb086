"""The `list-client-certificates` action: the certificates that operators have issued."""

from __future__ import annotations

import time
from collections.abc import Sequence

from cluster.analysis import wording
from commands.framework import registry
from commands.framework.action_base import ActionHost
from commands.framework.result import CommandResult
from etcd.admin import formatting
from hook.certificates import deadlines, operator_clients
from tls.issued import IssuedCertificate


@registry.action("list-client-certificates")
def _list_client_certificates(host: ActionHost) -> CommandResult:
    node = host.node
    now = time.time()
    scrapers = operator_clients.scraper_certificates(node, expired=True)
    states = [
        *operator_clients.certificate_states(node, expired=True),
        *((each, "metrics-only") for each in scrapers),
    ]
    unreplaced = deadlines.list_unreplaced(node)
    shown = [
        (each, state if each.expires_at > now else "expired")
        for each, state in states
        if each.expires_at > now or each in unreplaced
    ]
    return build_result(shown)


def build_result(shown: Sequence[tuple[IssuedCertificate, str]]) -> CommandResult:
    """Return the result for certificates and their states. Only the JSON has every field."""
    records = [
        {
            "serial": each.serial,
            "common-name": each.name,
            "made": wording.format_time(each.issued_at),
            "ends": wording.format_time(each.expires_at),
            "unit": each.unit,
            "state": state,
        }
        for each, state in shown
    ]
    rows = [
        (
            each.serial,
            each.name,
            time.strftime("%Y-%m-%d", time.gmtime(each.issued_at)),
            time.strftime("%Y-%m-%d %H:%M", time.gmtime(each.expires_at)),
            state,
        )
        for each, state in shown
    ]
    columns = ("SERIAL", "COMMON NAME", "ISSUED", "EXPIRES (UTC)", "STATE")
    table = formatting.format_table(columns, rows)
    return CommandResult(table, records, output_key="certificates")
