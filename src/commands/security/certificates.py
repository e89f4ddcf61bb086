"""The `certificates` action: this unit's certificates, and the CAs that it knows."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from msgspec import structs

from backup import keeper_files
from commands.framework import registry
from commands.framework.result import CommandResult
from etcd.admin import formatting
from tls import deadline, inventory, store

if TYPE_CHECKING:
    from commands.framework.action_base import ActionHost


@registry.action("certificates")
def _certificates(host: ActionHost) -> CommandResult:
    found = list_certificates(host.node.certificates)
    now = time.time()
    if near := deadline.announced(keeper_files.SECRETS.read().deadlines, now):
        text = "\n".join(each.describe(now) for each in near)
        found = structs.replace(found, results={"deadlines": text})
    return found


def list_certificates(cert_store: store.Store) -> CommandResult:
    """List this unit's certificates and the CAs that it knows."""
    found = inventory.read(cert_store, time.time())
    rows = [
        (
            each["name"],
            each["subject"] or "-",
            each["issuer"] or "-",
            " ".join(each["usages"]) or "any",
            each["ends"].partition(" ")[0],
            str(each["days"]),
        )
        for each in found
    ]
    columns = ("NAME", "SUBJECT", "ISSUER", "USAGES", "EXPIRES", "DAYS")
    return CommandResult(formatting.format_table(columns, rows), found, output_key="certificates")
