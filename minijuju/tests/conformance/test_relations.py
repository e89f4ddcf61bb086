"""Relations: which hooks run and in which order, and which databags a unit can read."""

import contextlib
import json
from typing import TYPE_CHECKING, Any

import jubilant
import pytest

from conformance import prober as probers

if TYPE_CHECKING:
    import pathlib

NEAR, FAR = "near", "far"
READ_OWN_DATABAG = "relation-get -r $JUJU_RELATION_ID --format=json - $JUJU_UNIT_NAME"


@pytest.fixture(scope="module", autouse=True)
def related(prober: probers.Prober, probe: pathlib.Path) -> list[probers.Event]:
    """Relate two applications of two units each, and return the resulting events."""
    prober.juju.deploy(probe, NEAR, num_units=2)
    prober.juju.deploy(
        probe,
        FAR,
        num_units=2,
        config={"plan": json.dumps({"sink-relation-created": [READ_OWN_DATABAG]})},
    )
    for application in (NEAR, FAR):
        for unit in prober.units(application):
            prober.expect(unit, "start", timeout=probers.BOOT_TIMEOUT)
    prober.settle()
    mark = prober.mark()
    prober.juju.integrate(f"{NEAR}:source", f"{FAR}:sink")
    for unit in prober.units(FAR):
        _wait_until_joined(prober, unit, mark)
    prober.settle()
    return prober.events(after=mark)


def _wait_until_joined(prober: probers.Prober, unit: str, mark: set[str]) -> None:
    prober.until(
        lambda: (
            prober.event_names(unit, after=mark).count("sink-relation-joined")
            == len(prober.units(NEAR))
        ),
        f"{unit} has joined all of {NEAR}",
    )


def _relation_events(events: list[probers.Event], unit: str, endpoint: str) -> list[probers.Event]:
    return [
        event
        for event in events
        if event.unit == unit and event.name.startswith(f"{endpoint}-relation-")
    ]


def _relation(prober: probers.Prober, unit: str, endpoint: str) -> str:
    (found,) = prober.tool_json(unit, "relation-ids", endpoint, "--format=json")
    return found


def _write_greeting(prober: probers.Prober) -> None:
    """Write a key to the application databag of `NEAR`."""
    leader = prober.leader(NEAR)
    relation = _relation(prober, leader, "source")
    prober.run_steps(leader, ["relation-set", "--app", "-r", relation, "greeting=hello"])


def test_trap_38_databag_starts_with_addresses(
    related: list[probers.Event],
) -> None:
    created = [event for event in related if event.name == "sink-relation-created"]
    assert len(created) == 2
    for event in created:
        bag = json.loads(event.calls[0]["out"])
        assert set(bag) - {"private-address"} == {"ingress-address", "egress-subnets"}
        assert bag["egress-subnets"] == f"{bag['ingress-address']}/32"


def test_trap_05_relation_changed_follows_relation_joined(
    related: list[probers.Event], prober: probers.Prober
) -> None:
    for unit in prober.units(FAR):
        events = _relation_events(related, unit, "sink")
        for index, event in enumerate(events):
            if event.name == "sink-relation-joined":
                follower = events[index + 1]
                assert follower.name == "sink-relation-changed"
                assert follower.env["JUJU_REMOTE_UNIT"] == event.env["JUJU_REMOTE_UNIT"]


def test_trap_06_only_joined_units_are_listed(
    related: list[probers.Event], prober: probers.Prober
) -> None:
    for unit in prober.units(FAR):
        events = _relation_events(related, unit, "sink")
        assert events[0].name == "sink-relation-created"
        assert events[0].output_of("relation-list") == []
        joined = [event for event in events if event.name == "sink-relation-joined"]
        first, second = (event.env["JUJU_REMOTE_UNIT"] for event in joined)
        assert joined[0].output_of("relation-list") == [first]
        assert joined[1].output_of("relation-list") == sorted([first, second])


