"""The view for `juju status`: the model, and its machines, applications, units and storage."""

import os
import time
from typing import Any

from minijuju.controller.views import charm_files
from minijuju.controller.views import models as model_views
from minijuju.machines import system
from minijuju.machines.container import network
from minijuju.model import formats, records, times
lazy from minijuju.model import store

_WORST_FIRST = ("error", "blocked", "maintenance", "waiting", "active", "terminated", "unknown")


def status(state: store.ModelState, controller: Any = None) -> dict[str, Any]:
    """Return the output of `juju status --format json`."""
    shown: dict[str, Any] = {
        "model": {
            "name": state.name,
            "type": "iaas",
            "controller": model_views.CONTROLLER,
            "cloud": model_views.CLOUD,
            "region": model_views.REGION,
            "version": state.behaviour.version,
            "model-status": _model_status(state),
            "sla": "unsupported",
        },
        "machines": machines(state),
        "applications": {
            application.name: _application_status(state, application)
            for application in state.applications
        },
    }
    for field in state.behaviour.omitted_status_fields:
        shown["model"].pop(field, None)
    if len(state.storage):
        shown["storage"] = storage(state)
    shown["controller"] = {"timestamp": times.format_for_status(time.time())[12:]}
    return shown


def machines(state: store.ModelState, controller: Any = None) -> dict[str, Any]:
    """Return the `machines` section of the status."""
    return {machine.id: _machine_status(state, machine) for machine in state.machines}


def _machine_status(state: store.ModelState, machine: records.MachineRecord) -> dict[str, Any]:
    lacks = state.behaviour.omitted_status_fields
    version = "" if "agent-version-of-machines" in lacks else state.behaviour.version
    addresses = [machine.address] if machine.address else []
    zone = f"availability-zone={machine.zone} " if machine.zone else ""
    shown: dict[str, Any] = {
        "juju-status": _format_status(machine.agent, version=version, life=_life(machine.life)),
        "hostname": machine.hostname,
        "dns-name": machine.address,
        "ip-addresses": addresses,
        "instance-id": machine.instance_id,
        "display-name": machine.instance_id,
        "machine-status": _format_status(machine.status),
        "modification-status": {
            "current": "idle",
            "since": times.format_for_status(machine.created),
        },
        "base": _base(machine.base),
        "network-interfaces": {
            network.INTERFACE: {
                "ip-addresses": addresses,
                "mac-address": machine.mac,
                "gateway": machine.gateway,
                "is-up": machine.agent.current == "started",
                "space": "alpha",
            }
        },
        "constraints": " ".join(
            f"{key}={value}"
            for key, value in {"arch": system.architecture(), **machine.constraints}.items()
        ),
        "hardware": f"arch={system.architecture()} cores={os.cpu_count() or 1} "
        f"{zone}virt-type=container",
    }
    if not addresses:
        del shown["network-interfaces"]
    if state.behaviour.status_life:
        shown["life"] = machine.life
    return {
        key: value for key, value in shown.items() if value not in ("", []) and key not in lacks
    }


def _application_status(
    state: store.ModelState, application: records.Application
) -> dict[str, Any]:
    charm = state.charms[application.charm_url]
    metadata = charm_files.document(state, charm.url, "metadata.yaml")
    units = state.units_of(application.name)
    version = next(
        (unit.workload_version for unit in reversed(units) if unit.workload_version), ""
    )
    shown: dict[str, Any] = {
        "charm": charm.url,
        "base": _base(application.base),
        "charm-origin": "local",
        "charm-name": charm.name,
        "charm-rev": charm.revision,
        "charm-version": charm_files.version(charm.directory),
        "exposed": application.exposed,
        "life": application.life if state.behaviour.status_life else _life(application.life),
        "application-status": _format_status(effective_application_status(state, application)),
        "relations": _relations(state, application.name),
        "subordinate-to": _principals(state, application),
        "units": {}
        if application.subordinate
        else {unit.name: _unit_status(state, unit) for unit in units},
        "version": version,
        "endpoint-bindings": charm_files.bindings(state, application, metadata),
    }
    return {key: value for key, value in shown.items() if value not in ("", [], {})}


def _base(text: str) -> dict[str, str]:
    name, _, channel = text.partition("@")
    return {"name": name, "channel": channel.partition("/")[0]}


def _relations(state: store.ModelState, application: str) -> dict[str, list[dict[str, str]]]:
    shown: dict[str, list[dict[str, str]]] = {}
    for relation in state.relations_of(application):
        end = relation.end(application)
        shown.setdefault(end.name, []).append(
            {
                "related-application": relation.other(application).application,
                "interface": end.interface,
                "scope": relation.scope,
            }
        )
    return dict(sorted(shown.items()))


def _principals(state: store.ModelState, application: records.Application) -> list[str]:
    if not application.subordinate:
        return []
    return sorted(
        {
            relation.other(application.name).application
            for relation in state.relations_of(application.name)
            if relation.scope == "container" and not relation.peer
        }
    )


def effective_application_status(
    state: store.ModelState, application: records.Application
) -> records.Status:
    """Return the status that the leader set, or else the worst status among the units."""
    if application.status is not None:
        return application.status
    found = [effective_workload_status(state, unit) for unit in state.units_of(application.name)]
    if not found:
        return records.Status("unknown", "", application.created)
    return min(found, key=lambda each: _rank(each.current))


