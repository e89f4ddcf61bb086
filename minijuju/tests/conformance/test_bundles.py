"""Bundles, overlays and availability zones."""

from typing import TYPE_CHECKING

import jubilant
import pytest

if TYPE_CHECKING:
    import pathlib

    from conformance import prober as probers

BUNDLE = """
applications:
  front:
    charm: {probe}
    num_units: 1
    options: {{text: bundle, number: 3}}
    resources: {{blob: ./blob.bin}}
  back:
    charm: {probe}
    num_units: 1
    to: [front/0]
  spare:
    charm: {probe}
    num_units: 1
relations:
- [front:sink, back:source]
- [spare:sink, back:source]
"""
OVERLAY = """
applications:
  front:
    options: {text: overlay}
  spare:
"""


def write_bundle(folder: pathlib.Path, probe: pathlib.Path, overlay: str) -> list[str]:
    """Write the bundle and an overlay, and return the arguments that deploy them."""
    (folder / "bundle.yaml").write_text(BUNDLE.format(probe=probe))
    (folder / "overlay.yaml").write_text(overlay)
    (folder / "blob.bin").write_text("content")
    return ["deploy", str(folder / "bundle.yaml"), "--overlay", str(folder / "overlay.yaml")]


@pytest.mark.minijuju  # Juju keeps the changes that it made before the error.
def test_invalid_bundle_deploys_nothing(
    prober: probers.Prober, probe: pathlib.Path, tmp_path: pathlib.Path
) -> None:
    with pytest.raises(jubilant.CLIError, match="colour"):
        prober.juju.cli(
            *write_bundle(tmp_path, probe, "applications: {spare: {options: {colour: red}}}")
        )
    assert not prober.juju.status().apps


def test_bundle_with_overlay_deploys_and_is_idempotent(
    prober: probers.Prober, probe: pathlib.Path, tmp_path: pathlib.Path
) -> None:
    command = write_bundle(tmp_path, probe, OVERLAY)
    prober.juju.cli(*command)
    prober.expect("front/0", "sink-relation-joined")
    assert set(prober.settle().apps) == {"front", "back"}
    assert prober.machine("back/0") == prober.machine("front/0")
    config = prober.tool_json("front/0", "config-get", "--format=json")
    assert (config["text"], config["number"]) == ("overlay", 3)
    assert prober.run_tool("front/0", "resource-get", "blob")[0] == 0
    assert "upgrade-charm" not in prober.event_names("front/0")

    mark = prober.mark()
    prober.juju.cli(*command)
    prober.settle()
    assert set(prober.units()) == {"front/0", "back/0"}
    if prober.on_minijuju:  # Juju may upload a local charm again.
        assert not prober.events(after=mark)


@pytest.mark.minijuju  # A real cloud has its own zone names.
def test_zones_appear_in_hooks_and_status(prober: probers.Prober, probe: pathlib.Path) -> None:
    prober.juju.deploy(probe, "zoned", to="zone=east")
    assert prober.expect("zoned/0", "install").env["JUJU_AVAILABILITY_ZONE"] == "east"
    machine = prober.juju.status().machines[prober.machine("zoned/0")]
    assert "availability-zone=east" in machine.hardware.split()
