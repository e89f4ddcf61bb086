"""Every action and etcd-admin command matches actions.yaml, and treats its parameters alike."""

from __future__ import annotations

import inspect
import pathlib
import re
from typing import Any

import charm_context
import pytest
from ops import testing

from commands import etcd_admin
from commands.framework import parameters, registry
from commands.framework.result import CommandResult
from hook.lifecycle.admin_command import AdminConfig
from support.any_record import replace

HARMLESS_IF_EMPTY = {
    "defrag": {"member"},
    "diff-backup": {"prefix", "path", "save-to"},
    "endpoints": {"format", "domain"},
    "history": {"prefix", "cluster-name"},
    "list-backups": {"cluster-name"},
    "move-leader": {"to"},
    "preview": {"cluster-name"},
    "recover": {"unit"},
    "restore": {"target"},
    "revoke-client-certificate": {"serial", "common-name"},
    "snapshot": {"keys-version"},
    "undelete": {"save-to"},
    "usage": {"prefix"},
    "verify-backup": {"backup-id"},
}
"""Add a parameter only if its default destroys nothing, and widens no access and no write."""
TEXTS = [
    (action, name)
    for action in parameters.declarations()
    for name, schema in parameters.schemas(action).items()
    if "string" in parameters.types(schema)
]
CHOICES = [
    (action, name, word)
    for action, name in TEXTS
    for word in parameters.schemas(action)[name].get("x-choices", ())
]
ADMIN_TEXTS = [
    (path, name)
    for path, command in registry.COMMANDS.items()
    for name in command.schemas
    if (command.action, name) in TEXTS and "string" in parameters.types(command.schemas[name])
]


def with_required(action: str, given: dict[str, Any]) -> dict[str, Any]:
    schemas = parameters.schemas(action)
    required = parameters.declarations()[action].get("required", ())
    return {name: schemas[name].get("x-choices", ["a"])[0] for name in required} | given


def read(action: str, given: dict[str, Any]) -> dict[str, Any]:
    return parameters.read(parameters.schemas(action), with_required(action, given))


@pytest.mark.parametrize(("action", "name"), TEXTS)
def test_action_rejects_empty_value_unless_harmless(monkeypatch, action, name):
    calls = []
    charm_context.fake_action(monkeypatch, lambda _, **given: calls.append(given) or {})
    monkeypatch.setattr(registry, "check_mode", lambda *_: None)
    context = charm_context.context()

    def run(given: dict[str, str]) -> None:
        event = context.on.action(action, params=with_required(action, given))
        context.run(event, testing.State())

    if name in HARMLESS_IF_EMPTY.get(action, ()):
        run({name: " "})
        assert len(calls) == 1
        assert read(action, {name: ""}) == read(action, {name: " \t"}) == read(action, {})
        return
    with pytest.raises(testing.ActionFailed, match=f"the {name} is empty"):
        run({name: ""})
    assert not calls
    with pytest.raises(parameters.ParameterError):
        read(action, {name: " \t\n"})


@pytest.mark.parametrize("empty", ["", " "])
@pytest.mark.parametrize(("path", "name"), ADMIN_TEXTS)
def test_admin_rejects_empty_value_unless_harmless(monkeypatch, capsys, path, name, empty):
    command, calls = registry.COMMANDS[path], []
    fake = lambda _, **given: calls.append(given) or CommandResult("", {})  # noqa: E731
    monkeypatch.setitem(registry.COMMANDS, path, replace(command, function=fake))
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    given = with_required(command.action, {name: empty})
    words = [given.pop(each) for each in command.positional if each in given]
    words += [f"--{each}={value}" for each, value in given.items()]
    code = etcd_admin.main([*path.split(), *words])
    if name in HARMLESS_IF_EMPTY.get(command.action, ()):
        assert (code, len(calls)) == (0, 1)
    else:
        assert (code, calls) == (1, [])
        assert f"the {name} is empty" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("action", "given", "empty"),
    [
        ("restore", {"backup-id": "latest"}, ("path", "time")),
        ("restore", {"path": "/a"}, ("backup-id", "time", "cluster-name")),
        ("restore", {"revision": 5}, ("backup-id", "path", "time")),
        ("restore", {"time": "5m"}, ("backup-id", "path")),
        ("preview", {"revision": 5}, ("time",)),
        ("undelete", {"revision": 5, "prefix": "/a"}, ("time",)),
        ("diff-backup", {"path": "/a"}, ("time",)),
    ],
)
def test_empty_source_parameter_is_ignored_if_another_source_is_given(action, given, empty):
    assert read(action, given | dict.fromkeys(empty, "")) == read(action, given)