def test_trap_04_empty_app_databag_triggers_no_relation_changed(
    related: list[probers.Event],
) -> None:
    about_apps = [
        event
        for event in related
        if event.name.endswith("-relation-changed") and not event.env["JUJU_REMOTE_UNIT"]
    ]
    assert about_apps == []


def test_trap_04_app_relation_changed_precedes_relation_joined(
    prober: probers.Prober,
) -> None:
    leader = prober.leader(NEAR)
    relation = _relation(prober, leader, "source")
    mark = prober.mark()
    prober.run_steps(leader, ["relation-set", "--app", "-r", relation, "greeting=hello"])
    for unit in prober.units(FAR):
        event = prober.expect(unit, "sink-relation-changed", mark)
        assert event.env["JUJU_REMOTE_UNIT"] == ""
        assert event.env["JUJU_REMOTE_APP"] == NEAR
        assert event.remote_app == {"greeting": "hello"}
    before = set(prober.units(FAR))
    prober.juju.add_unit(FAR)
    (new,) = set(prober.units(FAR)) - before
    prober.expect(new, "start", timeout=probers.BOOT_TIMEOUT)
    _wait_until_joined(prober, new, set())
    prober.settle()
    events = _relation_events(prober.events(new), new, "sink")
    assert [event.name for event in events[:3]] == [
        "sink-relation-created",
        "sink-relation-changed",
        "sink-relation-joined",
    ]
    assert events[1].env["JUJU_REMOTE_UNIT"] == ""
    assert events[1].output_of("relation-list") == []
    changed = [event for event in events if event.name == "sink-relation-changed"]
    assert [event.env["JUJU_REMOTE_UNIT"] for event in changed].count("") == 1


def test_trap_15_unchanged_data_runs_no_hook_and_empty_value_deletes_key(
    prober: probers.Prober,
) -> None:
    unit = prober.leader(NEAR)
    relation = _relation(prober, unit, "source")
    mark = prober.mark()
    prober.run_steps(unit, ["relation-set", "-r", relation, "one=1", "two=2"])
    event = prober.expect(FAR, "sink-relation-changed", mark)
    assert (event.remote["one"], event.remote["two"]) == ("1", "2")
    prober.settle()
    mark = prober.mark()
    prober.run_steps(unit, ["relation-set", "-r", relation, "one=1", "two=2"])
    prober.settle()
    assert [event.name for event in prober.events(after=mark)] == ["do"]
    prober.run_steps(
        unit, {"run": ["relation-set", "-r", relation, "--file", "-"], "stdin": '{"one": ""}'}
    )
    event = prober.expect(FAR, "sink-relation-changed", mark)
    assert "one" not in event.remote
    assert event.remote["two"] == "2"
    prober.settle()


def test_trap_07_other_hooks_read_cached_databag(
    prober: probers.Prober,
) -> None:
    writer = prober.leader(NEAR)
    reader = prober.leader(FAR)
    relation = _relation(prober, writer, "source")
    prober.run_steps(writer, ["relation-set", "-r", relation, "seen=old"])
    prober.expect(reader, "sink-relation-changed", where=lambda e: e.remote.get("seen") == "old")
    prober.settle()
    mark = prober.mark()
    task = prober.start_action(
        reader,
        prober.gate("seen"),
        ["relation-get", "-r", relation, "--format=json", "seen", writer],
        ["relation-get", "-r", relation, "--format=json", "--app", "seen", NEAR],
    )
    prober.until(lambda: prober.event_names(reader, after=mark) == ["do"], "the action has begun")
    prober.run_steps(
        writer,
        ["relation-set", "-r", relation, "seen=new"],
        ["relation-set", "-r", relation, "--app", "seen=new"],
    )
    prober.open_gate(reader, "seen")
    action = prober.expect(reader, "do", mark)
    assert task
    assert [json.loads(call["out"]) for call in action.calls[1:]] == ["old", "new"]
    prober.expect(
        reader, "sink-relation-changed", mark, where=lambda e: e.remote.get("seen") == "new"
    )
    prober.settle()


