"""Hook tools for addresses and ports."""

import re
from typing import Any

from minijuju.agent import toolkit
from minijuju.model import errors, formats


@toolkit.tool(
    "network-get",
    values="r relation",
    switches="bind-address ingress-address egress-subnets primary-address",
    form="smart",
    unlocked=True,
)
def network_get(call: toolkit.Call) -> Any:
    """Print the addresses of a binding."""
    name = call.word(0)
    if not name:
        raise toolkit.UsageError("no arguments specified")
    hook = call.context.hook
    if call.flag("r") or call.flag("relation") or (hook and hook.relation is not None):
        call.context.check_not_dropped(call.relation(), "permission denied")
    meta = call.context.meta
    if meta.endpoint(name) is None and name not in meta.extra_bindings:
        raise errors.JujuError(call.context.state.behaviour.unknown_binding_error.format(name))
    form = call.flag("format") or "smart"
    info = call.services.network(call.context, name, legacy=form != "json")
    short = {
        "bind-address": lambda: info["bind-addresses"][0]["addresses"][0]["value"],
        "primary-address": lambda: info["bind-addresses"][0]["addresses"][0]["value"],
        "ingress-address": lambda: info["ingress-addresses"][0],
        "egress-subnets": lambda: info["egress-subnets"],
    }
    chosen = {name: pick() for name, pick in short.items() if call.flags.get(name)}
    if len(chosen) == 1:
        return next(iter(chosen.values()))
    return chosen or info


@toolkit.tool("unit-get", form="smart")
def unit_get(call: toolkit.Call) -> str:
    """Print the unit's address."""
    if call.word(0) not in ("private-address", "public-address"):
        raise toolkit.UsageError(f'unknown setting "{call.word(0)}"')
    return call.context.state.machines[call.context.unit.machine].address


def _port(text: str, endpoint: str) -> dict[str, Any]:
    match = re.fullmatch(r"(?:([0-9]+)(?:-([0-9]+))?(?:/(tcp|udp))?|(icmp))", text.lower())
    if not match:
        raise toolkit.UsageError(f'invalid port or range "{text}"')
    if match[4]:
        return {"endpoint": endpoint, "protocol": "icmp", "from": -1, "to": -1}
    first, last = int(match[1]), int(match[2] or match[1])
    if not 1 <= first <= last <= 65535:
        raise toolkit.UsageError(f"invalid port range {text}")
    return {"endpoint": endpoint, "protocol": match[3] or "tcp", "from": first, "to": last}


@toolkit.tool("open-port", values="endpoints format")
def open_port(call: toolkit.Call) -> None:
    """Open or close a port range when the hook succeeds."""
    names = [name for name in call.flag("endpoints").split(",") if name and name != "*"] or [""]
    for name in names:
        if name and call.context.meta.endpoint(name) is None:
            raise errors.JujuError(f'endpoint "{name}" not found')
        port = _port(call.word(0), name)
        call.context.buffer.ports.append((call.tool.split("-")[0], port))


toolkit.tool("close-port", values="endpoints format")(open_port)


@toolkit.tool("opened-ports", switches="endpoints", form="smart")
def opened_ports(call: toolkit.Call) -> list[str]:
    """List the opened port ranges, including this hook's changes."""
    by_range: dict[str, set[str]] = {}
    order = sorted(
        call.context.ports(), key=lambda p: (p["protocol"] == "icmp", p["from"], p["protocol"])
    )
    for port in order:
        by_range.setdefault(formats.port_range(port), set()).add(port["endpoint"])
    if not call.flags.get("endpoints"):
        return list(by_range)
    return [
        f"{text} ({'*' if '' in names else ', '.join(sorted(names))})"
        for text, names in by_range.items()
    ]
