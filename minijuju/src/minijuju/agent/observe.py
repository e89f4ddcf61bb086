"""Collect the controller state from which `resolver` decides a unit's next hook or task."""

import hashlib
import json
from typing import Any

from minijuju.model import records
from minijuju.model.rules import leases, relations, resolver, secrets
lazy from minijuju.model import store


def _hash(value: Any) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]


def observe(
    state: store.ModelState,
    unit: records.Unit,
    *,
    command: bool = False,
    rebooted: bool = False,
    retry_due: bool = False,
    update_due: bool = False,
) -> tuple[resolver.Remote, float | None]:
    """Return the controller's state as one unit sees it.

    Also return the Unix time at which the unit's next secret rotation or expiry is due, or None.
    """
    application = state.applications[unit.application]
    meta = relations.unit_meta(state, unit)
    hooks, later = secrets.due_hooks(state, unit) if unit.state.installed else ([], None)
    upgrade = (unit.charm_url, unit.charm_modified_version) != (
        application.charm_url,
        application.charm_modified_version,
    )
    remote = resolver.Remote(
        dying=unit.life != records.ALIVE,
        application_dying=application.life != records.ALIVE,
        leader=leases.is_leader(state, unit),
        leader_settings_version=(
            application.leader_settings.version if state.behaviour.leader_settings else None
        ),
        resolved=unit.resolved,
        upgrade=upgrade and unit.state.deployed,
        force_upgrade=application.force_units,
        config_hash=_hash(meta.effective_config(application.config)),
        trust_hash=_hash(application.trust),
        address_hash=_hash(state.machines[unit.machine].address),
        relations={
            relation.id: _relation(state, relation, unit)
            for relation in state.relations_of(unit.application)
        }
        | _departing_relations(unit),
        storage={
            each.id: "lost" if each.attachment_lost else each.attachment
            for each in state.storage_of(unit.name)
        },
        secrets=hooks,
        task=next(
            (t.id for t in state.tasks if t.receiver == unit.name and t.status == "pending"), ""
        ),
        command=command,
        subordinates=bool(state.subordinates_of(unit.name)),
        rebooted=rebooted,
        retry_due=retry_due,
        update_due=update_due,
    )
    return remote, later


def _departing_relations(unit: records.Unit) -> dict[int, resolver.RemoteRelation]:
    """Return the dropped relations that run `relation-departed`. They look alive but empty."""
    return {
        number: resolver.RemoteRelation(
            id=number,
            endpoint=local.dropped.end(unit.application).name,
            remote_app=local.dropped.other(unit.application).application,
            app_version=local.app_version,
            in_scope=True,
        )
        for number, local in unit.state.relations.items()
        if local.dropped and local.departs and local.members
    }


def _relation(
    state: store.ModelState, relation: records.Relation, unit: records.Unit
) -> resolver.RemoteRelation:
    own, other = relation.end(unit.application), relation.other(unit.application)
    databag = relation.units.get(unit.name)
    host = unit.principal.rsplit("/", 1)[0]
    foreign = relation.scope == "container" and bool(host) and not relation.involves(host)
    return resolver.RemoteRelation(
        id=relation.id,
        endpoint=own.name,
        remote_app=other.application,
        peer=relation.peer,
        implicit=own.implicit,
        endpoint_known=relations.unit_meta(state, unit).endpoint(own.name) is not None
        and not foreign,
        alive=relation.active,
        members=relations.members(state, relation, unit),
        app_version=relation.apps[other.application].version,
        in_scope=bool(databag and databag.in_scope),
        runs_departed=relations.runs_departed(state, relation, unit.application),
    )
