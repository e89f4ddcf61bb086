"""Hook tools without machines: flags, formats, exit codes and buffered writes."""

import json
from typing import TYPE_CHECKING, Any

import pytest

from minijuju.agent import toolkit
from minijuju.model import errors, records
from minijuju.model.rules import relations, secrets

if TYPE_CHECKING:
    from collections.abc import Callable

    from unit import world as worlds


@pytest.fixture
def in_hook(world: worlds.World) -> Callable[[Callable[[worlds.Tools], Any], str], None]:
    """Return a function that runs a script as a unit's `update-status` hook, then all agents."""
    world.deploy(
        "probe",
        2,
        config={
            "text": {"type": "string", "default": "a"},
            "number": {"type": "int"},
            "flag": {"type": "boolean", "default": False},
        },
        storage={"data": {"type": "filesystem", "multiple": {"range": "1-2"}}},
    )
    world.run()

    def run(act: Callable[[worlds.Tools], Any], unit: str = "") -> None:
        unit = unit or world.state.applications["probe"].lease.holder
        world.scripts = {f"{unit}:update-status": lambda tools: act(tools) and None}
        world.agent(unit)._update_at = 0
        world.run()
        world.scripts = {}

    return run


def follower(world: worlds.World) -> str:
    leader = world.state.applications["probe"].lease.holder
    return next(unit.name for unit in world.state.units_of("probe") if unit.name != leader)


def test_config_get_keeps_types_and_omits_unset(in_hook: Any) -> None:
    def act(tools: worlds.Tools) -> None:
        assert json.loads(tools("config-get", "--format=json")) == {"flag": False, "text": "a"}
        assert tools("config-get", "--all", "--format", "json").count("null") == 1
        assert tools("config-get", "number", "--format=json") == "null\n"
        assert tools("config-get", "number") == ""
        assert tools("config-get", "flag") == "False\n"

    in_hook(act)


def test_errors_match_juju(in_hook: Any) -> None:
    def act(tools: worlds.Tools) -> None:
        assert "relation not found" in tools("relation-get", "-r", "db:9", "-", "x/0", fails=2)
        assert "no relation id specified" in tools("relation-get", fails=2)
        assert "not running an action" in tools("action-get", fails=1)
        assert "option provided but not defined: --no" in tools("is-leader", "--no", fails=2)
        tools("status-set", "error", "x", fails=2)
        tools("status-set", "unknown", fails=2)
        assert "permission denied" in tools("credential-get", "--format=json", fails=1)

    in_hook(act)


def test_non_leader_cannot_write_for_application(world: worlds.World, in_hook: Any) -> None:
    def act(tools: worlds.Tools) -> None:
        error = tools("relation-set", "-r", "mates:0", "--app", "k=v", fails=1)
        assert error == "ERROR cannot write relation settings\n"
        error = tools("status-set", "--application=True", "active", fails=1)
        assert error == "ERROR this unit is not the leader\n"
        assert "not the leader" in tools("secret-add", "key=value", fails=1)
        assert tools("is-leader", "--format=json") == "false\n"

    in_hook(act, follower(world))


def test_relation_set_is_buffered_but_readable_in_same_hook(
    world: worlds.World, in_hook: Any
) -> None:
    def act(tools: worlds.Tools) -> None:
        me = tools.context.unit_name
        before = world.state.relations[0].units[me].version
        tools("relation-set", "-r", "mates:0", "--file", "-", stdin='{"a": "1", "b": "2"}')
        tools("relation-set", "-r", "0", "a=")
        shown = json.loads(tools("relation-get", "-r", "0", "--format=json", "-", me))
        assert shown["b"] == "2"
        assert "a" not in shown
        assert world.state.relations[0].units[me].version == before

    in_hook(act)
    leader = world.state.applications["probe"].lease.holder
    assert world.state.relations[0].units[leader].data["b"] == "2"


