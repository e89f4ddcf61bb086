"""The `restore` command: start the restore, or do a dry run, and describe it."""

from __future__ import annotations

import logging
import urllib.parse
from collections.abc import Mapping
from typing import Any

import ops
from msgspec import structs

from backup.restore import firewall, peer_transfer
from cluster.model.generation import Generation, RemoteBackup, SharedFile, UnitSnapshot
from cluster.modes import table
from commands.framework import action_base, parameters, registry
from commands.framework.action_base import ActionError, ActionHost, CharmInterface
from commands.recovery import restore_params, restore_source
from commands.recovery.restore_source import RestoreSource
from etcd.offline import snapshot
from hook.access import record, restores
from hook.backups.sources import RestoreSources
from hook.context.unit import Node
from hook.lifecycle import admin_command
from hook.reconcile import fast_path
from hook.restore import local_file, propose, sharing
from hook.standby import orders
from values import juju_run
from values.juju_run import format_params

log = logging.getLogger(__name__)

_STATE_NOTES = {
    "authentication": "authentication will be on, with the restored users, passwords and roles",
    "alarms": "the restored data has an active alarm, which the charm disarms after the restore",
}
# etcd does not respond to a request with a login token from before the restore.
_LOGIN_ADVICE = "afterwards, restart each client that logs in with a password"
_AUTH_KEPT = (
    "authentication is off in the restored data, but the charm keeps it on. The leader creates "
    "the charm's users again within seconds. Create again any that you added by hand since"
)
_UNSIGNED = (
    "the backup's manifest was not signed by this application, so check that the restored data is "
    "what you expect"
)


@registry.action("restore")
def restore_cluster(host: ActionHost, **_: Any) -> dict[str, str]:
    """Replace all data with a backup, a point in time or a file."""
    host.require_leader()
    params = host.params
    results = run(host.charm, params)
    if params["dry-run"]:
        given = parameters.without_defaults(host.action, {**params, "dry-run": False})
        action = " ".join(("restore", *format_params(restore_params.pin_source(given, results))))
        results["run"] = juju_run.command(host.application, action)
    return results


def run(charm: CharmInterface, params: Mapping[str, Any]) -> dict[str, str]:
    """Start a restore on the Juju leader, or only describe it if `dry-run` is set.

    Return the action's results.

    Raises:
        errors.Error: the restore was not started, and nothing was changed.
    """
    node = charm.build_node()
    # Reading a large snapshot file takes a long time, so keep the Juju leadership lease meanwhile.
    with (
        charm.peers.tracking_leadership(),
        restore_source.open_source(charm, node, params) as found,
    ):
        source = _apply_authentication(node, found)
        if params.get(admin_command.CONFIRMED_KEY, source.fingerprint) != source.fingerprint:
            raise ActionError(
                "the data to restore has changed since you confirmed it. Nothing was changed. Try "
                "again"
            )
        proposal = propose.build_proposal(
            node,
            source.detail,
            known=lambda: RestoreSources(charm.build_backups(node)).highest_revision(),
            keep=params["target"],
            skip_backup=params["skip-backup"],
        )
        lost = source.file.warning if source.file else ""
        # The test is indirect, so it does not prevent a restore, which is safe to attempt.
        blocked = _describe_firewall(proposal)
        if blocked and params.get("dry-run"):
            raise ActionError(f"The dry run found that {blocked}. Nothing was changed")
        warnings = (blocked, lost, *source.warnings)
        warning = "\n".join(filter(None, warnings))
        if params.get("dry-run") or params.get(admin_command.PREVIEW_KEY):
            results = _results(source, proposal, warning, "nothing was changed yet")
            if params.get(admin_command.PREVIEW_KEY):
                results["fingerprint"] = source.fingerprint
            return results
        _check_not_replaced(charm, node)
        if source.file:
            sharing.start_share(node, proposal, source.unpacked)
            local_file.keep_copy(node, source.file)
    # Make the next update-status hook do a full reconcile. Otherwise it could set the status back
    # to active.
    fast_path.invalidate()
    restores.manage_users_if_turned_on(node, source.detail)
    charm.peers.set_proposal(proposal)
    charm.peers.set_state("withdrawn", "")
    # A script that waits for active must not see the status from before the restore.
    charm.unit.status = ops.MaintenanceStatus(
        f"Preparing the restore: 0 of {len(proposal.initial_members)} units ready"
    )
    if warning:
        log.warning("Restoring generation %d: %s", proposal.number, warning)
    return _results(source, proposal, warning, "the restore has started, see juju status")


def _check_not_replaced(charm: CharmInterface, node: Node) -> None:
    role = charm.peers.role_record()
    if label := orders.find(charm.build_backups(node), role)[0]:
        charm.peers.set_role_record(role.replace(label))
        fast_path.reconcile_soon(node)
        raise ActionError(table.describe_refusal("restore", node.mode, node.application))


def _describe_firewall(proposal: Generation) -> str:
    """Return a message if the other units probably cannot fetch the proposal's file, or ""."""
    if not isinstance(proposal.detail, SharedFile) or not proposal.detail.url:
        return ""
    urls = {each.unit: each.peer_url for each in proposal.initial_members}
    blocked = firewall.find_blocked(urls, urllib.parse.urlsplit(proposal.detail.url).port or 0)
    if not blocked:
        return ""
    return (
        f"a firewall blocks the ports for copying the file between units ({', '.join(blocked)}), "
        f"which would cancel the restore. {peer_transfer.OPEN_PORTS}"
    )


def _apply_authentication(node: Node, source: RestoreSource) -> RestoreSource:
    """Return the source with the state of authentication that the restore must leave."""
    before = source.detail
    detail = structs.replace(before, extra_state=restores.extra_state_after(node, before))
    kept = restores.has_authentication(detail) and not restores.has_authentication(before)
    notes = (*source.notes, _AUTH_KEPT) if kept else source.notes
    stored = record.read_record(node.peers)
    has_unknown_users = restores.has_authentication(detail) and not stored.managed_since
    if stored.passwords:
        notes += (f"{_LOGIN_ADVICE}: {', '.join(sorted(stored.passwords))}",)
    elif has_unknown_users and snapshot.NO_PASSWORDS not in detail.extra_state.split(","):
        notes += (_LOGIN_ADVICE,)
    return structs.replace(source, detail=detail, notes=notes)


def _results(
    source: RestoreSource, proposal: Generation, warning: str, state: str
) -> dict[str, str]:
    detail = source.detail
    high = proposal.detail.first_revision
    backup = detail if isinstance(detail, RemoteBackup) else None
    carried = detail.extra_state.split(",")
    sentences = [
        *action_base.label_warnings(warning),
        *source.notes,
        *(sentence for word, sentence in _STATE_NOTES.items() if word in carried),
        _UNSIGNED if backup and backup.authentic == "no" else "",
        f"all current data is replaced, and new revisions start above {high}",
        state,
    ]
    results = {
        "generation": str(proposal.number),
        "revision": str(detail.revision),
        "units": ",".join(initial_member.unit for initial_member in proposal.initial_members),
        "authentication": "on" if "authentication" in carried else "off",
        "message": "\n".join(filter(None, sentences)),
    }
    if isinstance(detail, (RemoteBackup, UnitSnapshot)):
        results |= {"backup-id": detail.id, "backup-time": restore_source.backup_time(detail.id)}
    if source.left_out is not None:
        results["left-out"] = str(source.left_out)
    if warning:
        results["warning"] = warning
    return results
