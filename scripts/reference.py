"""Generate the reference pages in docs/reference from the code.

Each page begins with an introduction that is written by hand. This script replaces everything
after the line `MARKER`. It also copies the manual's runbooks into the charm.
"""

import collections
import json
import pathlib
import posixpath
import re
import sys
import textwrap
from typing import TYPE_CHECKING, Any

import yaml

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable, Iterable, Iterator, Sequence

ROOT = pathlib.Path(__file__).resolve().parent.parent
FOLDER = ROOT / "docs" / "reference"
RUNBOOKS = ROOT / "src" / "cos" / "runbooks.json"
MARKER = "<!-- scripts/reference.py generates the rest of this page. -->"
sys.path.insert(0, str(ROOT / "src"))
sys.path.append(str(ROOT / "scripts"))


def render(name: str) -> str:
    """Return the full text of a page: its introduction, followed by the generated part."""
    introduction, _, _ = (FOLDER / f"{name}.md").read_text().partition(MARKER)
    return introduction + "\n\n".join((MARKER, *PAGES[name]())) + "\n"


def load(path: str) -> dict[str, Any]:
    """Return a YAML file of the repository."""
    return yaml.safe_load((ROOT / path).read_text())


def escape(text: str) -> str:
    """Return text on one line, with `*` and `<` outside code spans escaped for Markdown."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [part.replace("*", "\\*").replace("<", "&lt;") for part in parts[::2]]
    return "`".join(parts)


def paragraph(text: str, indent: str = "") -> str:
    """Return text wrapped at 100 columns. `indent` starts each line after the first."""
    return textwrap.fill(
        escape(text), 100, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )


def table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a Markdown table."""
    lines = [columns, ["---"] * len(columns), *rows]
    cells = ([escape(cell).replace("|", "\\|") for cell in line] for line in lines)
    return "\n".join(f"| {' | '.join(line)} |" for line in cells)


def default(schema: dict[str, Any]) -> str:
    """Return the default of an option or a parameter, as an operator would type it."""
    if "default" not in schema:
        return "unset"
    value = schema["default"]
    if value == "":
        return "empty"
    return f"`{str(value).lower() if isinstance(value, bool) else value}`"


def describe_empty(schema: dict[str, Any]) -> str:
    """Return a sentence on when a parameter may be empty, unless its default already says so."""
    allowed = schema.get("x-allow-empty")
    if isinstance(allowed, list):
        return f"May be empty if you give {' or '.join(allowed)}."
    return "May be empty." if allowed and schema.get("default") != "" else ""


