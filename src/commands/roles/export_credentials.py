"""The `export-credentials` action: the one file that brings a lost cluster back."""

from __future__ import annotations

from typing import Any

from msgspec import structs

from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from hook.reconcile import fast_path
from hook.standby import export as exports
from hook.standby import kept_export, publishing

_FILE = "etcd-export.txt"
_LARGE_SECRETS_SINCE = "3.6.9"  # see `exports.MAX_LENGTH`
_NO_ARCHIVE = (
    "scheduled backups or the archive are off, so a recovery or a standby gets only the newest "
    "backup"
)
_TOO_LARGE = (
    f"the remotes' settings do not fit into a secret of Juju before {_LARGE_SECRETS_SINCE}, so "
    "the export lacks them. Keep them too, and give them to a new application as rclone-config"
)


@registry.action("export-credentials")
def _export_credentials(host: ActionHost) -> dict[str, Any]:
    host.require_leader()
    node, model = host.node, host.charm.model
    backups = host.charm.build_backups(node)
    if backups.refusal:
        raise ActionError(f"Nothing was exported, because {backups.refusal}")
    current = publishing.record_export(model, node, backups.folder)
    remotes = publishing.read_remotes(backups)
    warnings = current.warnings + [_NO_ARCHIVE] * (not backups.archives)
    export = structs.replace(current, remotes=remotes).bounded()
    if len(export.to_text()) > exports.MAX_LENGTH and model.juju_version < _LARGE_SECRETS_SINCE:
        export = structs.replace(export, remotes=structs.replace(remotes, settings=()))
        warnings.append(_TOO_LARGE)

    node.peers.set_secret(exports.SECRET, {"export": export.to_text()})
    if node.peers.secret(exports.OLD_SECRET):
        node.peers.set_secret(exports.OLD_SECRET, {"export": current.bounded().to_text()})
    kept_export.record(node.peers, kept_export.ExportContents.from_export(current, remotes))
    fast_path.reconcile_soon(node)

    secret = model.get_secret(label=exports.SECRET).get_info().id
    short = secret.rpartition("/")[2].removeprefix("secret:")
    # A command that fails must not empty the file that the operator has.
    save = f"juju show-secret {short} --reveal > {_FILE}.new && mv {_FILE}.new {_FILE}"
    return {
        "secret-id": short,
        "folder": export.folder,
        "copy": {"cmd": f"(umask 077; {save})"},
        **({"warning": "\n".join(warnings)} if warnings else {}),
    }
