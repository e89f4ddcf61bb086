"""Binding endpoints to spaces."""

import json
from typing import TYPE_CHECKING

import jubilant
import pytest

if TYPE_CHECKING:
    import pathlib

    from conformance import prober as probers

APP, UNIT = "spaced", "spaced/0"

pytestmark = pytest.mark.minijuju  # A real cloud has different subnets.


def test_bound_endpoint_gets_its_space_addresses(
    prober: probers.Prober, probe: pathlib.Path
) -> None:
    subnets = json.loads(prober.juju.cli("subnets", "--format", "json"))["subnets"]
    assert {each["space"] for each in subnets.values()} == {"alpha"}
    six = next(subnet for subnet, each in subnets.items() if each["type"] == "ipv6")
    prober.juju.cli("add-space", "six", six)
    spaces = json.loads(prober.juju.cli("spaces", "--format", "json"))["spaces"]
    assert {s["name"]: list(s["subnets"]) for s in spaces}["six"] == [six]
    with pytest.raises(jubilant.CLIError, match="nowhere"):
        prober.juju.deploy(probe, APP, bind="nowhere")

    prober.juju.deploy(probe, APP, bind={"extra": "six", "mates": "six"})
    prober.expect(UNIT, "start")
    for endpoint, family in {"extra": ":", "mates": ":", "source": "."}.items():
        network = prober.tool_json(UNIT, "network-get", "--format=json", endpoint)
        found = [*network["ingress-addresses"], *network["egress-subnets"]]
        found += [each["value"] for each in network["bind-addresses"][0]["addresses"]]
        assert found
        assert all(family in address for address in found)
    bindings = json.loads(prober.juju.cli("status", "--format", "json"))
    assert bindings["applications"][APP]["endpoint-bindings"]["extra"] == "six"
    mates = prober.tool_json(UNIT, "relation-ids", "mates", "--format=json")[0]
    bag = prober.tool_json(UNIT, "relation-get", "-r", mates, "--format=json", "-", UNIT)
    assert ":" in bag["ingress-address"]
