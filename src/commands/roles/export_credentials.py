"""The `export-credentials` action: what a standby at a second site needs from its primary."""

from __future__ import annotations

from typing import Any

from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from hook.reconcile import fast_path
from hook.standby import export as exports
from hook.standby import publishing

_PARTIAL = (
    "the records of clients are too large for the export, so the standby reads them from the "
    "remote. If it runs an earlier charm revision than this application, refresh it"
)


@registry.action("export-credentials")
def _export_credentials(host: ActionHost) -> dict[str, Any]:
    host.require_leader()
    node = host.node
    backups = host.charm.build_backups(host.node)
    if backups.refusal:
        raise ActionError(f"Nothing was exported, because {backups.refusal}")
    if not backups.archives:
        raise ActionError(
            "A standby needs scheduled backups and the archive. Nothing was exported. Turn on "
            "whichever of backup-interval, archive and archive-interval is off"
        )
    complete = publishing.record_export(host.charm.model, node, backups.folder)
    export = complete.bounded()
    warnings = complete.warnings + [_PARTIAL] * export.partial
    node.peers.set_secret(exports.SECRET, {"export": export.to_text()})
    fast_path.reconcile_soon(node)
    secret = host.charm.model.get_secret(label=exports.SECRET).get_info().id
    short = secret.rpartition("/")[2].removeprefix("secret:")
    return {
        "secret-id": short,
        "folder": export.folder,
        "copy": {"cmd": f"(umask 077; juju show-secret {short} --reveal > etcd-export.txt)"},
        **({"warning": "\n".join(warnings)} if warnings else {}),
    }