def describe_parameters(action: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield each parameter's name, and a text with its name, default and description."""
    for name, schema in action.get("params", {}).items():
        note = f" ({default(schema)})" if "default" in schema else ""
        note = " (required)" if name in action.get("required", ()) else note
        yield name, f"`{name}`{note}: {schema['description'].strip()}"


def bullets(items: Iterable[str]) -> str:
    """Return a Markdown list."""
    return "\n".join(paragraph(f"- {item}", indent="  ") for item in items)


def grouped(
    groups: dict[str, str],
    declared: dict[str, Any],
    describe: Callable[[Any], Iterable[str]],
    source: str,
) -> Iterator[str]:
    """Yield a section for each group, with a subsection for each of its actions or options.

    `source` is the file that defines the groups.

    Raises:
        ValueError: a declared name is not in exactly one group, or a group has an unknown name.
    """
    listed = " ".join(groups.values()).split()
    if wrong := {n for n in (*declared, *listed) if listed.count(n) != 1 or n not in declared}:
        raise ValueError(f"Correct the groups of {sorted(wrong)} in {source}")
    for heading, names in groups.items():
        yield f"## {heading}"
        for name in names.split():
            yield f"### {name}"
            yield from describe(declared[name])


def actions() -> Iterator[str]:
    """Yield the actions by task, and then the optional parameters that three or more share."""
    import reference_groups

    declared = load("actions.yaml")
    uses = collections.Counter(
        text for action in declared.values() for _, text in describe_parameters(action)
    )
    common = sorted(
        text for text, count in uses.items() if count >= 3 and "(required)" not in text
    )

    def describe(action: dict[str, Any]) -> Iterator[str]:
        yield paragraph(action.get("x-help", action["description"]))
        if "params" in action:
            yield bullets(
                (f"[`{name}`](#common-parameters)." if text in common else text)
                + f" {describe_empty(action['params'][name])}"
                for name, text in describe_parameters(action)
            )

    yield from grouped(reference_groups.ACTIONS, declared, describe, "scripts/reference_groups.py")
    yield "## Common parameters"
    yield bullets(common)


def modes() -> Iterator[str]:
    """Yield the tables of what runs in each mode."""
    yield "## Actions by role"
    yield role_table()
    yield "## Actions during an operation"
    yield "An action that a row does not name runs alongside that operation, if its role allows."
    yield conflict_table()


def keeper_tasks() -> Iterator[str]:
    """Yield a table of the keeper's tasks, and the roles in which each runs."""
    import descriptions

    from cluster.modes.table import TASKS

    yield "## Keeper tasks"
    rows = (
        (f"`{name}`", descriptions.TASKS[name], name_stages([each.value for each in task.stages]))
        for name, task in TASKS.items()
    )
    yield table(("Task", "Job", "Runs in"), rows)


def name_stages(names: Sequence[str]) -> str:
    """Return a list of stages as text."""
    from cluster.model.mode import Stage

    return "any role" if names == [each.value for each in Stage] else ", ".join(names)


def role_table() -> str:
    """Return a table of what each action changes and where it runs. Equal rows are combined."""
    from cluster.model.actions import ACTIONS, Flag, Verdict
    from cluster.model.mode import Stage

    suffixes = {Verdict.RUNS: "", Verdict.PREVIEW: " (preview)"}
    answers = {Verdict.RUNS: "yes", Verdict.PREVIEW: "preview", Verdict.REFUSED: "no"}
    groups: dict[tuple[str, ...], list[str]] = {}
    for name, action in sorted(ACTIONS.items()):
        if action.changes or not action.always_runs:
            stages = [s.value + suffixes[v] for s in Stage if (v := action.judge(s)) in suffixes]
            changes = ", ".join(each.value for each in action.changes) or "nothing"
            flags = (answers[action.judge(each)] for each in (Flag.PAUSED, Flag.OUTDATED))
            groups.setdefault((changes, name_stages(stages), *flags), []).append(f"`{name}`")
    groups["nothing", "any role", "yes", "yes"] = ["All others"]
    columns = ("Action", "Changes", "Runs in", "While paused", "With outdated records")
    return table(columns, ((", ".join(names), *cells) for cells, names in groups.items()))


def conflict_table() -> str:
    """Return a table of the actions that each operation refuses, or that abort it."""
    from cluster.analysis.conflicts import SUBJECTS
    from cluster.model.actions import ACTIONS, Verdict
    from cluster.model.mode import Operation, Stage

    columns = {
        Verdict.REFUSED: "Refused",
        Verdict.PREVIEW: "Only the preview runs",
        Verdict.IF_FULL: "Runs only under NOSPACE",
        Verdict.ABORTS: "Aborts the operation",
    }
    stages = {Operation.TAKEOVER: Stage.TAKEOVER, Operation.PROMOTION: Stage.PROMOTION}
    rows: list[tuple[str, ...]] = []
    for operation, subject in SUBJECTS.items():
        cells: dict[Verdict, list[str]] = {verdict: [] for verdict in columns}
        for name, action in sorted(ACTIONS.items()):
            verdicts = (action.judge(operation), action.judge(stages.get(operation, operation)))
            if strictest := next((each for each in columns if each in verdicts), None):
                cells[strictest].append(f"`{name}`")
        public = operation.public_name and f"`{operation.public_name}`"
        rows.append((subject, public, *map(", ".join, cells.values())))
    return table(("During", "In `operations`", *columns.values()), rows)


def options() -> Iterator[str]:
    """Yield the configuration options by task."""
    import reference_groups

    def describe(option: dict[str, Any]) -> Iterator[str]:
        yield paragraph(f"Default: {default(option)} ({option['type']}). {option['description']}")

    yield from grouped(
        reference_groups.OPTIONS,
        load("config.yaml")["options"],
        describe,
        "scripts/reference_groups.py",
    )


def statuses() -> Iterator[str]:
    """Yield a section for each status reason."""
    import status_reasons

    for key, reason in status_reasons.REASONS.items():
        yield f"## {key}"
        yield "\n".join(("```text", *reason.messages, "```"))
        response = re.sub(r"^It ", "The charm ", reason.charm)
        yield paragraph(f"Status: `{reason.status}`. {reason.cause} {response}")
        if reason.operator:
            yield paragraph(f"Remedy: {reason.operator}")


def relations() -> Iterator[str]:
    """Yield tables of the endpoints, the storage and the resources."""
    metadata = load("metadata.yaml")
    yield "## Endpoints"
    yield table(
        ("Endpoint", "Role", "Interface", "Description"),
        (
            (f"`{name}`", role, f"`{each['interface']}`", each.get("description", "Internal."))
            for role in ("provides", "requires", "peers")
            for name, each in metadata[role].items()
        ),
    )
    yield "## Storage"
    yield table(
        ("Storage", "Type", "Description"),
        ((f"`{name}`", s["type"], s["description"]) for name, s in metadata["storage"].items()),
    )
    yield "## Resources"
    yield table(
        ("Resource", "File name", "Description"),
        (
            (f"`{name}`", f"`{each['filename']}`", each["description"])
            for name, each in metadata["resources"].items()
        ),
    )


def admin_commands() -> Iterator[str]:
    """Yield a table of etcd-admin's commands, and one of the arguments that no action has."""
    from commands import etcd_admin
    from commands.framework import registry

    rows: list[tuple[str, str]] = []
    extras: dict[tuple[str, str], list[str]] = {}
    for parser in _command_parsers(etcd_admin.build_parser()):
        path = parser.get_default("command")
        command = registry.COMMANDS[path]
        arguments = [
            each.dest.upper() if each.required else f"[{each.dest.upper()}]"
            for each in parser._actions
            if each.dest in command.positional
        ]
        link = f"[`{command.action}`](actions.md#{command.action})"
        action = link if command.action else f"None. {parser.description}"
        rows.append((f"`{' '.join((path, *arguments))}`", action))
        for each in parser._actions:
            if each.dest in command.extra:
                name = ", ".join(each.option_strings) or each.dest.upper()
                extras.setdefault((f"`{name}`", each.help or ""), []).append(f"`{path}`")
    yield "## Commands"
    yield table(("Command", "Action"), rows)
    yield "## Additional arguments"
    yield table(
        ("Argument", "Commands", "Description"),
        ((name, ", ".join(paths), text) for (name, text), paths in extras.items()),
    )


def _command_parsers(parser: argparse.ArgumentParser) -> list[argparse.ArgumentParser]:
    """Return the parsers that run a command. A parser with aliases appears once."""
    groups = [each.choices for each in parser._actions if isinstance(each.choices, dict)]
    children = dict.fromkeys(child for group in groups for child in group.values())
    own = [parser] if parser.get_default("command") else []
    return [*own, *(leaf for child in children for leaf in _command_parsers(child))]


def metrics() -> Iterator[str]:
    """Yield a table of the charm's metrics, rendered from a sample state that has all of them."""
    from backup import archiver_status, keeper_files, keeper_status
    from backup.standby.status import StandbyStatus
    from keeper import metrics
    from keeper.monitor import Reachability
    from tls.deadline import Deadline

    config = keeper_files.Config(
        keeper_files.UnitIdentity("", ""),
        keeper_files.Lineage(0, ""),
        keeper_files.MemberConnection((), "", "", "", ""),
        keeper_files.Storage("", remote="x", copy="x"),
        keeper_files.BackupOptions(1.0, "", archive_interval=1.0),
        monitoring=keeper_files.Monitoring(certificates={"peer": 0.0}),
    )
    seen = metrics.EtcdMetrics('etcd_server_version{server_version="3.6.0"} 1', 1, 0, {})
    sight = Reachability({"": True}, (), 1, 1)
    status = keeper_status.Status(
        scheduler=keeper_status.SchedulerStatus(error="x"),
        archive=keeper_status.ArchiveStatus(window_since=1.0),
    )
    archived = archiver_status.ArchiverStatus(at=1.0)
    text = metrics.render(
        config,
        status,
        seen,
        0.0,
        sight=sight,
        reason="x",
        archived=archived,
        free=1,
        standby=StandbyStatus(),
        deadlines=[Deadline(0.0, "", "")],
    )
    found = sorted(re.findall(r"# HELP (\w+) (.*)", text))
    yield table(("Metric", "Description"), ((f"`{name}`", help_text) for name, help_text in found))


def alerts() -> Iterator[str]:
    """Yield a table of the alert rules, each linked to its runbook."""
    groups = load("src/cos/alerts.yaml")["groups"]
    yield table(
        ("Alert", "Severity", "After"),
        (
            (
                f"[{rule['alert']}](../troubleshooting/alerts.md#{rule['alert'].lower()})",
                rule["labels"]["severity"],
                rule.get("for", "0m"),
            )
            for group in groups
            for rule in group["rules"]
        ),
    )


def render_runbooks() -> str:
    """Return the content of `RUNBOOKS`: the text of each alert's runbook, by the alert's name."""
    page = "docs/troubleshooting/alerts.md"
    text = (ROOT / page).read_text()
    sections = dict(re.findall(r"^### (\w+)\n(.*?)(?=^##|\Z)", text, re.MULTILINE | re.DOTALL))

    def spell_out(link: re.Match[str]) -> str:
        target = page + link[2] if link[2][0] == "#" else f"{posixpath.dirname(page)}/{link[2]}"
        return f"{link[1]} (manual: {posixpath.normpath(target).removeprefix('docs/')})"

    runbooks: dict[str, str] = {}
    for name, section in sections.items():
        # A message stands alone, so it includes the runbooks that its own refers to.
        others = dict.fromkeys(re.findall(r"\[(Etcd\w+)\]\(#", section))
        parts = [section.strip(), *(f"{each}: {sections[each].strip()}" for each in others)]
        whole = re.sub(r"<!--.*?-->\n", "", "\n\n".join(parts))
        runbooks[name] = re.sub(r"\[([^\]]+)\]\(([^)]+)\)", spell_out, whole)
    return json.dumps(runbooks, indent=1, ensure_ascii=False) + "\n"


def limit_tables() -> Iterator[str]:
    """Yield a table for each group of limits."""
    import limits

    for heading, columns, rows in limits.SECTIONS:
        yield f"## {heading}"
        yield table(columns, rows())


def lifetime_table() -> Iterator[str]:
    """Yield the table of everything that expires, rotates or grows."""
    import lifetimes

    yield table(lifetimes.COLUMNS, lifetimes.ROWS)


def state_file_tables() -> Iterator[str]:
    """Yield a table of the state files in each top folder."""
    import descriptions
    import state_declarations

    rows = collections.defaultdict(list)
    for name, file in state_declarations.find_all().items():
        folder = pathlib.Path(*file.path.parts[: 3 if file.path.parts[1] in ("etc", "run") else 4])
        about, if_lost = descriptions.STATE_FILES[str(file.path)]
        strict = " If it is only unreadable, that is an error." if file.strict else ""
        rows[folder].append(
            (
                f"`{file.path.relative_to(folder)}`",
                f"{about} Declared as `{name}`.",
                f"{file.format.name}, {file.mode:o}, {file.durability.value}",
                if_lost + strict,
            )
        )
    columns = ("File", "Contents", "Format, mode, written", "If missing or damaged")
    for folder in sorted(rows):
        yield f"## `{folder}/`"
        yield table(columns, sorted(rows[folder]))


PAGES = {
    "actions": actions,
    "modes": modes,
    "options": options,
    "statuses": statuses,
    "relations": relations,
    "etcd-admin": admin_commands,
    "metrics": lambda: ("## Metrics", *metrics(), "## Alerts", *alerts()),
    "limits": limit_tables,
    "lifetimes": lifetime_table,
    "../contributing/internals": keeper_tasks,
    "../contributing/state-files": state_file_tables,
}

if __name__ == "__main__":
    for page in PAGES:
        (FOLDER / f"{page}.md").write_text(render(page))
    RUNBOOKS.write_text(render_runbooks())
