"""Hook tools for relations, databags and the goal state."""

import time
import uuid
from typing import Any

from minijuju.agent import toolkit
from minijuju.model import errors, records
from minijuju.model.rules import relations


@toolkit.tool("relation-ids", form="smart")
def relation_ids(call: toolkit.Call) -> list[str]:
    """List the IDs of an endpoint's relations. A relation hook can omit the endpoint."""
    name = call.word(0)
    hook = call.context.hook
    if not name and hook and hook.relation is not None:
        name = hook.name.rsplit("-relation-", 1)[0]
    if not name:
        raise toolkit.UsageError("no endpoint name specified")
    return call.context.relation_ids(name)


@toolkit.tool("relation-list", values="r relation", switches="app", form="smart")
def relation_list(call: toolkit.Call) -> Any:
    """List the remote units that have joined, or print the remote application."""
    relation_id = call.relation()
    if call.flags.get("app"):
        relation = call.context.relation(relation_id)
        return relation.other(call.context.unit.application).application
    return call.context.members(relation_id)


@toolkit.tool("relation-get", values="r relation", switches="app", form="smart")
def relation_get(call: toolkit.Call) -> Any:
    """Print the databag of a unit or an application, or one key of it."""
    relation_id = call.relation()
    key = call.word(0)
    target = call.word(1)
    hook = call.context.hook
    if not target and hook and hook.relation is not None:
        target = hook.remote_app if call.flags.get("app") else hook.remote_unit
    if not target:
        raise errors.JujuError("no unit id specified")
    if call.flags.get("app"):
        target = target.split("/", 1)[0]
    data = call.context.read_databag(relation_id, target)
    return data if key in ("", "-") else data.get(key)


@toolkit.tool("relation-set", values="r relation file", switches="app")
def relation_set(call: toolkit.Call) -> None:
    """Change the local databag when the hook succeeds."""
    relation_id = call.relation()
    changes = toolkit.parse_settings(call, call.words)
    call.context.write_databag(relation_id, changes, app=bool(call.flags.get("app")))


@toolkit.tool("relation-model-get", values="r relation", form="smart")
def relation_model_get(call: toolkit.Call) -> dict[str, str]:
    """Print the remote application's model.

    That is this model, unless the model option `minijuju-remote-applications` lists exactly one of
    the relation's two applications. Both sides then see another UUID.
    """
    call.context.check_not_dropped(call.relation())
    state = call.context.state
    if not relations.crosses_models(state, call.context.relation(call.relation())):
        return {"uuid": state.uuid}
    return {"uuid": str(uuid.uuid5(uuid.NAMESPACE_OID, state.uuid))}


@toolkit.tool("goal-state", form="yaml")
def goal_state(call: toolkit.Call) -> dict[str, Any]:
    """Print the expected units of this application and of related applications."""
    context, state = call.context, call.context.state
    application = context.unit.application
    shown: dict[str, Any] = {}
    for relation in state.relations_of(application):
        if relation.peer:
            continue
        other = relation.other(application).application
        here = shown.setdefault(relation.end(application).name, {})
        status = "suspended" if relation.suspended else "joined"
        life = status if relation.life == records.ALIVE else "dying"
        here[other] = {"status": life, "since": _since(relation.created)}
        here.update(_goal_units(state.units_of(other)))
    return {"units": _goal_units(state.units_of(application)), "relations": shown}


def _goal_units(units: list[records.Unit]) -> dict[str, Any]:
    return {
        unit.name: {
            "status": "dying" if unit.life != records.ALIVE else unit.workload.current,
            "since": _since(unit.workload.since),
        }
        for unit in units
    }


def _since(at: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%SZ", time.gmtime(at))
