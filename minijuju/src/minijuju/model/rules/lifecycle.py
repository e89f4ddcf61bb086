"""The removal of units, applications and machines.

Call these functions in a transaction. A unit is first marked as dying. Its agent notices, runs the
teardown hooks, and calls `remove_unit`. If the agent does not finish a forced removal in time, the
controller calls `force_remove_unit`.
"""

import time

from minijuju.model import records
from minijuju.model.rules import leases, relations, storage
lazy from minijuju.model import store


def destroy_unit(
    state: store.ModelState,
    unit: records.Unit,
    *,
    force: bool = False,
    no_wait: bool = False,
    destroy_storage: bool = False,
) -> None:
    """Mark a unit and its subordinates as dying. A unit that never started is removed at once."""
    unit.destroy_storage = unit.destroy_storage or destroy_storage
    if force:
        at = time.time() + (0 if no_wait else state.behaviour.force_seconds)
        unit.force_at = at if unit.force_at is None else min(at, unit.force_at)
    for subordinate in state.subordinates_of(unit.name):
        destroy_unit(state, subordinate, force=force, no_wait=no_wait)
    if unit.life == records.ALIVE:
        unit.life = records.DYING
        held = unit.principal or state.subordinates_of(unit.name) or state.storage_of(unit.name)
        unit.deleted_at_stop = state.behaviour.deletes_during_stop and not held
    if not unit.state.deployed and unit.agent.current == "allocating":
        remove_unit(state, unit)


def destroy_application(
    state: store.ModelState,
    application: records.Application,
    *,
    force: bool = False,
    no_wait: bool = False,
    destroy_storage: bool = False,
) -> None:
    """Mark an application as dying, together with its relations and units."""
    application.life = records.DYING
    application.destroy_storage = destroy_storage
    for relation in state.relations_of(application.name):
        if not relation.peer:
            relations.destroy(state, relation)
    for unit in state.units_of(application.name):
        destroy_unit(state, unit, force=force, no_wait=no_wait, destroy_storage=destroy_storage)
    remove_application_if_done(state, application.name)


def remove_unit(state: store.ModelState, unit: records.Unit) -> None:
    """Delete a unit's record, and remove its machine if no other unit is on it.

    The unit also leaves its relations, and loses its storage, secrets, tasks and leadership.
    """
    for relation in state.relations_of(unit.application):
        if unit.name in relation.units:
            relations.leave_scope(state, relation, unit.name)
    for instance in state.storage_of(unit.name):
        storage.mark_detached(state, instance)
    for secret in state.secrets:
        secret.consumers.pop(unit.name, None)
        secret.grants = [grant for grant in secret.grants if grant.target != unit.name]
        if secret.owner == unit.name:
            state.secrets.remove(secret.id)
    for task in state.tasks:
        if task.receiver == unit.name and not task.done:
            task.status, task.completed = "cancelled", time.time()
    leases.release(state, unit)
    state.units.remove(unit.name)
    remove_application_if_done(state, unit.application)
    if not unit.principal:
        remove_machine_if_empty(state, unit.machine)


def force_remove_unit(state: store.ModelState, unit: records.Unit) -> None:
    """Remove a unit and its subordinates at once, without running their hooks."""
    for subordinate in state.subordinates_of(unit.name):
        force_remove_unit(state, subordinate)
    remove_unit(state, unit)


def remove_application_if_done(state: store.ModelState, name: str) -> None:
    """Remove a dying application if it has no units and no relations to other applications."""
    application = state.applications.get(name)
    if application is None or application.life == records.ALIVE or state.units_of(name):
        return
    remaining = state.relations_of(name)
    if any(not relation.peer for relation in remaining):
        return
    for relation in remaining:
        state.relations.remove(relation.id)
    for secret in state.secrets:
        secret.grants = [grant for grant in secret.grants if grant.target != name]
        if secret.owner == name:
            state.secrets.remove(secret.id)
    for resource in state.resources:
        if resource.application == name:
            state.resources.remove(f"{name}/{resource.name}")
    state.applications.remove(name)


def remove_machine_if_empty(state: store.ModelState, machine: str) -> None:
    """Mark a machine as dead if it has no units left."""
    record = state.machines.get(machine)
    if record and not state.units_on(machine):
        record.life = records.DEAD


def remove_finished_applications(state: store.ModelState) -> None:
    """Remove each dying application whose units and relations are now all gone."""
    for application in state.applications:
        remove_application_if_done(state, application.name)
