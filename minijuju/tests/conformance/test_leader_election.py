"""Leadership, dead machines, and the numbering of units, machines and tasks."""

import json
from typing import TYPE_CHECKING

import pytest

from conformance import prober as probers

if TYPE_CHECKING:
    import pathlib

APP = "lead"
LEASE_SECONDS = 6
"""The lease duration that these tests set on minijuju. On Juju it is 60 seconds."""
ELECTION_SECONDS = 180
RELEASE_SECONDS = 55
"""A released lease is taken over within this time. An expiring one takes up to 60 seconds."""


@pytest.fixture(scope="module", autouse=True)
def deployed(prober: probers.Prober, probe: pathlib.Path) -> None:
    """Deploy three units, with short leases on minijuju."""
    if prober.on_minijuju:
        prober.juju.model_config({"minijuju-lease-seconds": str(LEASE_SECONDS)})
    prober.juju.deploy(probe, APP, num_units=3)
    for unit in prober.units(APP):
        prober.expect(unit, "start", timeout=probers.BOOT_TIMEOUT)
    prober.settle()


def _peer_relation(prober: probers.Prober, unit: str) -> str:
    return prober.tool_json(unit, "relation-ids", "mates", "--format=json")[0]


def _add_unit(prober: probers.Prober) -> str:
    before = set(prober.units(APP))
    prober.juju.add_unit(APP)
    (new,) = set(prober.units(APP)) - before
    prober.expect(new, "start", timeout=probers.BOOT_TIMEOUT)
    prober.settle()
    return new


def test_exactly_one_unit_is_leader(prober: probers.Prober) -> None:
    elected = [event for event in prober.events(APP) if event.name == "leader-elected"]
    assert [event.unit for event in elected] == [prober.leader(APP)]
    leads = {
        unit: prober.run_tool(unit, "is-leader", "--format=json")[1].strip()
        for unit in prober.units(APP)
    }
    assert sorted(leads.values()) == ["false", "false", "true"]
    assert leads[prober.leader(APP)] == "true"


def test_trap_12_removed_leader_stays_leader_until_its_last_hook(
    prober: probers.Prober,
) -> None:
    old = prober.leader(APP)
    relation = _peer_relation(prober, old)
    prober.run_steps(old, ["relation-set", "--app", "-r", relation, "legacy=kept"])
    prober.settle()
    mark = prober.mark()
    prober.juju.remove_unit(old)
    prober.wait_until_removed(old)
    elected = prober.expect(APP, "leader-elected", mark)
    teardown = prober.events(old, after=mark)
    assert prober.ends_with_last_hooks(teardown)
    assert all(event.leader for event in teardown)
    assert elected.unit != old
    assert elected.begin > (teardown[-1].end or 0)
    assert elected.begin - (teardown[-1].end or 0) < RELEASE_SECONDS
    prober.settle()
    assert prober.leader(APP) == elected.unit


def test_trap_33_unit_machine_and_task_numbers_are_not_reused(
    prober: probers.Prober,
) -> None:
    machines = {int(name) for name in prober.juju.status().machines}
    numbers = {int(event.unit.partition("/")[2]) for event in prober.events(APP)}
    tasks = [int(prober.start_action(unit)) for unit in prober.units(APP)]
    new = _add_unit(prober)
    assert int(new.partition("/")[2]) == max(numbers) + 1
    assert int(prober.machine(new)) > max(machines)
    assert int(prober.machine(new)) >= len(numbers)
    again = int(prober.start_action(new))
    assert again > max(tasks) > min(tasks)
    prober.settle()