def test_trap_14_leader_is_notified_of_its_own_peer_app_write(
    prober: probers.Prober,
) -> None:
    leader = prober.leader(NEAR)
    relation = _relation(prober, leader, "mates")
    mark = prober.mark()
    prober.run_steps(leader, ["relation-set", "--app", "-r", relation, "audience=everyone"])
    for unit in prober.units(NEAR):
        event = prober.expect(unit, "mates-relation-changed", mark)
        assert event.env["JUJU_REMOTE_UNIT"] == ""
        assert event.env["JUJU_REMOTE_APP"] == NEAR
        assert event.remote_app["audience"] == "everyone"
    prober.settle()


def test_access_to_own_app_databag_depends_on_leadership(
    prober: probers.Prober,
) -> None:
    leader = prober.leader(NEAR)
    (other,) = prober.other_units(NEAR, leader)
    source = _relation(prober, leader, "source")
    mates = _relation(prober, leader, "mates")
    _write_greeting(prober)
    prober.run_steps(leader, ["relation-set", "--app", "-r", mates, "audience=everyone"])
    words = ("relation-get", "--format=json", "--app")
    assert prober.tool_json(leader, *words, "-r", source, "-", NEAR)["greeting"] == "hello"
    code, _, error = prober.run_tool(other, *words, "-r", source, "-", NEAR)
    if not prober.behaviour.reads_own_app_databag:
        assert (code, "permission denied" in error) == (1, True)
    assert prober.tool_json(other, *words, "-r", mates, "-", NEAR)["audience"] == "everyone"
    code, _, error = prober.run_tool(other, "relation-set", "--app", "-r", mates, "a=b")
    assert (code, error.strip()) == (1, "ERROR cannot write relation settings")


def test_trap_18_stopped_agent_sees_only_last_change(
    prober: probers.Prober,
) -> None:
    writer = prober.leader(NEAR)
    reader = prober.leader(FAR)
    relation = _relation(prober, writer, "source")
    service = f"jujud-machine-{prober.machine(reader)}"
    mark = prober.mark()
    prober.shell(reader, f"systemctl stop {service}")
    for number in "123":
        prober.run_steps(writer, ["relation-set", "-r", relation, f"count={number}"])
    prober.shell(reader, f"systemctl start {service}")
    event = prober.expect(reader, "sink-relation-changed", mark)
    prober.settle()
    assert event.remote["count"] == "3"
    assert prober.event_names(reader, after=mark) == ["sink-relation-changed"]


def test_trap_39_new_endpoint_hooks_wait_for_upgrade_charm(
    prober: probers.Prober, second_probe: pathlib.Path
) -> None:
    if not prober.behaviour.new_endpoints:
        pytest.skip("this Juju version rejects a charm with a new endpoint")
    stuck, *_ = prober.other_units(FAR, prober.leader(FAR))
    prober.set_unit_plan(stuck, config_changed=[{"exit": 1}])
    prober.juju.config(FAR, {"text": "thirty-nine"})
    prober.until(
        lambda: prober.units()[stuck].workload_status.current == "error", f"{stuck} in error"
    )
    mark = prober.mark()
    prober.juju.refresh(FAR, path=second_probe)
    prober.juju.integrate(f"{NEAR}:source", f"{FAR}:late")
    prober.expect(prober.leader(FAR), "late-relation-changed", mark)
    assert set(prober.event_names(stuck, after=mark)) <= {"config-changed"}
    prober.set_unit_plan(stuck)
    with contextlib.suppress(jubilant.CLIError):  # An automatic retry may have come first.
        prober.juju.cli("resolved", stuck)
    prober.expect(stuck, "late-relation-created", mark)
    prober.settle()
    names = prober.event_names(stuck, after=mark)
    assert names.index("upgrade-charm") < names.index("late-relation-created")
    mark = prober.mark()
    prober.juju.remove_relation(f"{NEAR}:source", f"{FAR}:late")
    prober.expect(stuck, "late-relation-broken", mark)
    prober.settle()