@pytest.mark.parametrize(
    ("action", "given"),
    [
        ("restore", {"path": "", "backup-id": "", "time": ""}),
        ("restore", {"backup-id": "latest", "cluster-name": ""}),
        ("undelete", {"namespace": "", "prefix": "/", "revision": 3}),
        ("undelete", {"namespace": "shop", "prefix": ""}),
        ("undelete", {"namespace": "shop", "time": ""}),
        ("undelete", {"prefix": "/", "include": []}),
        ("undelete", {"prefix": "/", "include": " , "}),
        ("undelete", {"prefix": "/", "exclude": ["/a/*", ""]}),
    ],
)
def test_empty_value_that_changes_the_selection_is_rejected(action, given):
    with pytest.raises(parameters.ParameterError):
        read(action, given)


@pytest.mark.parametrize(("action", "name", "word"), CHOICES)
def test_choice_is_accepted_in_any_case(action, name, word):
    assert read(action, {name: f" {word.upper()}"})[name] == word
    with pytest.raises(parameters.ParameterError, match=word):
        read(action, {name: "other"})


def test_values_have_a_single_type():
    found = read("undelete", {"namespace": 7, "time": 1798372800, "include": "/a,/b"})
    assert (found["namespace"], found["time"], found["include"]) == ("7", "1798372800", ["/a,/b"])


@pytest.mark.parametrize("action", parameters.declarations())
def test_schema_leaves_choice_and_empty_value_checks_to_the_charm(action):
    schemas = parameters.schemas(action)
    for schema in schemas.values():
        assert "enum" not in schema, "Juju checks enum case-sensitively. Use x-choices"
        assert {key for key in schema if key.startswith("x-")} <= {"x-choices", "x-allow-empty"}
        allowed = schema.get("x-allow-empty", [])
        assert allowed is True or set(allowed) <= set(schemas)
        # Juju fills in the default, which the charm then cannot tell from a given value.
        assert schema.get("default") != "" or allowed is True


ACTIONS = {name: registry.load(name) for name in parameters.declarations()}
SYNONYMS = {"debug": "report", "downgrade": "upgrade"}


@pytest.mark.parametrize("name", ACTIONS)
def test_action_is_in_the_file_that_its_name_says(name):
    _, _, module = ACTIONS[name].__module__.split(".")  # commands.SUBJECT.MODULE
    assert module.replace("_", "-") in SYNONYMS.get(name, name)


def test_etcd_admin_has_every_shared_action():
    sources = pathlib.Path(etcd_admin.__file__).parent.rglob("*.py")
    pattern = re.compile(r'^@registry.(?:shared|command)\("(.*?)", "([a-z-]+)', re.MULTILINE)
    others = (path for path in sources if path.name != "etcd_admin.py")
    shared = {found for path in others for found in pattern.findall(path.read_text())}
    assert {(name, word) for word, names in etcd_admin._SHARED.items() for name in names} == shared


FUNCTIONS = {
    **{name: (name, each, parameters.schemas(name)) for name, each in ACTIONS.items()},
    **{f"etcd-admin {p}": (c.action, c.function, c.schemas) for p, c in registry.COMMANDS.items()},
}


@pytest.mark.parametrize("name", FUNCTIONS)
def test_function_takes_the_declared_parameters(name):
    action, function, schemas = FUNCTIONS[name]
    fewest = parameters.read(schemas, with_required(action, {}) if action else {})
    for given in (fewest, dict.fromkeys(schemas)):
        inspect.signature(function).bind("host", **parameters.as_keywords(schemas, given))


@pytest.mark.parametrize(
    ("name", "typed", "meant"),
    [
        ("path", "backup.db", "/home/ubuntu/backup.db"),
        ("path", "./old/backup.db", "/home/ubuntu/old/backup.db"),
        ("path", "~/backup.db", "/home/ubuntu/backup.db"),
        ("path", "/root/backup.db", "/root/backup.db"),
        ("target", "~ubuntu/kept", "/home/ubuntu/kept"),
        ("target", "kept", "kept"),
    ],
)
def test_path_is_read_as_juju_scp_does(name: str, typed: str, meant: str):
    assert parameters.read(parameters.schemas("restore"), {name: typed})[name] == meant