def test_trap_13_app_write_fails_if_leadership_lost(
    prober: probers.Prober,
) -> None:
    old = prober.leader(APP)
    relation = _peer_relation(prober, old)
    steps = [
        ["relation-set", "--app", "-r", relation, "stolen=yes"],
        prober.gate("thirteen"),
        ["is-leader", "--format=json"],
    ]
    prober.set_unit_plan(old, config_changed=steps)
    mark = prober.mark()
    prober.juju.config(APP, {"text": "thirteen"})
    prober.until(
        lambda: prober.event_names(old, after=mark) == ["config-changed"], "the hook began"
    )
    machine = prober.machine(old)
    prober.chaos("pause", machine)
    try:
        elected = prober.expect(APP, "leader-elected", mark, timeout=ELECTION_SECONDS)
        assert elected.unit != old
    finally:
        prober.chaos("resume", machine)
    prober.open_gate(old, "thirteen")
    first = prober.expect(old, "config-changed", mark)
    assert first.leader
    assert first.calls[0]["code"] == 0
    assert first.code == 0
    prober.until(
        lambda: prober.event_names(old, after=mark).count("config-changed") > 1, "a retry"
    )
    bag = prober.tool_json(
        elected.unit, *f"relation-get --format=json --app -r {relation} - {APP}".split()
    )
    assert "stolen" not in bag
    retried = prober.expect(old, "config-changed", mark, where=lambda event: event.id != first.id)
    assert not retried.leader
    assert retried.calls[0]["err"].strip() == "ERROR cannot write relation settings"
    assert "leader-deposed" not in prober.event_names(old, after=mark)
    prober.set_unit_plan(old)
    prober.settle()


def test_trap_34_dead_machine_triggers_no_departed_hook(
    prober: probers.Prober,
) -> None:
    old = prober.leader(APP)
    machine = prober.machine(old)
    relation = _peer_relation(prober, old)
    prober.run_steps(old, ["relation-set", "-r", relation, "last=word"])
    prober.settle()
    mark = prober.mark()
    prober.chaos("kill", machine)
    elected = prober.expect(APP, "leader-elected", mark, timeout=ELECTION_SECONDS)
    assert elected.unit != old
    lost = prober.until(
        lambda: (
            prober.units().get(old) if prober.units()[old].juju_status.current == "lost" else None
        ),
        f"{old} is lost",
        ELECTION_SECONDS,
    )
    assert lost.workload_status.current == "unknown"
    assert "agent lost" in lost.workload_status.message
    assert prober.juju.status().machines[machine].juju_status.current == "down"
    names = [event.name for event in prober.events(APP, after=mark)]
    assert "mates-relation-departed" not in names
    bag = prober.tool_json(
        elected.unit, *f"relation-get --format=json -r {relation} - {old}".split()
    )
    assert bag["last"] == "word"


def test_trap_35_dead_unit_needs_forced_removal(
    prober: probers.Prober,
) -> None:
    (dead,) = [name for name, unit in prober.units().items() if unit.juju_status.current == "lost"]
    machine = prober.machine(dead)
    mark = prober.mark()
    prober.juju.remove_unit(dead)
    with pytest.raises(pytest.fail.Exception):
        prober.wait_until_removed(dead, timeout=4)
    assert prober.events(APP, after=mark) == []
    prober.juju.cli("remove-unit", "--no-prompt", "--force", "--no-wait", dead)
    prober.wait_until_removed(dead, timeout=ELECTION_SECONDS)
    for unit in prober.units(APP) if prober.behaviour.peer_departed else ():
        departed = prober.expect(unit, "mates-relation-departed", mark)
        assert departed.env["JUJU_REMOTE_UNIT"] == departed.env["JUJU_DEPARTING_UNIT"] == dead
    assert prober.events(dead, after=mark) == []
    prober.until(lambda: machine not in prober.juju.status().machines, "the machine is gone")


def test_trap_36_app_databag_outlives_all_units(
    prober: probers.Prober,
) -> None:
    mark = prober.mark()
    prober.juju.remove_unit(*prober.units(APP))
    prober.until(lambda: not prober.units(APP), "all units are gone")
    status = prober.juju.status()
    assert APP in status.apps
    assert status.apps[APP].app_status.current == "unknown"
    new = _add_unit(prober)
    assert "leader-elected" in prober.event_names(new, after=mark)
    relation = _peer_relation(prober, new)
    bag = prober.tool_json(new, *f"relation-get --format=json --app -r {relation} - {APP}".split())
    assert bag["legacy"] == "kept"


def test_removing_unknown_unit_fails(
    prober: probers.Prober,
) -> None:
    with probers.expect_error() as text:
        prober.juju.remove_unit(f"{APP}/999")
    assert f'unit "{APP}/999" not found' in text[0]
    assert json.loads(prober.juju.cli("status", "--format", "json"))["applications"]
