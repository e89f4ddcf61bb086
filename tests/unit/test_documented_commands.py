"""Every `juju` command in the docs, the YAML files and the charm's messages is valid.

A command in a message or an alert must also be safe to paste.
"""

from __future__ import annotations

import ast
import collections
import itertools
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
    "undelete": {"prefix", "namespace", "include"},
}
"""For these actions, the parameters of which one is required. No schema expresses this."""
OTHERS = {"s3-integrator/leader": "sync-s3-credentials"}
"""Units of other charms that appear in the docs, and the action that is run on each."""
OTHER_CHARMS = {"s3-integrator", "vault"}
"""Applications of other charms that the docs configure."""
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
    """Yield the commands that a module builds from literals, or from variables set to them."""
    variables: dict[str, list[ast.expr]] = collections.defaultdict(list)
    for node in ast.walk(tree):
        if isinstance(node, ast.Assign):
            variables[ast.unparse(node.targets[0])].append(node.value)

    def literals(node: ast.expr, *, follow: bool = True) -> Iterator[str]:
        if isinstance(node, (ast.Constant, ast.JoinedStr)):
            yield from itertools.islice(texts(node), 1)
        elif isinstance(node, ast.IfExp):
            yield from (*literals(node.body), *literals(node.orelse))
        elif isinstance(node, ast.Name) and follow:
            for value in variables[node.id]:
                yield from literals(value, follow=False)

    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and ast.unparse(node.func) in BUILDERS and node.args:
            target = node.args[0].value if isinstance(node.args[0], ast.Constant) else VALUE
            yield from (juju_run.command(target, each) for each in literals(node.args[-1]))


def find_advice() -> Iterator[tuple[str, str]]:
    """Yield each text in backticks in the alerts and the source, and each built command.

    Each comes with the path of its file in `src/`.
    """
    alerts = re.sub(r"{{.*?}}", VALUE, (ROOT / "src/cos/alerts.yaml").read_text())
    for found in re.findall(r"`([^`]*)`", re.sub(r"\s+", " ", alerts)):
        yield "cos/alerts.yaml", found
    modules = {str(path.relative_to(ROOT / "src")): text for path, text in SOURCE.items()}
    modules["status_reasons.py"] = (ROOT / "scripts/status_reasons.py").read_text()
    for name, source in modules.items():
        if not re.search(r"juju_run|wording|(?m:^[^#]*[\"'].*`)", source):
            continue
        tree = ast.parse(source)
        docstrings = {ast.unparse(n.value) for n in ast.walk(tree) if is_docstring(n)}
        messages = (text for text in texts(tree) if repr(text) not in docstrings)
        quoted = (found for text in messages for found in re.findall(r"`([^`]*)`", text))
        yield from ((name, command) for command in (*built_commands(tree), *quoted))


def is_docstring(node: ast.AST) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)


ADVICE = sorted(set(find_advice()))


def find_commands() -> Iterator[str]:
    """Yield each `juju` command that is in backticks, or at the start of a line of a page."""
    for page in PAGES:
        text = page.read_text().replace("\\\n", "")
        for line in re.findall(r"^ *\$? *(juju [a-z][^\n#]*)", text, re.MULTILINE):
            yield from re.split(r" && (?=juju )", line)
        yield from re.findall(r"`(juju [a-z][^`]*)`", re.sub(r"\s+", " ", text))
    yield from (command for _, command in ADVICE if re.match("juju [a-z]", command))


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
    if verb == "config" and flags.positionals[1:] and flags.positionals[0] not in OTHER_CHARMS:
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
    source = None if "value" in given else SOURCES.get(action)  # It may be added at run time.
    return f"{action} lacks one of {source}" if source and not source & given else ""


JUJU_2 = {"juju run-action --wait etcd/0 health"}  # The README translates this old spelling.
COMMANDS = sorted(set(find_commands()) - JUJU_2)


@pytest.mark.parametrize("command", COMMANDS)
def test_documented_command_is_valid(command: str):
    assert find_problem(command) == ""