@pytest.fixture(scope="module")
def leaving(prober: probers.Prober) -> tuple[str, list[probers.Event]]:
    """Remove a non-leader unit, and return its name and the resulting events."""
    prober.set_plan(FAR, sink_relation_broken=[READ_OWN_DATABAG])
    _write_greeting(prober)
    prober.settle()
    unit = prober.other_units(FAR, prober.leader(FAR))[-1]
    mark = prober.mark()
    prober.juju.remove_unit(unit)
    prober.wait_until_removed(unit)
    prober.settle()
    return unit, prober.events(after=mark)


def test_trap_08_databag_of_departed_unit_is_readable(
    leaving: tuple[str, list[probers.Event]], prober: probers.Prober
) -> None:
    unit, events = leaving
    for survivor in prober.units(NEAR):
        (departed,) = _relation_events(events, survivor, "source")
        assert departed.name == "source-relation-departed"
        assert departed.env["JUJU_REMOTE_UNIT"] == unit
        assert unit not in departed.output_of("relation-list")
        assert departed.remote["ingress-address"]


def test_trap_09_both_sides_see_removed_unit_depart(
    leaving: tuple[str, list[probers.Event]],
) -> None:
    unit, events = leaving
    departed = [event for event in events if event.name.endswith("-relation-departed")]
    assert {event.env["JUJU_DEPARTING_UNIT"] for event in departed} == {unit}
    own = [event for event in departed if event.unit == unit and event.name.startswith("sink")]
    assert len(own) == 2


def test_trap_10_peers_learn_of_removal_last(
    leaving: tuple[str, list[probers.Event]], prober: probers.Prober
) -> None:
    unit, events = leaving
    own = [event for event in events if event.unit == unit]
    assert prober.ends_with_last_hooks(own)
    ends = {event.name: event.end or 0.0 for event in own}
    for event in events:
        if event.name == "source-relation-departed":
            assert event.begin > ends["sink-relation-broken"]
    for survivor in prober.units(FAR):
        departures = [
            event
            for event in _relation_events(events, survivor, "mates")
            if event.name.endswith("departed")
        ]
        if not departures and not prober.behaviour.peer_departed:
            continue
        (departed,) = departures
        assert departed.begin > ends[own[-1].name]
        assert departed.remote["ingress-address"]


def test_trap_11_relation_broken_can_read_own_data_and_never_runs_for_peers(
    leaving: tuple[str, list[probers.Event]],
) -> None:
    unit, events = leaving
    assert "mates-relation-broken" not in {event.name for event in events}
    (broken,) = [event for event in events if event.name == "sink-relation-broken"]
    assert broken.unit == unit
    assert broken.env["JUJU_REMOTE_UNIT"] == ""
    assert broken.env["JUJU_REMOTE_APP"] == NEAR
    assert broken.output_of("relation-list") == []
    assert "ingress-address" in json.loads(broken.calls[0]["out"])
    assert broken.remote_app["greeting"] == "hello"


@pytest.fixture(scope="module")
def recreated(prober: probers.Prober) -> dict[str, Any]:
    """Remove the relation and create it again.

    Return both relation IDs, a secret read before and after the removal, and each step's events.
    """
    giver, taker = prober.leader(NEAR), prober.leader(FAR)
    old = _relation(prober, giver, "source")
    (secret,) = prober.run_steps(
        giver,
        f"set -e; id=$(secret-add --owner application token=abc); "
        f"secret-grant --relation {old} $id; echo -n $id",
    )
    uri = secret["out"]
    before = prober.run_tool(taker, "secret-get", uri, "--format=json")
    mark = prober.mark()
    prober.juju.remove_relation(f"{NEAR}:source", f"{FAR}:sink")
    for unit in prober.units(NEAR):
        prober.expect(unit, "source-relation-broken", mark)
    for unit in prober.units(FAR):
        prober.expect(unit, "sink-relation-broken", mark)
    removed = prober.events(after=mark)
    after = prober.run_tool(taker, "secret-get", uri, "--format=json")
    mark = prober.mark()
    prober.juju.integrate(f"{NEAR}:source", f"{FAR}:sink")
    for unit in prober.units(FAR):
        _wait_until_joined(prober, unit, mark)
    prober.settle()
    return {
        "relations": (old, _relation(prober, giver, "source")),
        "secret": (before, after),
        "removed": removed,
        "made": prober.events(FAR, after=mark),
    }


