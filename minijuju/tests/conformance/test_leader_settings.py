"""The leader settings of Juju 3: `leader-get`, `leader-set` and `leader-settings-changed`."""

import json
from typing import TYPE_CHECKING

import jubilant
import pytest

from conformance import prober as probers

if TYPE_CHECKING:
    import pathlib

APP = "settings"
CHANGED = "leader-settings-changed"
READ = ["leader-get", "--format=json"]


@pytest.fixture(scope="module")
def leader(prober: probers.Prober, probe: pathlib.Path) -> str:
    """Deploy two units that read the settings when they change, and return the leader."""
    if not prober.behaviour.leader_settings:
        pytest.skip("this Juju version has no leader settings")
    prober.juju.deploy(probe, APP, num_units=2, config={"plan": json.dumps({CHANGED: [READ]})})
    for unit in prober.units(APP):
        prober.expect(unit, "start", timeout=probers.BOOT_TIMEOUT)
    prober.settle()
    return prober.leader(APP)


@pytest.fixture(scope="module")
def follower(prober: probers.Prober, leader: str) -> str:
    """The unit that is not the leader."""
    return prober.other_units(APP, leader)[0]


def test_change_notifies_only_the_follower(
    prober: probers.Prober, leader: str, follower: str
) -> None:
    mark = prober.mark()
    before, _, after = prober.run_steps(leader, READ, ["leader-set", "pem=a=\nb"], READ)
    assert "pem" not in json.loads(before["out"])
    assert json.loads(after["out"])["pem"] == "a=\nb"
    assert prober.expect(follower, CHANGED, mark).calls[0]["out"] == after["out"]
    prober.run_steps(leader, ["leader-set", "pem=a=\nb"])  # The same value triggers nothing.
    prober.settle()
    assert [e.unit for e in prober.events(after=mark) if e.name == CHANGED] == [follower]


def test_empty_value_deletes_only_its_key(prober: probers.Prober, leader: str) -> None:
    prober.run_steps(leader, ["leader-set", "kept=1", "deleted=2"], ["leader-set", "deleted="])
    assert prober.tool_json(leader, *READ, "deleted") is None
    assert prober.tool_json(leader, *READ, "-")["kept"] == "1"


def test_follower_cannot_write(prober: probers.Prober, follower: str) -> None:
    code, _, error = prober.run_tool(follower, "leader-set", "stolen=yes")
    assert (code, "not the leader" in error) == (1, True)
    assert prober.tool_json(follower, *READ, "stolen") is None


def test_malformed_arguments_rejected(prober: probers.Prober, leader: str) -> None:
    calls = prober.run_steps(leader, ["leader-set", "word"], ["leader-get", "a=b"])
    assert [call["code"] for call in calls] == [2, 2]


def test_trap_47_write_survives_a_failed_script(
    prober: probers.Prober, leader: str, follower: str
) -> None:
    with pytest.raises(jubilant.TaskError):
        prober.run_steps(leader, ["leader-set", "failed=yes"], {"exit": 1})
    assert prober.tool_json(follower, *READ, "failed") == "yes"


def test_agent_restart_repeats_the_hook(prober: probers.Prober, follower: str) -> None:
    prober.settle()
    mark = prober.mark()
    prober.shell(follower, f"systemctl restart jujud-machine-{prober.machine(follower)}")
    prober.expect(follower, CHANGED, mark)
    prober.settle()
    assert prober.event_names(follower, after=mark) == [CHANGED]


def test_settings_outlive_the_leader(prober: probers.Prober, leader: str, follower: str) -> None:
    prober.run_steps(leader, ["leader-set", "legacy=kept"])
    prober.juju.remove_unit(leader)
    prober.expect(follower, "leader-elected")
    assert prober.tool_json(follower, *READ, "legacy") == "kept"
