"""Defects of Juju that change the hooks of a removal."""

from typing import TYPE_CHECKING

import pytest

from conformance import prober as probers

if TYPE_CHECKING:
    import pathlib

APP = "going"


@pytest.fixture(scope="module", autouse=True)
def deployed(prober: probers.Prober, probe: pathlib.Path) -> None:
    """Deploy two units, each with a volume."""
    prober.juju.deploy(probe, APP, num_units=2, storage={"data": "lxd,1,64M"})
    for number in range(2):
        prober.expect(f"{APP}/{number}", "start", timeout=probers.BOOT_TIMEOUT)
    prober.settle()


def test_peer_relation_breaks_before_stop_after_agent_restart(prober: probers.Prober) -> None:
    unit = f"{APP}/1"
    prober.set_unit_plan(unit, stop=[["relation-ids", "mates", "--format=json"]])
    prober.shell(unit, f"systemctl restart jujud-machine-{prober.machine(unit)}")
    prober.settle()
    mark = prober.mark()
    prober.juju.remove_unit(unit, destroy_storage=True)
    prober.wait_until_removed(unit)
    names = prober.event_names(unit, after=mark)
    assert names[-4:] == ["mates-relation-departed", "mates-relation-broken", "stop", "remove"]
    (listed,) = prober.expect(unit, "stop", mark).calls
    assert listed["out"].strip() == "[]"


def test_trap_48_peer_relation_ends_last(prober: probers.Prober, probe: pathlib.Path) -> None:
    prober.juju.deploy(probe, "near", num_units=2, to=["0", "0"])
    mark = prober.mark()
    prober.juju.integrate("near:sink", f"{APP}:source")
    prober.expect("near/1", "sink-relation-joined", mark)
    prober.expect("near/1", "mates-relation-joined")
    prober.settle()
    prober.set_unit_plan("near/1", stop=[["relation-ids", "mates"]])
    mark = prober.mark()
    prober.juju.remove_unit("near/1")
    prober.wait_until_removed("near/1")
    assert prober.event_names("near/1", after=mark)[:4] == [
        *("sink-relation-departed", "sink-relation-broken", "mates-relation-departed", "stop")
    ]
    (listed,) = prober.expect("near/1", "stop", mark).calls
    assert listed["out"].startswith("mates:")


def test_trap_49_broken_has_no_remote_application_after_agent_restart(
    prober: probers.Prober,
) -> None:
    prober.shell("0", "systemctl restart jujud-machine-0")
    prober.settle()
    mark = prober.mark()
    prober.juju.remove_application("near")
    assert prober.expect(f"{APP}/0", "source-relation-broken", mark).env["JUJU_REMOTE_APP"] == ""
    prober.until(lambda: "near" not in prober.juju.status().apps, "removal of near")


def test_attachment_in_destroyed_model_depends_on_juju_version(prober: probers.Prober) -> None:
    unit = f"{APP}/0"
    (volume,) = prober.tool_json(unit, "storage-list", "data", "--format=json")
    # The failing hook keeps the model, and with it the log.
    prober.set_unit_plan(unit, stop=[["storage-list"], ["storage-get", "-s", volume], {"exit": 1}])
    mark = prober.mark()
    with probers.expect_error():
        words = ("--no-prompt", "--destroy-storage", "--timeout", "5s")
        prober.juju.cli("destroy-model", str(prober.juju.model), *words, include_model=False)
    listed, located = prober.expect(unit, "stop", mark).calls
    lost = prober.behaviour.destroy_model_loses_attachments
    assert ("data-storage-detaching" not in prober.event_names(unit, after=mark)) == lost
    assert (volume in listed["out"]) == lost
    assert located["code"] != 0
    prober.juju.cli("remove-unit", "--no-prompt", "--force", "--no-wait", unit)
