"""What an operator is told before an authority is replaced: certificates, restarts, clients."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from cluster.model import rotation_record
from hook.certificates import operator_clients, trust_state
from hook.context.unit import Node
from tls import certificate

if TYPE_CHECKING:
    from collections.abc import Sequence


def why_not(node: Node, domain: str) -> str:
    """Why the rotation of an authority cannot begin now, "" where it can."""
    if any(record.domain == domain for record in node.peers.rotations()):
        return f"the {domain} authority is being replaced already: juju status names the stage"
    record = node.peers.generation()
    if record is None or node.peers.authorities() is None:
        return "there is no cluster yet: wait until it is healthy"
    if not record.confirmed or node.peers.proposal() is not None:
        return "a restore or a recovery is under way: wait for its end"
    upgrade = node.peers.upgrade()
    if upgrade is not None and upgrade.phase.open:
        return f"{upgrade.verb} is under way: wait for its end"
    return ""


def plan(node: Node, domain: str) -> dict[str, Any]:
    """What the rotation takes, as results of the action."""
    names = trust_state.signed(node.certificates, domain)
    count = sum(unit.alive for unit in node.peers.units())
    found = {
        "certificates": f"{', '.join(names)} on each of {count} units, without a restart",
        "restarts": f"{2 * count}: each member twice, one at a time, the raft leader last",
    }
    if domain == rotation_record.PEER:
        return {**found, "clients": "none: only members know this authority"}
    now = time.time()
    handed = [
        f"{one.name}, {int((now - one.made) // certificate.DAY)} days old, serial {one.serial}"
        for one, state in operator_clients.states(node)
        if state == "believed"
    ]
    return {**found, "clients": _clients(handed, node.settings.authority_overlap)}


def cross_model_warning(relation_ids: Sequence[int]) -> str:
    """Return what to check before a client CA rotation, given cross-model `db` relations."""
    relations = ", ".join(f"db:{each}" for each in relation_ids)
    return (
        f"Consumers in other models ({relations}) can be locked out by this rotation. On Juju 4 "
        "they may still read the old credentials of a unit that was removed with --force. In each "
        "consumer's model, run `juju show-unit CONSUMER/0`. If related-units lists a removed etcd "
        "unit, remove the relation and add it again before the rotation."
    )


def _clients(handed: list[str], overlap: float) -> str:
    """Who wants a new certificate, and when."""
    if not handed:
        return "none: nobody was handed a certificate, and applications on db follow by themselves"
    return "\n".join(
        (
            "run generate-client-certificates anew for each of these once every member believes "
            f"the new authority: there are {overlap / 3600:g} hours for that (authority-overlap), "
            "juju status says until when; applications on db follow by themselves",
            *handed,
        )
    )
