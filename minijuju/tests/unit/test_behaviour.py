"""Juju 4 behaviour, and the completeness of the table of differences."""

import pathlib
import re
from typing import TYPE_CHECKING, Any

import pytest

from minijuju.agent import actions
from minijuju.controller import deployment
from minijuju.model import behaviour, errors
from unit import world as worlds

if TYPE_CHECKING:
    pass

CONFORMANCE = pathlib.Path(__file__).parents[1] / "conformance"


def _tests() -> set[str]:
    return {
        name
        for file in CONFORMANCE.glob("test_*.py")
        for name in re.findall(r"^def (test_\w+)\(", file.read_text(), re.MULTILINE)
    }


def test_each_juju_version_difference_has_a_test() -> None:
    test_names = _tests()
    for name, row in behaviour.differences().items():
        assert row.values[0] != row.values[1] or row.values[1] != row.values[2], name
        assert (row.values[0] == row.values[1]) == (row.labels[0] == row.labels[1]), name
        assert row.test in test_names, name
        assert row.source, name


def test_each_limitation_has_a_test_or_reason() -> None:
    test_names = _tests()
    for limitation in behaviour.LIMITATIONS:
        assert limitation.test in test_names or re.match(r"none: \w", limitation.test), (
            limitation.juju
        )


@pytest.mark.parametrize(
    ("version", "name"),
    [("", "3.6"), ("3.6.14", "3.6"), ("4.0", "4.0"), ("4.0.15", "4.0"), ("4.1.0", "4.1")],
)
def test_behaviour_is_found_by_version(version: str, name: str) -> None:
    assert behaviour.for_version(version).name == name
    with pytest.raises(KeyError):
        behaviour.for_version("2.9")


@pytest.fixture
def juju4(world: worlds.World) -> worlds.World:
    """A model that behaves like Juju 4."""
    with world.store.transaction():
        world.state.model.agent_version = "4.0"
    return world


def test_juju4_lists_removed_peer_until_agent_restarts(
    juju4: worlds.World,
) -> None:
    juju4.deploy("probe", 3)
    juju4.run()
    juju4.remove_unit("probe/2")
    juju4.run("probe/2")
    juju4.ran.clear()
    juju4.run()
    assert juju4.hooks("probe/0") == []
    members = juju4.state.units["probe/0"].state.relations[0].members
    assert set(members) == {"probe/1", "probe/2"}
    juju4.restart("probe/0")
    juju4.run()
    members = juju4.state.units["probe/0"].state.relations[0].members
    assert set(members) == {"probe/1"}
    assert juju4.hooks("probe/0") == []


def test_juju4_deletes_unit_during_stop(juju4: worlds.World) -> None:
    juju4.deploy("probe")
    juju4.run()
    seen: list[str] = []
    juju4.scripts["stop"] = lambda tools: seen.append(tools("config-get", fails=1)) or 1
    juju4.remove_unit("probe/0")
    juju4.run()
    assert seen == ['ERROR unit "probe/0" not found\n']
    assert juju4.hooks("probe/0")[-1] == "stop"
    assert "probe/0" not in juju4.state.units


def test_juju4_has_its_own_hooks_variables_and_databag_keys(
    juju4: worlds.World,
) -> None:
    juju4.deploy("probe", 2)
    juju4.run()
    assert "leader-settings-changed" not in {name for _, name, _ in juju4.ran}
    environment = vars(juju4.environment("probe/0", "install"))
    assert environment["JUJU_VERSION"] == "4.0.15"
    assert "JUJU_SLA" not in environment
    assert "JUJU_CHARM_TRACE_CONFIG_CA_CERT" in environment
    assert "private-address" not in juju4.state.relations[0].units["probe/0"].data


def test_juju4_checks_parameters_on_the_unit(
    juju4: worlds.World,
) -> None:
    schema = {"params": {"map": {"type": "object"}, "word": {"type": "string"}}}
    juju4.deploy("probe", actions={"act": schema})
    juju4.run()
    wrong: list[dict[str, Any]] = [{"map": {"a": 1}}, {"word": 7}, {"other": "x"}]
    with juju4.store.transaction():
        for params in wrong:
            assert actions.enqueue(juju4.state, ["probe/0"], "act", params)["tasks"]
        actions.enqueue(juju4.state, ["probe/0"], "act", {"word": "x"})
    juju4.run()
    tasks = list(juju4.state.tasks)
    assert [task.status for task in tasks] == ["failed"] * 3 + ["completed"]
    assert 'must be of type object, given "map' in tasks[0].message
    assert juju4.hooks("probe/0").count("act") == 1


def test_juju4_rejects_refresh_with_new_endpoint(
    juju4: worlds.World,
) -> None:
    juju4.deploy("probe")
    more = juju4.charm(
        "probe", provides={"db": {"interface": "probe"}, "more": {"interface": "x"}}
    )
    uploaded = deployment.upload_charm(juju4.state, juju4.home, str(more))
    with pytest.raises(errors.JujuError) as caught, juju4.store.transaction():
        record = juju4.state.applications["probe"]
        deployment.refresh(juju4.state, juju4.home, record, uploaded, {})
    assert '"backend, db, juju-info, mates, more" do not exist' in caught.value.text
