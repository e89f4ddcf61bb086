"""Commands that show a model's status, units, actions, machines and logs."""

from typing import Any
lazy import time

lazy from minijuju.cli import argv, context
lazy from minijuju.model import behaviour, errors, formats

_LOG_COLUMNS = ("entity", "time", "level", "module", "message")


def status(ctx: context.Context) -> int:
    """Show the model's status: `status [APPLICATION|UNIT...]`."""
    if not ctx.flags.given("watch"):
        return _print_status(ctx)
    pause = argv.parse_duration(ctx.flags.text("watch"))
    try:
        while True:
            print("\x1b[H\x1b[2J", end="")
            _print_status(ctx)
            time.sleep(max(pause, 0.2))
    except KeyboardInterrupt:
        return 0


def _print_status(ctx: context.Context) -> int:
    data = ctx.view("status")
    if ctx.arguments:
        data = filter_status(data, ctx.arguments)
    form = ctx.flags.text("format", "tabular")
    if form in ("oneline", "line", "short"):
        print("\n".join(_oneline_status(data)))
        return 0
    shown = formats.status_tables(
        data, relations=ctx.flags.enabled("relations"), storage=ctx.flags.enabled("storage")
    )
    return ctx.write_output(data, shown, "tabular")


def filter_status(data: dict[str, Any], names: list[str]) -> dict[str, Any]:
    """Return the status with only the named applications and units, and their machines.

    Some versions of Juju also keep the other units of those machines.
    """
    machine_of = {
        unit: shown.get("machine")
        for app in data["applications"].values()
        for unit, shown in (app.get("units") or {}).items()
    }
    wanted = {unit for unit in machine_of if unit in names or unit.partition("/")[0] in names}
    machines = {machine_of[unit] for unit in wanted}
    if behaviour.for_version(data["model"]["version"]).status_of_neighbours:
        wanted |= {unit for unit, machine in machine_of.items() if machine in machines}
    kept: dict[str, Any] = {}
    for name, app in data["applications"].items():
        units = {unit: shown for unit, shown in (app.get("units") or {}).items() if unit in wanted}
        if name in names:
            kept[name] = app
        elif units:
            kept[name] = {**app, "units": units}
    return {
        **data,
        "applications": kept,
        "machines": {key: machine for key, machine in data["machines"].items() if key in machines},
    }


def _oneline_status(data: dict[str, Any]) -> list[str]:
    return [
        f"- {name}: {unit.get('public-address', '')} "
        f"(agent:{unit['juju-status']['current']}, workload:{unit['workload-status']['current']}) "
        f"{','.join(unit.get('open-ports', []))}".rstrip()
        for app in data["applications"].values()
        for name, unit in (app.get("units") or {}).items()
    ]


def show_unit(ctx: context.Context) -> int:
    """Show units and their relation data: `show-unit UNIT...`."""
    ctx.require_at_least(1, "unit name")
    shown = ctx.view("show_unit", units=ctx.arguments, app=ctx.flags.enabled("app"))
    endpoint = ctx.flags.text("endpoint")
    if endpoint:
        for unit in shown.values():
            unit["relation-info"] = [
                info for info in unit.get("relation-info", []) if info["endpoint"] == endpoint
            ]
    return ctx.write_output(shown)


def show_application(ctx: context.Context) -> int:
    """Show the details of applications: `show-application APPLICATION...`."""
    ctx.require_at_least(1, "application name")
    return ctx.write_output(ctx.view("show_application", applications=ctx.arguments))


def actions(ctx: context.Context) -> int:
    """List an application's actions: `actions APPLICATION`."""
    found = ctx.view("actions", application=ctx.single_argument("application name"))
    if ctx.flags.enabled("schema") and ctx.flags.text("format", "default") == "default":
        return ctx.write_output(found, None, "yaml")
    if ctx.flags.text("format", "default") in ("default", "tabular"):
        rows = [
            [name, action["description"].splitlines()[0]] for name, action in sorted(found.items())
        ]
        print(formats.table(["Action", "Description"], rows) if rows else "No actions defined.")
        return 0
    if ctx.flags.enabled("schema"):
        return ctx.write_output(found)
    return ctx.write_output({name: action["description"] for name, action in found.items()})


def machines(ctx: context.Context) -> int:
    """List or show machines: `machines` or `show-machine MACHINE...`."""
    found = ctx.view("machines")
    if ctx.command == "show-machine":
        ctx.require_at_least(1, "machine")
        missing = [name for name in ctx.arguments if name not in found]
        if missing:
            raise errors.JujuError(f"machine {missing[0]} not found")
        return ctx.write_output({"machines": {name: found[name] for name in ctx.arguments}})
    return ctx.write_output({"machines": found}, formats.machines_table(found), "tabular")


def debug_log(ctx: context.Context) -> int:
    """Show the model's log: `debug-log [--limit N] [--include ENTITY] [--level L] [--tail]`."""
    wanted = [_entity_tag(name) for name in ctx.flags.all("include")]
    records = ctx.call(
        "debug-log",
        limit=ctx.flags.integer("limit", 0) or ctx.flags.integer("lines", 0),
        include=wanted,
        level=ctx.flags.text("level").upper(),
    )
    _print_log(ctx, records)
    if ctx.flags.enabled("tail"):
        _follow_log(ctx, wanted, records)
    return 0


def _follow_log(ctx: context.Context, wanted: list[str], seen: list[dict[str, Any]]) -> None:
    last = seen[-1:] if seen else []
    try:
        while True:
            time.sleep(0.5)
            records = ctx.call("debug-log", include=wanted, level=ctx.flags.text("level").upper())
            start = records.index(last[0]) + 1 if last and last[0] in records else 0
            _print_log(ctx, records[start:])
            last = records[-1:]
    except KeyboardInterrupt:
        return


def _print_log(ctx: context.Context, records: list[dict[str, Any]]) -> None:
    excluded = {_entity_tag(name) for name in ctx.flags.all("exclude")}
    convert = time.gmtime if ctx.flags.enabled("utc") else time.localtime
    pattern = "%Y-%m-%d %H:%M:%S" if ctx.flags.enabled("date") else "%H:%M:%S"
    for record in records:
        if record["entity"] in excluded:
            continue
        at = time.strftime(pattern, convert(record["time"]))
        if ctx.flags.enabled("ms"):
            at += f".{int(record['time'] % 1 * 1000):03d}"
        print(f"{record['entity']}: {at} {record['level']} {record['module']} {record['message']}")


def _entity_tag(name: str) -> str:
    if "/" in name:
        return f"unit-{name.replace('/', '-')}"
    return f"machine-{name}" if name.isdigit() else name


def show_status_log(ctx: context.Context) -> int:
    """Show the status history of a unit, application or machine: `show-status-log ENTITY`."""
    name = ctx.single_argument("entity name")
    found = ctx.call("status-history", entity=name, limit=ctx.flags.integer("n", 20))
    if not found:
        raise errors.JujuError(f"no status history available for {name}")
    rows = [
        [
            time.strftime("%d %b %Y %H:%M:%S", time.localtime(entry["since"])),
            entry["kind"],
            entry["status"],
            entry["message"],
        ]
        for entry in found
    ]
    shown = formats.table(["Time", "Type", "Status", "Message"], rows)
    return ctx.write_output(found, shown, "tabular")