def test_port_changes_are_listed_and_applied(world: worlds.World, in_hook: Any) -> None:
    def act(tools: worlds.Tools) -> None:
        tools("open-port", "8080")
        tools("open-port", "9000-9010/udp")
        tools("open-port", "icmp")
        shown = json.loads(tools("opened-ports", "--format=json"))
        assert shown == ["8080/tcp", "9000-9010/udp", "icmp"]
        tools("close-port", "8080/tcp")

    in_hook(act)
    leader = world.state.units[world.state.applications["probe"].lease.holder]
    assert [port["from"] for port in leader.ports] == [9000, -1]


def test_storage_add_attaches_after_the_hook(world: worlds.World, in_hook: Any) -> None:
    in_hook(lambda tools: tools("storage-add", "data=1"))
    leader = world.state.applications["probe"].lease.holder
    assert world.hooks(leader)[-1] == "data-storage-attached"
    assert len(world.state.storage_of(leader)) == 2


def test_secret_changed_runs_once_per_revision(world: worlds.World, in_hook: Any) -> None:
    uris: list[str] = []

    def create(tools: worlds.Tools) -> None:
        uris.append(tools("secret-add", "--label", "mine", "key=one").strip())
        assert json.loads(tools("secret-get", uris[0], "--format=json")) == {"key": "one"}

    in_hook(create)
    other = follower(world)
    in_hook(lambda tools: tools("secret-get", uris[0], "--label", "theirs"), other)
    in_hook(lambda tools: tools("secret-set", uris[0], "key=one"))
    assert "secret-changed" not in world.hooks(other)
    in_hook(lambda tools: tools("secret-set", uris[0], "key=two"))
    assert world.hooks(other).count("secret-changed") == 1
    assert world.environment(other, "secret-changed").JUJU_SECRET_LABEL == "theirs"
    seen: list[str] = []
    in_hook(lambda tools: seen.append(tools("secret-get", "--label", "theirs", "key")), other)
    in_hook(lambda tools: seen.append(tools("secret-get", uris[0], "key", "--peek")), other)
    in_hook(lambda tools: seen.append(tools("secret-get", uris[0], "key", "--refresh")), other)
    assert seen == ["one\n", "two\n", "two\n"]
    leader = world.state.applications["probe"].lease.holder
    assert world.environment(leader, "secret-remove").JUJU_SECRET_REVISION == "1"


def test_secret_holds_bytes(in_hook: Any) -> None:
    output: list[str] = []

    def act(tools: worlds.Tools) -> None:
        uri = tools("secret-add", "key#base64=Y2Fm6Q0K").strip()  # "café" in Latin-1, and CRLF
        output.extend(
            tools("secret-get", uri, key, "--format=json") for key in ("key", "key#base64")
        )

    in_hook(act)
    assert list(map(json.loads, output)) == ["caf\ufffd\r\n", "Y2Fm6Q0K"]


def test_secret_size_limit_counts_base64() -> None:
    assert secrets.decode_content({"key": "x" * 750_000})
    with pytest.raises(errors.JujuError, match="too large: 1000004 bytes"):
        secrets.decode_content({"key": "x" * 750_001})


def test_duplicate_secret_label_fails_the_hook(world: worlds.World, in_hook: Any) -> None:
    in_hook(lambda tools: tools("secret-add", "--label", "one", "key=value"))
    in_hook(lambda tools: tools("secret-add", "--label", "one", "key=other"))
    leader = world.state.applications["probe"].lease.holder
    assert world.state.units[leader].agent.message == 'hook failed: "update-status"'
    assert len(world.state.secrets) == 1


