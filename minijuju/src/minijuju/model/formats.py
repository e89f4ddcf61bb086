"""Render output as JSON, YAML or tables."""

import functools
import json
import re
from typing import Any

lazy import yaml

type Row = list[str]

_INVALID_BYTE = re.compile("[\udc80-\udcff]")
"""A byte that is not UTF-8. Go replaces it in JSON, and uses `!!binary` in YAML."""


class FormatError(Exception):
    """The command does not support the requested format. Juju exits with 2 in this case."""


def dump(data: Any, form: str) -> str:
    """Render `data` as `json` or `yaml`, without a trailing newline."""
    if form == "json":
        text = json.dumps(data, ensure_ascii=False, separators=(",", ":"))
        return _INVALID_BYTE.sub("\ufffd", text)
    if form == "yaml":
        return yaml_text(data).rstrip("\n")
    raise FormatError(f'invalid value "{form}" for option --format: unknown format "{form}"')


@functools.cache
def _dumper() -> Any:
    """Return a YAML dumper class that imitates Go's library.

    It writes multi-line strings as blocks, and uses double quotes for a string that would
    otherwise be read as another type. PyYAML already matches Go in the other rules: it wraps at 80
    columns, and uses single quotes where YAML's syntax needs quoting.
    """

    class Dumper(yaml.SafeDumper):
        def ignore_aliases(self, data: Any) -> bool:
            return True

    def text(dumper: Any, value: str) -> Any:
        tag = "tag:yaml.org,2002:str"
        if _INVALID_BYTE.search(value):
            return dumper.represent_binary(value.encode(errors="surrogateescape"))
        if "\n" in value:
            return dumper.represent_scalar(tag, value, style="|")
        plain = dumper.resolve(yaml.ScalarNode, value, (True, False)) == tag
        return dumper.represent_scalar(tag, value, style=None if plain else '"')

    Dumper.add_representer(str, text)
    return Dumper


def yaml_text(data: Any) -> str:
    """Render `data` as YAML, keeping the order of its keys."""
    text = yaml.dump(
        data, Dumper=_dumper(), sort_keys=False, default_flow_style=False, allow_unicode=True
    )
    return text.removesuffix("...\n")


def sort_keys(data: Any) -> Any:
    """Return `data` with the keys of all maps in natural order, so `m9` precedes `m10`."""
    if isinstance(data, dict):
        return {key: sort_keys(data[key]) for key in sorted(data, key=_natural_sort_key)}
    return [sort_keys(item) for item in data] if isinstance(data, list) else data


def _natural_sort_key(key: Any) -> list[tuple[int, int | str]]:
    parts = re.split(r"(\d+)", str(key))
    return [(0, int(part)) if part.isdigit() else (1, part) for part in parts if part]


def table(header: Row, rows: list[Row], right: tuple[int, ...] = ()) -> str:
    """Align columns with two spaces between them.

    Args:
        header: the column titles.
        rows: cells; a row may be shorter than the header.
        right: the columns whose cells are aligned to the right.
    """
    lines = [header, *rows]
    widths = [
        max((len(line[column]) for line in lines if column < len(line)), default=0)
        for column in range(len(header))
    ]
    rendered: list[str] = []
    for line in lines:
        cells = [
            cell.rjust(widths[column]) if column in right else cell.ljust(widths[column])
            for column, cell in enumerate(line)
        ]
        rendered.append("  ".join(cells).rstrip())
    return "\n".join(rendered)


def status_tables(data: dict[str, Any], *, relations: bool = False, storage: bool = False) -> str:
    """Return the tables that `juju status` prints by default.

    Args:
        data: the object that `juju status --format json` prints.
        relations: whether to include the relations.
        storage: whether to include the storage.
    """
    applications: dict[str, Any] = data["applications"]
    parts = [_model_table(data)]
    if not applications and not data["machines"]:
        parts.append(f'Model "{data["model"]["name"]}" is empty.')
        return "\n\n".join(parts)
    parts += [
        _applications_table(applications),
        _units_table(applications),
        machines_table(data["machines"]),
    ]
    if relations:
        parts.append(_relations_table(applications))
    if storage:
        parts.append(storage_table(data.get("storage", {})))
    return "\n\n".join(part for part in parts if part)


def storage_table(data: dict[str, Any]) -> str:
    """Return the table that `juju storage` prints, or "" if there is no storage."""
    pools = {
        filesystem.get("storage", ""): (filesystem.get("pool", ""), filesystem.get("size", 0))
        for filesystem in data.get("filesystems", {}).values()
    }
    rows: list[Row] = []
    for name, info in sorted(data.get("storage", {}).items()):
        pool, size = pools.get(name, ("", 0))
        units: dict[str, Any] = info.get("attachments", {}).get("units", {}) or {"": {}}
        for unit in sorted(units):
            shown = f"{size / 1024:.1f} GiB" if size >= 1024 else f"{size} MiB" if size else ""
            current = info["status"].get("current", "")
            message = info["status"].get("message", "")
            rows.append([unit, name, info["kind"], pool, shown, current, message])
    if not rows:
        return ""
    return table(["Unit", "Storage ID", "Type", "Pool", "Size", "Status", "Message"], rows)