def _rank(current: str) -> int:
    return _WORST_FIRST.index(current) if current in _WORST_FIRST else len(_WORST_FIRST)


def _unit_status(state: store.ModelState, unit: records.Unit) -> dict[str, Any]:
    application = state.applications[unit.application]
    machine = state.machines.get(unit.machine)
    shown: dict[str, Any] = {
        "workload-status": _format_status(effective_workload_status(state, unit)),
        "juju-status": _format_status(
            _effective_agent_status(state, unit), version=state.behaviour.version
        ),
        "life": unit.life if state.behaviour.status_life else _life(unit.life),
        "leader": application.lease.holder == unit.name,
        "upgrading-from": unit.charm_url
        if unit.charm_url and unit.charm_url != application.charm_url
        else "",
        "machine": "" if unit.principal else unit.machine,
        "open-ports": open_ports(unit),
        "public-address": machine.address if machine else "",
        "subordinates": {
            nested.name: _unit_status(state, nested) for nested in state.subordinates_of(unit.name)
        },
    }
    return {key: value for key, value in shown.items() if value not in ("", [], {}, False)}


def effective_workload_status(state: store.ModelState, unit: records.Unit) -> records.Status:
    """Return the workload status that `juju status` shows for a unit.

    That is the status that the charm set, unless a hook has failed or the agent is lost.
    """
    if unit.agent.current == "error":
        return records.Status("error", _hook_error_message(state, unit), unit.agent.since)
    if _is_lost(state, unit) and unit.workload.current not in ("error", "terminated"):
        message = f"agent lost, see 'juju show-status-log {unit.name}'"
        return records.Status("unknown", message, unit.agent.since)
    return unit.workload


def _is_lost(state: store.ModelState, unit: records.Unit) -> bool:
    machine = state.machines.get(unit.machine)
    down = machine is not None and machine.agent.current == "down"
    young = unit.agent.current == "allocating" or not unit.state.installed
    return unit.agent.current == "lost" or (down and not young)


def _hook_error_message(state: store.ModelState, unit: records.Unit) -> str:
    hook = unit.state.hook
    message = unit.agent.message or (f'hook failed: "{hook.name}"' if hook else "")
    relation = state.relations.get(hook.relation) if hook and hook.relation is not None else None
    if relation is None or " for " in message:
        return message
    other = relation.other(unit.application)
    return f"{message} for {other.application}:{other.name}"


def _effective_agent_status(state: store.ModelState, unit: records.Unit) -> records.Status:
    if _is_lost(state, unit):
        text = "agent is not communicating with the server"
        return records.Status("lost", text, unit.agent.since)
    if unit.agent.current == "error":
        return records.Status("idle", "", unit.agent.since)
    return unit.agent


def _format_status(status: records.Status, **extra: str) -> dict[str, Any]:
    shown: dict[str, Any] = {"current": status.current}
    if status.message:
        shown["message"] = status.message
    shown["since"] = times.format_for_status(status.since)
    shown.update({key: value for key, value in extra.items() if value})
    return shown


def _life(life: str) -> str:
    return "" if life == records.ALIVE else life


def open_ports(unit: records.Unit) -> list[str]:
    """Return a unit's distinct port ranges, such as `80-90/udp`, sorted by protocol."""
    ranges = {(port["protocol"], port["from"], port["to"]): port for port in unit.ports}
    return [formats.port_range(ranges[key]) for key in sorted(ranges)]


def storage(state: store.ModelState, controller: Any = None) -> dict[str, Any]:
    """Return the `storage` section of the status, or {} if the model has no storage."""
    if not len(state.storage):
        return {}
    instances: dict[str, Any] = {}
    filesystems: dict[str, Any] = {}
    for instance in sorted(state.storage, key=lambda each: each.id):
        attached = {
            "machine": instance.machine,
            "location": instance.location,
            "life": "dying" if instance.attachment == "detaching" else records.ALIVE,
        }
        units = {instance.owner: attached} if instance.owner else {}
        current = {"": "detached", "attaching": "pending"}.get(
            instance.attachment, instance.attachment
        )
        instances[instance.id] = {
            "kind": instance.kind,
            "life": _life(instance.life) or records.ALIVE,
            "status": {"current": current, "since": times.format_for_status(instance.since)},
            "persistent": instance.detachable and state.behaviour.persistent_storage,
        }
        filesystem: dict[str, Any] = {
            "provider-id": instance.id,
            "storage": instance.id,
            "pool": instance.pool,
            "size": instance.size,
            "life": _life(instance.life) or records.ALIVE,
            "status": {"current": current, "since": times.format_for_status(instance.since)},
        }
        if units:
            instances[instance.id]["attachments"] = {"units": units}
            mounted = {
                "mount-point": instance.location,
                "read-only": False,
                "life": attached["life"],
            }
            filesystem["attachments"] = {"machines": {instance.machine: mounted}, "units": units}
        bound = not instance.detachable and instance.machine
        key = f"{instance.machine}/{instance.number}" if bound else str(instance.number)
        filesystems[key] = filesystem
    return {"storage": instances, "filesystems": filesystems}


def _model_status(state: store.ModelState) -> dict[str, str]:
    since = times.format_for_status(state.model.created)
    if failures := state.store.failures:
        message = "; ".join(f"thread {name} failed: {error}" for name, error in failures.items())
        return {"current": "error", "message": message, "since": since}
    current = "available" if state.model.life == records.ALIVE else "destroying"
    return {"current": current, "since": since}
