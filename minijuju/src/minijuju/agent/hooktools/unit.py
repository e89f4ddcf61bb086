"""Hook tools for configuration, leadership, statuses, logging and reboots."""

from typing import Any

from minijuju.agent import toolkit
from minijuju.model import errors, records

LEVELS = ("TRACE", "DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL")


@toolkit.tool("config-get", switches="all a", form="smart")
def config_get(call: toolkit.Call) -> Any:
    """Print one option, or all options."""
    if call.word(0):
        return call.context.config(everything=True).get(call.word(0))
    return call.context.config(everything=bool(call.flags.get("all") or call.flags.get("a")))


@toolkit.tool("is-leader", form="smart")
def is_leader(call: toolkit.Call) -> bool:
    """Print whether this unit is the leader."""
    return call.context.is_leader()


@toolkit.tool("leader-get", form="smart")
def leader_get(call: toolkit.Call) -> Any:
    """Print the application's leader settings, or one key of them."""
    key = call.word(0)
    if "=" in key:
        raise toolkit.UsageError(f'invalid key "{key}"')
    settings = call.context.leader_settings()
    return settings if key in ("", "-") else settings.get(key)


@toolkit.tool("leader-set")
def leader_set(call: toolkit.Call) -> None:
    """Change the application's leader settings immediately. An empty value deletes a key."""
    call.context.write_leader_settings(toolkit.parse_settings(call, call.words))


@toolkit.tool("status-get", switches="include-data application", form="smart")
def status_get(call: toolkit.Call) -> Any:
    """Print the unit's status. The leader can also get the application's status."""
    context = call.context
    whole = bool(call.flags.get("include-data"))
    if not call.flags.get("application"):
        status = _status(context.unit.workload)
        return status if whole else status["status"]
    if not context.is_leader():
        raise errors.JujuError("finding application status: this unit is not the leader")
    own = context.application.status or records.Status("unknown")
    units = context.state.units_of(context.application.name)
    shown = {**_status(own), "units": {unit.name: _status(unit.workload) for unit in units}}
    return {"application-status": shown} if whole else shown["status"]


def _status(status: records.Status) -> dict[str, Any]:
    return {"status": status.current, "message": status.message, "status-data": status.data}


@toolkit.tool("status-set", switches="application")
def status_set(call: toolkit.Call) -> None:
    """Set the status of the unit or its application immediately."""
    if not call.words:
        raise toolkit.UsageError("invalid args, require <status> [message]")
    current = call.words[0]
    if current not in ("active", "blocked", "maintenance", "waiting"):
        raise toolkit.UsageError(
            f'invalid status "{current}", expected one of [maintenance blocked waiting active]'
        )
    message = " ".join(call.words[1:])
    app = bool(call.flags.get("application"))
    if app and not call.context.is_leader():
        raise errors.JujuError("this unit is not the leader")
    call.context.status_set = call.context.status_set or not app
    call.services.set_status(call.context, records.Status(current, message), app=app)


@toolkit.tool("application-version-set")
def application_version_set(call: toolkit.Call) -> None:
    """Set the workload's version immediately."""
    with call.context.state.store.transaction(quiet=True):
        call.context.unit.workload_version = call.word(0)


@toolkit.tool("juju-log", values="log-level l format", switches="debug", unlocked=True)
def juju_log(call: toolkit.Call) -> None:
    """Write a message to the unit's log."""
    level = (call.flag("log-level") or call.flag("l") or "INFO").upper()
    if level not in LEVELS:
        raise toolkit.UsageError(f'log level "{level}" not recognised')
    message = " ".join(call.words)
    hook = call.context.hook
    if hook and hook.relation is not None:
        message = f"{hook.name.rsplit('-relation-', 1)[0]}:{hook.relation}: {message}"
    call.services.log(level, f"unit.{call.context.unit_name}.juju-log", message)


@toolkit.tool("juju-reboot", switches="now", unlocked=True)
def juju_reboot(call: toolkit.Call) -> None:
    """Reboot the machine after this hook, or immediately with --now."""
    if call.context.task is not None:
        raise errors.JujuError("juju-reboot is not supported when running an action.")
    call.context.reboot = "now" if call.flags.get("now") else "after"
    if call.flags.get("now"):
        call.services.interrupt(call.context)


@toolkit.tool("credential-get", form="smart")
def credential_get(call: toolkit.Call) -> Any:
    """Print the cloud credential, if the application is trusted."""
    if not call.context.application.trust:
        raise errors.JujuError("cannot access cloud credentials: permission denied")
    return {"type": "lxd", "name": "localhost", "credential": {"auth-type": "certificate"}}


@toolkit.tool("add-metric")
@toolkit.tool("payload-register")
@toolkit.tool("payload-unregister")
@toolkit.tool("payload-status-set")
def deprecated_tool(call: toolkit.Call) -> None:
    """Do nothing. minijuju accepts this deprecated tool, but it has no effect."""