def test_trap_09_remote_units_depart_when_relation_is_removed(
    recreated: dict[str, Any],
) -> None:
    departed = [event for event in recreated["removed"] if event.name.endswith("departed")]
    assert departed
    for event in departed:
        assert event.env["JUJU_DEPARTING_UNIT"] == event.env["JUJU_REMOTE_UNIT"]


def test_trap_11_broken_relation_is_not_listed(
    recreated: dict[str, Any],
) -> None:
    broken = [event for event in recreated["removed"] if event.name.endswith("broken")]
    assert {event.name for event in broken} == {"source-relation-broken", "sink-relation-broken"}
    for event in broken:
        assert event.env["JUJU_RELATION_ID"] not in event.output_of("relation-ids")
        assert event.output_of("relation-list") == []


def test_trap_11_last_departed_hook_still_lists_the_relation(recreated: dict[str, Any]) -> None:
    last = {event.unit: event for event in recreated["removed"] if event.name.endswith("departed")}
    assert {unit.partition("/")[0] for unit in last} == {NEAR, FAR}
    for event in last.values():
        assert event.output_of("relation-list") == []
        assert event.output_of("relation-ids") == [event.env["JUJU_RELATION_ID"]]


def test_trap_37_recreated_relation_starts_empty(
    recreated: dict[str, Any],
) -> None:
    old, new = (int(name.partition(":")[2]) for name in recreated["relations"])
    assert new > old
    before, after = recreated["secret"]
    assert json.loads(before[1]) == {"token": "abc"}
    assert (after[0], "permission denied" in after[2]) == (1, True)
    joined = [event for event in recreated["made"] if event.name == "sink-relation-joined"]
    assert joined
    for event in joined:
        assert event.remote_app == {}
        assert set(event.remote) <= {"private-address", "ingress-address", "egress-subnets"}


def test_invalid_integrate_rejected(
    prober: probers.Prober,
) -> None:
    with probers.expect_error() as text:
        prober.juju.integrate(f"{NEAR}:source", f"{FAR}:sink")
    assert "already exists" in text[0]
    with probers.expect_error() as text:
        prober.juju.integrate(f"{NEAR}:single", f"{FAR}:sink")
    assert prober.behaviour.no_match_error in text[0]
    with probers.expect_error() as text:
        prober.juju.integrate(NEAR, FAR)
    assert "ambiguous relation" in text[0]


def test_trap_09_own_units_depart_when_application_is_removed(
    prober: probers.Prober,
) -> None:
    survivors = set(prober.units(NEAR))
    removed = set(prober.units(FAR))
    mark = prober.mark()
    prober.juju.remove_application(FAR)
    prober.until(lambda: FAR not in prober.juju.status().apps, f"{FAR} is gone")
    for unit in survivors:
        prober.expect(unit, "source-relation-broken", mark)
    departed = [
        event
        for event in prober.events(after=mark)
        if event.name in ("source-relation-departed", "sink-relation-departed")
    ]
    for event in departed:
        departing = event.env["JUJU_DEPARTING_UNIT"]
        expected = event.unit if event.unit in removed else event.env["JUJU_REMOTE_UNIT"]
        assert departing == expected
    assert {event.unit for event in departed} == survivors | removed