def test_secret_grant_ends_with_relation(world: worlds.World, in_hook: Any) -> None:
    world.deploy("client")
    relation = world.integrate("client:backend", "probe:db")
    world.run()
    uris: list[str] = []

    def share(tools: worlds.Tools) -> None:
        uris.append(tools("secret-add", "key=value").strip())
        tools("secret-grant", uris[0], "-r", f"db:{relation.id}")

    in_hook(share)

    def read(tools: worlds.Tools, fails: int) -> None:
        tools("secret-get", uris[0], fails=fails)

    in_hook(lambda tools: read(tools, 0), "client/0")
    with world.store.transaction():
        relations.destroy(world.state, world.state.relations[relation.id])
    world.run()
    in_hook(lambda tools: read(tools, 1), "client/0")


def test_secret_expired_runs_on_owner(world: worlds.World, in_hook: Any) -> None:
    in_hook(lambda tools: tools("secret-add", "--owner", "unit", "--expire", "0s", "key=value"))
    leader = world.state.applications["probe"].lease.holder
    world.run()
    assert world.hooks(leader).count("secret-expired") == 1
    (secret,) = world.state.secrets
    hooks, later = secrets.due_hooks(world.state, world.state.units[leader])
    assert hooks == []
    assert later == pytest.approx(secret.revisions[1].expired_told + 300)


def test_every_tool_has_help(in_hook: Any) -> None:
    def act(tools: worlds.Tools) -> None:
        for name in toolkit.TOOLS:
            assert tools(name, "--help").startswith(f"Usage: {name} "), name
        assert "--file " in tools("relation-set", "--help")
        assert "--app (= false)" in tools("relation-set", "--help")
        tools("juju-log", "--", "--help")

    in_hook(act)


def test_secret_info_is_only_for_its_owner(world: worlds.World, in_hook: Any) -> None:
    world.deploy("client")
    relation = world.integrate("client:backend", "probe:db")
    world.run()
    uris: list[str] = []

    def share(tools: worlds.Tools) -> None:
        uris.append(tools("secret-add", "key=value").strip())
        tools("secret-grant", uris[0], "-r", f"db:{relation.id}")

    in_hook(share)
    in_hook(lambda tools: tools("secret-info-get", uris[0]))
    errors: list[str] = []

    def ask(tools: worlds.Tools) -> None:
        tools("secret-get", uris[0], "--label", "theirs")
        errors.append(tools("secret-info-get", uris[0], fails=1))
        errors.append(tools("secret-info-get", "--label", "theirs", fails=1))

    in_hook(ask, "client/0")
    in_hook(ask, follower(world))
    bare = uris[0].removeprefix("secret:")
    assert errors == [f'ERROR secret "{bare}" not found\n'] * 4


@pytest.mark.parametrize(
    ("value", "form", "text"),
    [
        ("", "smart", ""),
        (["a", "b"], "smart", "a\nb\n"),
        (True, "json", "true\n"),
        (None, "json", "null\n"),
        ({"a": "b"}, "json", '{"a":"b"}\n'),
        ({"a": ["b"]}, "yaml", "a:\n- b\n"),
        ("text", "yaml", "text\n"),
        ({"b": "1", "a": "true"}, "yaml", 'a: "true"\nb: "1"\n'),
        ({"k": "one\n two"}, "yaml", "k: |-\n  one\n   two\n"),
    ],
)
def test_output_formats_match_juju(value: Any, form: str, text: str) -> None:
    assert toolkit.render(form, value) == text


def test_unchanged_databag_keeps_its_version() -> None:
    bag = records.Databag({"a": "1"}, 3)
    assert not relations.write_databag(bag, {"a": "1", "b": ""})
    assert bag.version == 3
    assert relations.write_databag(bag, {"a": ""})
    assert (bag.data, bag.version) == ({}, 4)


def test_secret_uri_fragment_is_ignored(world: worlds.World, in_hook: Any) -> None:
    output: list[str] = []
    in_hook(lambda tools: output.append(tools("secret-add", "key=value").strip()))
    read = ("secret-get", f"{output[0]}#any", "--label", "mine", "--format=json")
    in_hook(lambda tools: output.append(tools(*read)), follower(world))
    assert json.loads(output[1]) == {"key": "value"}