PREVIEWS = {
    "commands/backups/undelete.py",
    "commands/members/upgrade.py",
    "commands/recovery/recover.py",
    "commands/roles/reinstate.py",
    "commands/roles/promote.py",
    "commands/roles/take_over.py",
    "commands/security/rotate_ca.py",
}
"""The modules whose preview prints the command that carries it out."""
FINAL = {
    "remove-unit --force": {
        "cluster/analysis/wording.py",  # with quorum, for a unit without data, or after a preview
        "status_reasons.py",
        "commands/recovery/recover_preview.py",
    },
    "remove-application": {"status_reasons.py"},  # only if all data is lost
    "leader compact": {"cluster/maintenance/messages.py"},  # only if the database is full
    "delete-backup": set(),
    "rm -r": {"hook/advisories.py"},
}
"""Commands that cannot be undone and have no preview, and the modules that may advise each."""
NEEDS_ROOT = re.compile(
    r"(juju ssh \S+ )?(apt|apt-get|chmod|chown|du|mount|mv|rm|etcd-admin (?:defrag|restore)"
    r"|systemctl (?:start|stop|restart|kill|enable|disable)) "
)


def find_hazard(module: str, command: str) -> str:
    """Return why a message of `module` must not advise a command, or "" if it may."""
    if re.search("force=true|--no-prompt|--yes|--destroy-storage", command):
        return "it skips a safeguard"
    is_restore = re.match(r"juju run \S+ restore\b", command) and "dry-run=true" not in command
    if is_restore or ("confirm=true" in command and module not in PREVIEWS):
        return "it is not the preview" if command.startswith("juju run") else ""
    if any(words in command and module not in allowed for words, allowed in FINAL.items()):
        return "it cannot be undone"
    if re.match(r"juju .* etcd(/| |$)", command.partition(" -")[0]) and "reasons" not in module:
        return "the application may have another name"
    return "it needs sudo" if NEEDS_ROOT.match(command) else ""


def test_advice_is_safe_and_works_as_typed():
    assert len(ADVICE) > 200, "the search finds the advice"
    hazards = {(*advice, find_hazard(*advice)) for advice in ADVICE}
    assert sorted(each for each in hazards if each[2]) == []


@pytest.mark.parametrize(
    "command",
    [
        "juju run VALUE/leader restore time=latest --wait=1h",
        "juju run VALUE/leader recover confirm=true",
        "juju run VALUE/leader promote force=true --wait=1h",
        "juju run etcd/leader snapshot --wait=1h",
        "juju remove-unit --force UNIT",
        "juju ssh VALUE systemctl restart etcd",
        "apt install zstd",
    ],
)
def test_hazardous_advice_is_detected(command: str):
    assert find_hazard("cos/alerts.yaml", command)


def find_modules(words: str) -> set[str]:
    """Return the files of `src/` that have these words in a string other than a docstring."""
    found = {path for path in ROOT.glob("src/cos/*.yaml") if words in path.read_text()}
    for path, source in SOURCE.items():
        if words in source:
            nodes = list(ast.walk(ast.parse(source)))
            docstrings = {node.value for node in nodes if is_docstring(node)}
            strings = (n for n in nodes if isinstance(n, ast.Constant) and n not in docstrings)
            if any(words in str(each.value) for each in strings):
                found.add(path)
    return {str(path.relative_to(ROOT / "src")) for path in found}


@pytest.mark.parametrize("words", ["force=true", "skip-backup=true", "--destroy-storage"])
def test_no_message_overrides_a_safeguard(words: str):
    assert find_modules(words) == set()


def test_only_the_preview_of_an_action_offers_its_confirmation():
    readers = {"values/juju_run.py", "commands/etcd_admin.py"}  # They only search for it.
    assert find_modules("confirm=true") == PREVIEWS | readers


def test_only_one_module_builds_commands():
    found = {path.name for path, text in SOURCE.items() if re.search("juju run [^-]", text)}
    assert found == {"juju_run.py"}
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
