"""Views of an application or a unit: its relations, options, actions and resources."""

from typing import Any

from minijuju.controller.views import charm_files
from minijuju.controller.views import status as status_views
from minijuju.machines import system
from minijuju.model import records, times
lazy from minijuju.model import store


def show_unit(
    state: store.ModelState, controller: Any = None, *, units: list[str], app: bool = False
) -> dict[str, Any]:
    """Return the output of `juju show-unit`: each unit and the relation data that it sees."""
    return {name: _unit_info(state, state.unit(name), app) for name in units}


def _unit_info(state: store.ModelState, unit: records.Unit, app: bool) -> dict[str, Any]:
    machine = state.machines.get(unit.machine)
    application = state.applications[unit.application]
    shown: dict[str, Any] = {
        "workload-version": unit.workload_version,
        "machine": unit.machine,
        "opened-ports": status_views.open_ports(unit),
        "public-address": machine.address if machine else "",
        "charm": unit.charm_url or application.charm_url,
        "leader": application.lease.holder == unit.name,
        "life": unit.life,
        "relation-info": [
            _relation_info(state, unit, relation, app)
            for relation in state.relations_of(unit.application)
        ],
    }
    return {
        key: value
        for key, value in shown.items()
        if value not in ("", []) or key in ("opened-ports", "leader")
    }


def _relation_info(
    state: store.ModelState, unit: records.Unit, relation: records.Relation, app: bool
) -> dict[str, Any]:
    own, other = relation.end(unit.application), relation.other(unit.application)
    app_databag = relation.apps.get(other.application)
    shown: dict[str, Any] = {
        "relation-id": relation.id,
        "endpoint": own.name,
        "related-endpoint": other.name,
        "application-data": dict(app_databag.data) if app_databag else {},
    }
    if app:
        return shown
    own_databag = relation.units.get(unit.name)
    shown["local-unit"] = {
        "in-scope": bool(own_databag and own_databag.in_scope),
        "data": dict(own_databag.data) if own_databag else {},
    }
    related = {
        name: {"in-scope": data.in_scope, "data": dict(data.data)}
        for name, data in sorted(relation.units.items())
        if name != unit.name
        and name.rpartition("/")[0] == other.application
        and data.in_scope
        and (relation.scope != "container" or _together(state, unit.name, name))
    }
    if related:
        shown["related-units"] = related
    return shown


def _together(state: store.ModelState, first: str, second: str) -> bool:
    one, two = state.units.get(first), state.units.get(second)
    if one is None or two is None:
        return False
    return one.principal == two.name or two.principal == one.name


def show_application(
    state: store.ModelState, controller: Any = None, *, applications: list[str]
) -> dict[str, Any]:
    """Return the output of `juju show-application`."""
    shown: dict[str, Any] = {}
    for name in applications:
        record = state.application(name)
        charm = state.charms[record.charm_url]
        metadata = charm_files.document(state, charm.url, "metadata.yaml")
        shown[name] = {
            "charm": charm.name,
            "base": record.base,
            "constraints": {"arch": system.architecture(), **record.constraints},
            "principal": not record.subordinate,
            "exposed": record.exposed,
            "remote": False,
            "life": record.life,
            "endpoint-bindings": charm_files.bindings(state, record, metadata),
            "units": {
                unit.name: _unit_info(state, unit, app=True) for unit in state.units_of(name)
            },
        }
    return shown


def config(state: store.ModelState, controller: Any = None, *, application: str) -> dict[str, Any]:
    """Return the output of `juju config`: each option's type, source, default and value."""
    record = state.application(application)
    options = charm_files.document(state, record.charm_url, "config.yaml").get("options") or {}
    settings: dict[str, Any] = {}
    for name, option in sorted(options.items()):
        default = option.get("default")
        entry: dict[str, Any] = {"type": _type(option.get("type", "string"))}
        if option.get("description"):
            entry["description"] = option["description"]
        if default is not None:
            entry["default"] = default
        if name in record.config:
            entry["source"], entry["value"] = "user", record.config[name]
        elif default is not None:
            entry["source"], entry["value"] = "default", default
        else:
            entry["source"] = "unset"
        settings[name] = entry
    trust = {
        "description": "Does this application have access to trusted credentials",
        "default": False,
        "source": "user" if record.trust else "default",
        "type": "bool",
        "value": record.trust,
    }
    return {
        "application": application,
        "application-config": {"trust": trust},
        "charm": state.charms[record.charm_url].name,
        "settings": settings,
    }


def _type(name: str) -> str:
    return {"integer": "int", "bool": "boolean"}.get(name, name)


def actions(
    state: store.ModelState, controller: Any = None, *, application: str
) -> dict[str, Any]:
    """Return the output of `juju actions`: each action's description and schema."""
    record = state.application(application)
    return {
        name: {
            "description": action.get("description") or "No description",
            "params": {
                key: action[key]
                for key in ("params", "required", "additionalProperties")
                if key in action
            },
        }
        for name, action in charm_files.document(state, record.charm_url, "actions.yaml").items()
        if isinstance(action, dict)
    }


def resources(
    state: store.ModelState, controller: Any = None, *, application: str
) -> dict[str, Any]:
    """Return the output of `juju resources`: each declared resource, and its upload if any."""
    record = state.application(application)
    declared = (
        charm_files.document(state, record.charm_url, "metadata.yaml").get("resources") or {}
    )
    uploaded = {
        upload.name: upload for upload in state.resources if upload.application == application
    }
    rows: list[dict[str, Any]] = []
    for name, resource in sorted(declared.items()):
        row: dict[str, Any] = {
            "resourceid": f"{application}/{name}",
            "name": name,
            "type": resource.get("type", "file"),
            "path": resource.get("filename", ""),
            "description": resource.get("description", ""),
            "revision": "-",
            "origin": "upload",
            "used": name in uploaded,
        }
        if name in uploaded:
            upload = uploaded[name]
            row.update(
                revision=str(upload.revision),
                fingerprint=upload.sha384,
                size=upload.size_bytes,
                timestamp=times.format_iso(upload.created),
            )
        rows.append(row)
    return {"resources": rows}