def _model_table(data: dict[str, Any]) -> str:
    model = data["model"]
    cloud = "/".join(part for part in (model["cloud"], model.get("region", "")) if part)
    stamp = data.get("controller", {}).get("timestamp", "")
    header = ["Model", "Controller", "Cloud/Region", "Version", "SLA", "Timestamp"]
    row = [model["name"], model["controller"], cloud, model["version"], "unsupported", stamp]
    notes = model.get("model-status", {})
    if notes.get("current") not in (None, "", "available"):
        header.append("Notes")
        row.append(notes.get("message") or notes["current"])
    return table(header, [row])


def _applications_table(applications: dict[str, Any]) -> str:
    rows: list[Row] = []
    for name, app in sorted(applications.items()):
        state = app.get("application-status", {})
        units = app.get("units") or {}
        subordinate = bool(app.get("subordinate-to"))
        count = len(list(_subordinate_units(applications, name))) if subordinate else len(units)
        rows.append(
            [
                name,
                app.get("version", ""),
                state.get("current", ""),
                str(count),
                app["charm-name"],
                app.get("charm-channel", ""),
                str(app["charm-rev"]),
                "yes" if app["exposed"] else "no",
                state.get("message", ""),
            ]
        )
    header = [
        *("App", "Version", "Status", "Scale", "Charm", "Channel", "Rev", "Exposed", "Message")
    ]
    return table(header, rows, right=(3, 6)) if rows else ""


def _subordinate_units(applications: dict[str, Any], subordinate: str) -> list[str]:
    return [
        nested
        for app in applications.values()
        for unit in (app.get("units") or {}).values()
        for nested in (unit.get("subordinates") or {})
        if nested.rpartition("/")[0] == subordinate
    ]


def _unit_sort_key(name: str) -> tuple[str, int]:
    app, _, number = name.rpartition("/")
    return app, int(number) if number.isdigit() else 0


def _units_table(applications: dict[str, Any]) -> str:
    rows: list[Row] = []
    units = {
        name: unit
        for app in applications.values()
        for name, unit in (app.get("units") or {}).items()
    }
    for name in sorted(units, key=_unit_sort_key):
        unit = units[name]
        rows.append(_unit_row(name, unit, unit.get("machine", "")))
        nested: dict[str, Any] = unit.get("subordinates") or {}
        rows.extend(
            _unit_row(f"  {sub}", nested[sub], "") for sub in sorted(nested, key=_unit_sort_key)
        )
    header = ["Unit", "Workload", "Agent", "Machine", "Public address", "Ports", "Message"]
    return table(header, rows) if rows else ""


def _unit_row(name: str, unit: dict[str, Any], machine: str) -> Row:
    workload = unit.get("workload-status", {})
    agent = unit.get("juju-status", {})
    message = workload.get("message", "")
    if agent.get("current") == "executing" and agent.get("message"):
        message = f"({agent['message'].removeprefix('running ').removesuffix(' hook')}) {message}"
    elif agent.get("current") in ("lost", "failed") and agent.get("message"):
        message = message or agent["message"]
    return [
        name + ("*" if unit.get("leader") else ""),
        workload.get("current", ""),
        agent.get("current", ""),
        machine,
        unit.get("public-address", ""),
        ",".join(unit.get("open-ports") or []),
        message.rstrip(),
    ]


def machines_table(machines: dict[str, Any]) -> str:
    """Return the machine table of `juju status`, or "" if there are no machines."""
    rows: list[Row] = []
    for name in sorted(machines, key=lambda number: (len(number), number)):
        machine = machines[name]
        base = machine.get("base") or {}
        hardware = dict(word.split("=", 1) for word in machine.get("hardware", "").split())
        rows.append(
            [
                name,
                machine.get("juju-status", {}).get("current", ""),
                machine.get("dns-name", ""),
                machine.get("instance-id", ""),
                "@".join(part for part in (base.get("name"), base.get("channel")) if part),
                hardware.get("availability-zone", ""),
                machine.get("machine-status", {}).get("message", ""),
            ]
        )
    header = ["Machine", "State", "Address", "Inst id", "Base", "AZ", "Message"]
    return table(header, rows) if rows else ""


def _relations_table(applications: dict[str, Any]) -> str:
    seen: set[tuple[str, ...]] = set()
    rows: list[Row] = []
    for name, app in sorted(applications.items()):
        for endpoint, related in (app.get("relations") or {}).items():
            for other in related:
                target = other["related-application"]
                key = (*sorted((name, target)), other["interface"])
                if key in seen:
                    continue
                seen.add(key)
                kind = "peer" if target == name else "regular"
                if other.get("scope") == "container":
                    kind = "subordinate"
                opposite = _remote_endpoint(applications, name, target, other["interface"])
                rows.append([f"{name}:{endpoint}", opposite, other["interface"], kind, ""])
    header = ["Integration provider", "Requirer", "Interface", "Type", "Message"]
    return table(header, rows) if rows else ""


def _remote_endpoint(applications: dict[str, Any], name: str, target: str, interface: str) -> str:
    """Return a relation's other end as `application:endpoint`, or just the application."""
    for endpoint, related in (applications.get(target, {}).get("relations") or {}).items():
        for other in related:
            if other["related-application"] == name and other["interface"] == interface:
                return f"{target}:{endpoint}"
    return target


def port_range(port: dict[str, Any]) -> str:
    """Format a port range as `80/tcp`, `8000-8010/udp` or `icmp`."""
    if port["protocol"] == "icmp":
        return "icmp"
    first, last = port["from"], port["to"]
    numbers = str(first) if first == last else f"{first}-{last}"
    return f"{numbers}/{port['protocol']}"
