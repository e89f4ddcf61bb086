"""Every `juju` command in the docs, the YAML files and the charm's messages is valid."""

from __future__ import annotations

import ast
import pathlib
import re
import shlex
from collections.abc import Iterator
from typing import Any

import pytest
import yaml

from minijuju.cli import argv
from minijuju.cli import main as cli
from values import juju_run

ROOT = pathlib.Path(__file__).parents[2]
ACTIONS: dict[str, Any] = yaml.safe_load((ROOT / "actions.yaml").read_text())
OPTIONS: dict[str, Any] = yaml.safe_load((ROOT / "config.yaml").read_text())["options"]
VALUE = "VALUE"
"""The placeholder for a part of a message that is filled in at run time."""
POINT_IN_TIME = {"revision", "time"}
SOURCES = {
    "restore": {"backup-id", "path", *POINT_IN_TIME},
    "member-remove": {"member"},
    "preview": POINT_IN_TIME,
    "diff-backup": {"path", *POINT_IN_TIME},
    "undelete": {"namespace", *POINT_IN_TIME},
}
"""For these actions, the parameters of which one is required. No schema expresses this."""
OTHERS = {"s3-integrator/leader": "sync-s3-credentials"}
"""Units of other charms that appear in the docs, and the action that is run on each."""
NOT_IN_MINIJUJU = {"offers"}
"""Real Juju commands that minijuju lacks, so their arguments cannot be checked."""
BUILDERS = ("juju_run.command", "juju_run.quoted", "wording.action_command")
SOURCE = {path: path.read_text() for path in sorted(ROOT.glob("src/**/*.py"))}
PAGES = sorted((*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("*.yaml")))


def texts(tree: ast.Module) -> Iterator[str]:
    """Yield a module's strings, with `VALUE` in place of each f-string expression."""
    for node in ast.walk(tree):
        if isinstance(node, ast.JoinedStr):
            parts = (p.value if isinstance(p, ast.Constant) else VALUE for p in node.values)
            yield "".join(str(part) for part in parts)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value


def built_commands(tree: ast.Module) -> Iterator[str]:
    """Yield the commands that a module builds from a literal action and parameters."""
    for node in ast.walk(tree):
        name = getattr(node, "func", None)
        is_builder = isinstance(name, (ast.Name, ast.Attribute)) and ast.unparse(name) in BUILDERS
        if is_builder and node.args and isinstance(node.args[-1], (ast.Constant, ast.JoinedStr)):
            yield juju_run.command("etcd", next(texts(node.args[-1])))


def find_commands() -> Iterator[str]:
    """Yield each `juju` command that is in backticks, or at the start of a line of a page."""
    for page in PAGES:
        text = page.read_text().replace("\\\n", "")
        yield from re.findall(r"^ *\$? *(juju [a-z][^\n#]*)", text, re.MULTILINE)
        yield from re.findall(r"`(juju [a-z][^`]*)`", re.sub(r"\s+", " ", text))
    alerts = re.sub(r"{{.*?}}", VALUE, (ROOT / "src/cos/alerts.yaml").read_text())
    yield from re.findall(r"`(juju [a-z][^`]*)`", alerts)
    for tree in (ast.parse(text) for text in SOURCE.values() if re.search("juju|wording", text)):
        yield from built_commands(tree)
        for text in texts(tree):
            yield from re.findall(r"`(juju [a-z][^`]*)`", text)


def find_problem(command: str) -> str:
    """Return what is wrong with a command, or "" if it is valid."""
    verb, *words = shlex.split(command.rstrip(". ").replace(VALUE, "value"))[1:]
    verb = cli.ALIASES.get(verb, verb)
    if verb not in cli.COMMANDS:
        return "" if verb in NOT_IN_MINIJUJU else f"Juju has no {verb}"
    try:
        flags = argv.parse(cli.COMMANDS[verb][1], words, mixed=verb not in cli._FLAGS_FIRST)
    except argv.UsageError as error:
        return str(error)
    if verb == "run" and len(flags.positionals) > 1:
        hasty = juju_run.is_slow(" ".join(flags.positionals[1:])) and "--wait" not in command
        return _action(*flags.positionals) or ("it lacks --wait" if hasty else "")
    if verb == "config" and len(flags.positionals) > 1 and flags.positionals[0] != "vault":
        asked = {word.partition("=")[0] for word in flags.positionals[1:]} - {"value"}
        return f"no option {asked - OPTIONS.keys()}" if asked - OPTIONS.keys() else ""
    return ""


def _action(unit: str, action: str, *parameters: str) -> str:
    if action in ("value", OTHERS.get(unit)):
        return ""
    if action not in ACTIONS:
        return f"no action {action}"
    given = {word.partition("=")[0] for word in parameters}
    schema = ACTIONS[action]
    needed = set(schema.get("required", ()))
    known = set(schema.get("params", ()))
    if given - known - {"value"}:
        return f"{action} takes no {given - known}"
    if needed - given:
        return f"{action} lacks {needed - given}"
    source = SOURCES.get(action)
    return f"{action} lacks one of {source}" if source and not source & given else ""


JUJU_2 = {"juju run-action --wait etcd/0 health"}  # The README translates this old spelling.
COMMANDS = sorted(set(find_commands()) - JUJU_2)


@pytest.mark.parametrize("command", COMMANDS)
def test_documented_command_is_valid(command: str):
    assert find_problem(command) == ""


def test_only_one_module_builds_commands():
    """`reasons.py` has the text of a page of the manual."""
    found = {path.name for path, text in SOURCE.items() if re.search("juju run [^-]", text)}
    assert found == {"juju_run.py", "reasons.py"}
    assert set(juju_run.SLOW) <= ACTIONS.keys()


@pytest.mark.parametrize(
    "command",
    [
        "juju run etcd/leader restore --wait=1h",
        "juju run etcd/leader defrag",
        "juju run etcd/leader member-remove",
        "juju run etcd/leader restoring backup-id=latest",
        "juju run etcd/leader health loud=true",
        "juju config etcd prot=2379",
        "juju remove-unit --forse etcd/1",
        "juju remove-units etcd/1",
    ],
)
def test_invalid_command_is_detected(command: str):
    assert find_problem(command)
