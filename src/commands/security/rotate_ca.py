"""The `rotate-ca` action: show the certificates, restarts and clients affected, and start."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

from cluster.ca import rotation
from cluster.model import rotation_record
from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from hook.access import record as access_record
from hook.backups.manager import EXPORT_KEY
from hook.certificates import operator_clients, trust_state
from hook.context.unit import Node
from hook.reconcile import fast_path
from relations.peer.relation import Peers
from tls import certificate
from values import durations, juju_run, plurals


@registry.action("rotate-ca")
def _rotate_ca(host: ActionHost, domain: str, confirm: bool) -> dict[str, Any]:
    host.require_leader()
    node = host.node
    if problem := blocking_reason(node.peers, domain):
        raise ActionError(f"{problem}. Nothing was changed")
    planned = describe_rotation(node, domain)
    related = host.charm.db.related or host.charm.etcd_clients.related
    if not (
        related
        or operator_clients.valid_certificates(node)
        or access_record.may_have_unrecorded(node)
    ):
        planned.pop("client-restarts", None)
    if domain == rotation_record.CLIENT and host.charm.db.related:
        planned["clients"] += "\nThe db relation gets new certificates automatically"
    if domain == rotation_record.CLIENT and (remote := host.charm.db.cross_model_relation_ids):
        planned["warning"] = cross_model_warning(remote)
    if domain == rotation_record.CLIENT and node.peers.state().get(EXPORT_KEY):
        planned["standby"] = (
            "The export lacks the new CA's key. Once the rotation has started, run "
            f"{juju_run.quoted(node.unit, 'export-credentials')}, and replace your saved copy "
            "and any standby's secret"
        )
    if not confirm:
        command = juju_run.command(node.unit, f"rotate-ca domain={domain} confirm=true")
        return {**planned, "message": "Nothing was changed", "run": command}
    node.peers.rotate(domain)
    fast_path.reconcile_soon(node)
    return {
        **planned,
        "message": "The rotation has started. Follow the progress with juju status",
    }


def blocking_reason(peers: Peers, domain: str) -> str:
    """Return why this CA in particular cannot be rotated now, or "" if it can be."""
    if any(record.domain == domain for record in peers.rotations()):
        return f"The {domain} CA is being replaced already. See juju status for the current stage"
    if peers.authorities() is None:
        return "Juju does not find the secret with the cluster's CAs. See juju status"
    return ""


def describe_rotation(node: Node, domain: str) -> dict[str, Any]:
    """Return the effects of a rotation, as action results."""
    names = trust_state.certificates_signed_by(node.certificates, domain)
    count = sum(unit.alive for unit in node.peers.units())
    effects = {
        "certificates": (
            f"Each unit will replace these certificates: {', '.join(names)}. "
            "That step needs no restart"
        ),
        "restarts": (
            f"{2 * count}: each member restarts once to trust the new CA, and once more to stop "
            "trusting the old CA. Members restart one at a time, the raft leader last"
        ),
    }
    if domain == rotation_record.PEER:
        return {
            **effects,
            "clients": "none: no client is affected, because only etcd members use this CA",
        }
    now = time.time()
    issued = [
        f"{each.name}, {plurals.count(int((now - each.issued_at) // certificate.DAY), 'day')} "
        f"old, serial {each.serial}"
        for each in operator_clients.valid_certificates(node)
    ]
    overlap = node.settings.authority_overlap
    restart = (
        "A client that reads its CA only at start loses access unless you restart it, even if it "
        "is related. Restart it when juju status asks for that. The option authority-overlap "
        f"gives you {_duration(overlap)} for that"
    )
    return {**effects, "clients": _describe_clients(issued, overlap), "client-restarts": restart}


def _duration(overlap: float) -> str:
    return durations.format_seconds(max(overlap, rotation.RELATION_DELAY))


def cross_model_warning(relation_ids: Sequence[int]) -> str:
    """Return what to check before a client CA rotation, given cross-model `db` relations."""
    relations = ", ".join(f"db:{each}" for each in relation_ids)
    return (
        f"This rotation can lock out related applications in other models ({relations}). On Juju "
        "4, such an application may keep reading old credentials from an etcd unit that was "
        "removed with --force. To check, run `juju show-unit CONSUMER/0` in the application's "
        "model. If related-units lists a removed etcd unit, remove the relation and add it again "
        "before the rotation."
    )


def _describe_clients(issued: list[str], overlap: float) -> str:
    """Return which clients need a new certificate, and by when. `overlap` is in seconds."""
    if not issued:
        return "none: no certificate from generate-client-certificates is valid"
    return "\n".join(
        (
            "Once every member trusts the new CA, run generate-client-certificates again for each "
            f"certificate below.\nThe option authority-overlap gives you {_duration(overlap)} "
            f"for that, and juju status shows the deadline.",
            *issued,
        )
    )
