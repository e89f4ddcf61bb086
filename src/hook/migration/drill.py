"""Converts a drill of release 2.1 or earlier, which signed for its clients with production's CA.

Its members run, so they must trust the drill's own CA before anything is signed with it. The first
stage of a rotation does that, with a rolling restart. The rotation then ends early, and its new CA
becomes `CA.drill`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from backup.schedule import Schedule
from cluster.model.rotation_record import CLIENT, RotationStage
from hook.context import config_rollout, inheritance, resolution
from hook.migration import pending

if TYPE_CHECKING:
    from relations.peer.relation import Peers

_NOT_STARTED = "not-started"


def record_drill(peers: Peers) -> None:
    """Record that a promoted standby is a drill, if it left no order and takes no backups."""
    record = peers.role_record()
    is_promoted = record.primary and (peers.generation() or peers.proposal())
    if is_promoted and not (record.drill or record.promotion or _takes_backups(peers)):
        peers.set_role_record(record.promote(None))
        peers.set_state(pending.DRILL_CA, _NOT_STARTED)


def _takes_backups(peers: Peers) -> bool:
    in_force = resolution.parse_record(peers.state().get(config_rollout.IN_FORCE, ""))
    interval = in_force.get(inheritance.INTERVAL)
    return interval is None or bool(Schedule.parse(str(interval)).interval)


def separate_client_ca(peers: Peers) -> None:
    """Take the next step towards the drill's own CA. Until it has that, this step stays due."""
    if not (awaited := peers.state().get(pending.DRILL_CA)):
        return
    cas = peers.require_authorities()
    rotation, successor = cas.client.rotation, cas.client.successor
    if cas.client.drill or not peers.role_record().drill:
        peers.set_state(pending.DRILL_CA, "")
    elif rotation is None:  # An earlier rotation may be production's, and lead to its CA.
        peers.rotate(CLIENT)
        (started,) = (each for each in peers.rotations() if each.domain == CLIENT)
        peers.set_state(pending.DRILL_CA, started.new)
    elif successor and (rotation.new, rotation.stage) == (awaited, RotationStage.MIGRATE_CLIENTS):
        peers.replace_authorities(structs.replace(cas, client=cas.client.for_drill(successor)))
        peers.set_state(pending.DRILL_CA, "")
