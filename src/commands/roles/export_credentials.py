"""The `export-credentials` action: the one file that brings a lost cluster back."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from msgspec import structs

from backup.catalog import manifest
from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from hook.reconcile import fast_path
from hook.standby import export as exports
from hook.standby import kept_export, publishing
from hook.standby.kept_export import ExportContents
from values import juju_run

if TYPE_CHECKING:
    from collections.abc import Iterable

    from hook.context.unit import Node

_FILE = exports.FILE
_FIRST_READER = "2.2"  # the first release of the charm that reads `export_file.write`
_LARGE_SECRETS_SINCE = "3.6.9"  # see `exports.MAX_LENGTH`
_NO_ARCHIVE = (
    "scheduled backups or the archive are off, so a recovery or a standby gets only the newest "
    "backup"
)
_TOO_LARGE = (
    f"the remotes' settings do not fit into a secret of Juju before {_LARGE_SECRETS_SINCE}, so "
    "the export lacks them. Keep them too, and give them to a new application as rclone-config"
)
_NO_KEYS = "Juju cannot provide the keys that sign the backups now. Try again in a minute"


@registry.action("export-credentials")
def _export_credentials(host: ActionHost, saved: str = "") -> dict[str, Any]:
    host.require_leader()
    node, model = host.node, host.charm.model
    backups = host.charm.build_backups(node)
    if problem := backups.refusal or ("" if backups.keys else _NO_KEYS):
        raise ActionError(f"Nothing was {'checked' if saved else 'exported'}, because {problem}")
    remotes = publishing.read_remotes(backups)
    if saved:
        contents = ExportContents.from_export(exports.build(model, node, backups.folder), remotes)
        return _confirm_saved(node, contents, saved)

    current = publishing.record_export(model, node, backups.folder)
    warnings = current.warnings + [_NO_ARCHIVE] * (not backups.archives)
    export = structs.replace(current, remotes=remotes).bounded()
    if len(export.to_text()) > exports.MAX_LENGTH and model.juju_version < _LARGE_SECRETS_SINCE:
        export = structs.replace(export, remotes=structs.replace(remotes, settings=()))
        warnings.append(_TOO_LARGE)
    needed = sorted({path for each in remotes.settings for path in each.needed_files})
    warnings += [
        f"a remote needs the file {path}, which the export lacks. Keep that file too"
        for path in needed
    ]

    fingerprint = kept_export.record(node.peers, ExportContents.from_export(current, remotes))
    head = _build_head(node, export.folder, fingerprint, needed)
    node.peers.set_secret(exports.SECRET, {"export": export.to_text(head)})
    if node.peers.secret(exports.OLD_SECRET):
        # It lacks the remotes, so it must not pass for the export with that fingerprint.
        head = _build_head(node, export.folder, "none", ())
        node.peers.set_secret(exports.OLD_SECRET, {"export": current.bounded().to_text(head)})
    fast_path.reconcile_soon(node)

    secret = model.get_secret(label=exports.SECRET).get_info().id
    short = secret.rpartition("/")[2].removeprefix("secret:")
    return {
        "secret-id": short,
        "folder": export.folder,
        "fingerprint": fingerprint,
        "copy": {"cmd": _format_save_commands(node.application, short)},
        **({"warning": "\n".join(warnings)} if warnings else {}),
    }


def _build_head(
    node: Node, folder: str, fingerprint: str, needed: Iterable[str]
) -> list[tuple[str, str]]:
    """Return the lines that say what an export is. `needed` are the files that it lacks."""
    application, model, _ = node.peers.identity
    return [
        ("Cluster", f"{application} in the model {model}"),
        ("Folder", folder),
        ("Date", manifest.format_time(time.time())),
        ("Fingerprint", fingerprint),
        ("Needs", f"the etcd charm {_FIRST_READER} or later"),
        *(("Needs", f"the file {path}") for path in needed),
    ]


def _format_save_commands(application: str, secret: str) -> str:
    """Return the shell commands that save the export to a file, and report its fingerprint.

    `juju show-secret` exits with 0 even if the secret's backend fails. So the operator's file is
    replaced only by one that has the export's last line.
    """
    select = "sed -n 's/^ *//; /^-----BEGIN/,/^-----END/p'"
    saved = f"\"$(sed -n 's/^Fingerprint: //p' {_FILE})\""
    return (
        f"(umask 077; juju show-secret {secret} --reveal | {select} > {_FILE}.new)\n"
        f"grep -q '^-----END' {_FILE}.new && mv {_FILE}.new {_FILE}\n"
        + juju_run.command(application, f"export-credentials saved={saved}")
    )


def _confirm_saved(node: Node, now: ExportContents, saved: str) -> dict[str, Any]:
    if not kept_export.record_saved(node.peers, now, saved):
        command = juju_run.quoted(node.application, "export-credentials")
        raise ActionError(
            "That is not the fingerprint of a current export. Your file is out of date, or from "
            f"another cluster. Run {command}, and then the commands in its result"
        )
    fast_path.reconcile_soon(node)
    return {"message": "Your export is current. Keep it outside Juju and outside the bucket"}
