"""Relations that are suspended, resumed and dropped. The tests run in order."""

from typing import TYPE_CHECKING

import pytest

from conformance import prober as probers

if TYPE_CHECKING:
    import pathlib

pytestmark = pytest.mark.minijuju  # Juju would need an offer, and minijuju has none.

ENDPOINTS = {"near/0": "source", "far/0": "sink"}


@pytest.fixture(scope="module")
def relation(prober: probers.Prober, probe: pathlib.Path) -> str:
    """Relate two units, let each fill its databags and share a secret, and return the ID."""
    prober.juju.deploy(probe, "near")
    prober.juju.deploy(probe, "far", to="0")
    prober.juju.integrate("near:source", "far:sink")
    number = ""
    for unit, endpoint in ENDPOINTS.items():
        joined = prober.expect(unit, f"{endpoint}-relation-joined")
        number = joined.env["JUJU_RELATION_ID"].partition(":")[2]
        (call,) = prober.run_steps(
            unit,
            f"set -e; id=$(secret-add token=abc); secret-grant --relation {number} $id; "
            f"relation-set --app -r {number} secret=$id; relation-set -r {number} own=old",
        )
        assert call["code"] == 0, call
    prober.settle()
    return number


def _hooks_after(prober: probers.Prober, *command: str) -> dict[str, list[probers.Event]]:
    """Run a Juju command, and return the hooks that each unit runs as a result."""
    mark = prober.mark()
    prober.juju.cli(*command)
    prober.settle()
    return {unit: prober.events(unit, after=mark) for unit in ENDPOINTS}


def _kinds(events: list[probers.Event]) -> list[str]:
    return [event.name.rpartition("-")[2] for event in events]


def test_remote_application_appears_to_be_in_another_model(
    prober: probers.Prober, relation: str
) -> None:
    def model(unit: str, number: str) -> str:
        return prober.tool_json(unit, "relation-model-get", "-r", number, "--format=json")["uuid"]

    own = prober.events()[0].env["JUJU_MODEL_UUID"]
    assert model("near/0", relation) == own
    prober.juju.model_config({"minijuju-remote-applications": "far"})
    assert own not in {model(unit, relation) for unit in ENDPOINTS}
    (peers,) = prober.tool_json("far/0", "relation-ids", "mates", "--format=json")
    assert model("far/0", peers) == own


def test_invalid_relation_rejected(prober: probers.Prober, relation: str) -> None:
    (peers,) = prober.tool_json("near/0", "relation-ids", "mates", "--format=json")
    for words, message in (
        ([], "no relation ids specified"),
        ([relation, "near"], 'relation ID "near" not valid'),
        (["999"], "not found"),
        ([peers.partition(":")[2]], "not associated with an offer"),
    ):
        with probers.expect_error() as text:
            prober.juju.cli("suspend-relation", *words)
        assert message in text[0]


def test_suspension_breaks_relation_on_both_sides(prober: probers.Prober, relation: str) -> None:
    hooks = _hooks_after(prober, "suspend-relation", relation, "--message", "unpaid")
    for unit, endpoint in ENDPOINTS.items():
        assert _kinds(hooks[unit]) == ["departed", "broken"]
        listed = [event.output_of("relation-ids") for event in hooks[unit]]
        assert listed == [[f"{endpoint}:{relation}"], []]
        assert "relation not found" in prober.run_tool(unit, "relation-list", "-r", relation)[2]


def test_trap_46_resumed_relation_keeps_id_and_application_databags(
    prober: probers.Prober, relation: str
) -> None:
    hooks = _hooks_after(prober, "resume-relation", relation)
    for unit, endpoint in ENDPOINTS.items():
        assert _kinds(hooks[unit]) == ["created", "changed", "joined", "changed"]
        created, _, joined, _ = hooks[unit]
        assert created.output_of("relation-ids") == [f"{endpoint}:{relation}"]
        secret = prober.tool_json(
            unit, "secret-get", created.remote_app["secret"], "--format=json"
        )
        assert secret == {"token": "abc"}
        assert "ingress-address" in joined.remote
        assert "own" not in joined.remote


def test_removing_suspended_relation_runs_no_hook(prober: probers.Prober, relation: str) -> None:
    _hooks_after(prober, "suspend-relation", relation)
    assert not any(_hooks_after(prober, "remove-relation", relation).values())
    assert "source" not in prober.juju.status().apps["near"].relations


@pytest.mark.usefixtures("relation")
@pytest.mark.parametrize("kinds", [[], ["departed"]])
def test_dropped_relation_stays_listed(prober: probers.Prober, kinds: list[str]) -> None:
    created = _hooks_after(prober, "integrate", "near:source", "far:sink")["near/0"][0]
    name = created.env["JUJU_RELATION_ID"]
    flags = [f"--{kind}" for kind in kinds]
    hooks = _hooks_after(prober, "chaos", "drop-relation", name.partition(":")[2], *flags)
    assert [_kinds(events) for events in hooks.values()] == [kinds, kinds]
    assert "source" not in prober.juju.status().apps["near"].relations
    assert name in prober.tool_json("near/0", "relation-ids", "source", "--format=json")
    members = prober.tool_json("near/0", "relation-list", "-r", name, "--format=json")
    assert members == ([] if kinds else ["far/0"])
    for command, error in (
        (("relation-get", "-r", name, "-", "near/0"), "relation not found"),
        (("relation-set", "-r", name, "--app", "a=b"), "relation not found"),
        (("network-get", "-r", name, "mates"), "permission denied"),
    ):
        assert error in prober.run_tool("near/0", *command)[2]
