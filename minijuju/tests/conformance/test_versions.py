"""The differences between Juju 3.6, 4.0 and 4.1. Each test expects the result for its version.

On minijuju, each test runs once per version. On Juju, it runs for the installed version.
`minijuju.model.behaviour` lists the differences and their sources.
"""

import json
from typing import TYPE_CHECKING, Any

import jubilant
import pytest

from conformance import prober as probers
from minijuju.model import behaviour
from minijuju.testing import entering

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

APP, COLOCATED = "vary", "beside"


@pytest.fixture(scope="module", params=sorted(behaviour.BEHAVIOURS))
def prober(request: pytest.FixtureRequest, on_minijuju: bool) -> Iterator[probers.Prober]:
    """A `Prober` for a new model of each Juju version."""
    config = {"agent-version": request.param} if on_minijuju else {}
    with jubilant.temp_model(config=config) as juju:
        made = probers.Prober(juju, on_minijuju)
        if made.behaviour.name != request.param:
            pytest.skip(f"this controller is Juju {made.behaviour.name}")
        yield made


@pytest.fixture(scope="module", autouse=True)
def deployed(prober: probers.Prober, probe: pathlib.Path) -> None:
    """Deploy two units, and a related unit on the first one's machine, without using SSH."""
    prober.juju.deploy(probe, APP, num_units=2, storage={"data": "lxd,1,64M"})
    prober.juju.deploy(probe, COLOCATED, to="0")
    prober.juju.integrate(f"{APP}:source", f"{COLOCATED}:sink")
    for unit in (f"{APP}/0", f"{APP}/1", f"{COLOCATED}/0"):
        prober.expect(unit, "start", timeout=probers.BOOT_TIMEOUT)
    prober.settle()


def _leader_and_follower(prober: probers.Prober) -> tuple[str, str]:
    leader = prober.leader(APP)
    return leader, next(unit for unit in (f"{APP}/0", f"{APP}/1") if unit != leader)


def _status(prober: probers.Prober) -> dict[str, Any]:
    return json.loads(prober.juju.cli("status", "--format", "json"))


def test_ssh_without_a_key_depends_on_juju_version(
    prober: probers.Prober,
) -> None:
    if prober.behaviour.needs_ssh_key:
        with pytest.raises(jubilant.CLIError) as failed:
            prober.juju.ssh(f"{APP}/0", "true")
        assert "Permission denied" in failed.value.stderr
        with pytest.raises(jubilant.CLIError):
            prober.juju.scp(f"{APP}/0:/etc/hostname", "/tmp")
    entering.admit(prober.juju, prober.on_minijuju)
    assert prober.juju.ssh(f"{APP}/0", "whoami").strip() == "ubuntu"


def test_direct_ssh_depends_on_juju_version(prober: probers.Prober) -> None:
    if not prober.behaviour.ssh_through_controller:
        with probers.expect_error() as text:
            prober.juju.cli("ssh", "--direct", f"{APP}/0", "true")
        assert "not defined: --direct" in text[0]
        return
    assert prober.juju.cli("ssh", "--direct", f"{APP}/0", "whoami").strip() == "ubuntu"
    assert prober.juju.cli("ssh", f"root@{APP}/0", "whoami").strip() == "ubuntu"


def test_filtered_status_depends_on_juju_version(prober: probers.Prober) -> None:
    shown = json.loads(prober.juju.cli("status", COLOCATED, "--format", "json"))
    units = {unit for app in shown["applications"].values() for unit in app["units"]}
    neighbours = {f"{APP}/0"} if prober.behaviour.status_of_neighbours else set()
    assert (units, list(shown["machines"])) == ({f"{COLOCATED}/0", *neighbours}, ["0"])


def test_config_file_depends_on_juju_version(prober: probers.Prober) -> None:
    command, document = ("config", COLOCATED, "--file", "-"), f"{COLOCATED}: {{text: from a file}}"
    if prober.behaviour.config_file:
        prober.juju.cli(*command, stdin=document)
        assert prober.juju.config(COLOCATED)["text"] == "from a file"
        prober.settle()
        return
    with probers.expect_error() as text:
        prober.juju.cli(*command, stdin=document)
    assert "not implemented" in text[0]


@pytest.mark.minijuju
def test_secret_changed_across_models_depends_on_juju_version(prober: probers.Prober) -> None:
    leader, follower = _leader_and_follower(prober)
    consumer = f"{COLOCATED}/0"
    prober.juju.model_config({"minijuju-remote-applications": COLOCATED})
    script = "id=$(secret-add key=old); secret-grant -r $(relation-ids source) $id; echo -n $id"
    (added,) = prober.run_steps(leader, script)
    for reader in (consumer, follower):
        assert prober.tool_json(reader, "secret-get", added["out"], "--format=json")
    mark = prober.mark()
    prober.run_steps(leader, ["secret-set", added["out"], "key=new"])
    prober.expect(follower, "secret-changed", mark)
    prober.settle()
    announced = "secret-changed" in prober.event_names(consumer, after=mark)
    assert announced == prober.behaviour.remote_secret_changed
    read = ("secret-get", added["out"], "--refresh", "--format=json")
    assert prober.tool_json(consumer, *read) == {"key": "new"}
    prober.juju.model_config({"minijuju-remote-applications": ""})


def test_version_is_reported_consistently(
    prober: probers.Prober,
) -> None:
    version = prober.juju.status().model.version
    assert behaviour.for_version(version) == prober.behaviour
    assert prober.expect(f"{APP}/0", "install").env["JUJU_VERSION"] == version
    observed = prober.shell(f"{APP}/0", "/var/lib/juju/tools/machine-*/jujud version")
    assert observed.startswith(f"{version}-")


def test_hook_variables_depend_on_juju_version(
    prober: probers.Prober,
) -> None:
    there = set(prober.expect(f"{APP}/0", "install").env)
    known = {name for each in behaviour.BEHAVIOURS.values() for name, _ in each.hook_variables}
    assert there & known == set(dict(prober.behaviour.hook_variables))


def test_leader_tools_depend_on_juju_version(prober: probers.Prober) -> None:
    calls = prober.run_steps(prober.leader(APP), ["leader-get"], ["leader-set", "absent="])
    expected = 0 if prober.behaviour.leader_settings else 127
    assert [call["code"] for call in calls] == [expected, expected]


def test_leader_settings_hook_and_private_address_depend_on_juju_version(
    prober: probers.Prober,
) -> None:
    _, follower = _leader_and_follower(prober)
    observed = "leader-settings-changed" in prober.event_names(follower)
    assert observed == prober.behaviour.leader_settings
    joined = prober.expect(follower, "mates-relation-joined")
    assert ("private-address" in joined.remote) == prober.behaviour.private_address
    assert joined.remote["ingress-address"]


def test_state_get_with_nothing_stored_depends_on_juju_version(
    prober: probers.Prober,
) -> None:
    observed = prober.tool_json(f"{APP}/0", "state-get", "--format=json")
    assert observed == json.loads(prober.behaviour.empty_state_output)


def test_non_leader_access_to_own_app_databag_depends_on_juju_version(
    prober: probers.Prober,
) -> None:
    _, follower = _leader_and_follower(prober)
    (relation,) = prober.tool_json(follower, "relation-ids", "source", "--format=json")
    question = f"relation-get --format=json --app -r {relation} - {APP}".split()
    code, out, error = prober.run_tool(follower, *question)
    if prober.behaviour.reads_own_app_databag:
        assert (code, json.loads(out)) == (0, {})
    else:
        assert (code, "permission denied" in error) == (1, True)


def test_handling_of_invalid_action_parameters_depends_on_juju_version(
    prober: probers.Prober,
) -> None:
    mark = prober.mark()
    wrong = jubilant.TaskError if not prober.behaviour.checks_parameters else ValueError
    for params in ({"steps": 7}, {"steps": "[]", "more": 1}, {}):
        with pytest.raises(wrong):
            prober.juju.run(f"{APP}/0", "do", params)
    assert prober.event_names(f"{APP}/0", after=mark) == []


def test_handling_of_object_action_parameter_depends_on_juju_version(
    prober: probers.Prober,
) -> None:
    params = {"steps": "[]", "nested": {"deep": 1}}
    if prober.behaviour.object_parameters:
        assert prober.juju.run(f"{APP}/0", "do", params).status == "completed"
        return
    with pytest.raises(jubilant.TaskError) as failed:
        prober.juju.run(f"{APP}/0", "do", params)
    assert "must be of type object, given" in failed.value.task.message


def test_handling_of_undeclared_action_parameter_depends_on_juju_version(
    prober: probers.Prober,
) -> None:
    if prober.behaviour.additional_properties:
        assert prober.juju.run(f"{APP}/0", "loose", {"more": "x"}).status == "completed"
        return
    with pytest.raises((jubilant.TaskError, ValueError)):
        prober.juju.run(f"{APP}/0", "loose", {"more": "x"})
    assert prober.juju.run(f"{APP}/0", "loose", {"known": "x"}).status == "completed"


def test_empty_parameter_is_an_empty_string(
    prober: probers.Prober,
) -> None:
    observed = prober.juju.cli("run", f"{APP}/0", "loose", "known=", "--format=json")
    assert json.loads(observed)[f"{APP}/0"]["status"] == "completed"


def test_status_fields_depend_on_juju_version(
    prober: probers.Prober,
) -> None:
    shown = _status(prober)
    application, machine = shown["applications"][APP], shown["machines"]["0"]
    unit = application["units"][f"{APP}/0"]
    for one in (application, machine, unit):
        assert ("life" in one) == prober.behaviour.status_life
    for field in ("display-name", "modification-status"):
        assert (field in machine) == (field not in prober.behaviour.omitted_status_fields)
    assert ("sla" in shown["model"]) == ("sla" not in prober.behaviour.omitted_status_fields)
    of_machines = "agent-version-of-machines" not in prober.behaviour.omitted_status_fields
    assert ("version" in machine["juju-status"]) == of_machines
    assert ("juju-info" in application["endpoint-bindings"]) == prober.behaviour.binds_juju_info
    assert machine["constraints"].startswith("arch=")
    bound = prober.tool_json(f"{APP}/0", "network-get", "--format=json", "source")[
        "bind-addresses"
    ][0]
    interface = machine["network-interfaces"][bound["interface-name"]]
    assert interface["gateway"]
    assert interface["mac-address"] == bound["mac-address"] != ""


def test_storage_location_and_detachment_depend_on_juju_version(
    prober: probers.Prober,
) -> None:
    unit = f"{APP}/0"
    name = next(each for each in prober.tool_json(unit, "storage-list", "--format=json"))
    place = prober.tool_json(unit, "storage-get", "-s", name, "location", "--format=json")
    by_name = place == f"/var/lib/juju/storage/{name}"
    assert place.startswith("/var/lib/juju/storage/")
    assert by_name != prober.behaviour.storage_by_uuid
    assert (
        prober.juju.status().storage.storage[name].persistent
        == prober.behaviour.persistent_storage
    )
    mark = prober.mark()
    prober.juju.cli("add-storage", unit, "data=rootfs,1,64M")
    bound = prober.expect(unit, "data-storage-attached", mark).env["JUJU_STORAGE_ID"]
    prober.settle()
    if not prober.behaviour.detaches_rootfs:
        with probers.expect_error():
            prober.juju.cli("detach-storage", bound)
        return
    prober.juju.cli("detach-storage", bound)
    prober.expect(unit, "data-storage-detaching", mark)


def test_refresh_with_new_endpoint_depends_on_juju_version(
    prober: probers.Prober, second_probe: pathlib.Path
) -> None:
    prober.settle()
    before = prober.juju.status().apps[COLOCATED].charm_rev
    if prober.behaviour.new_endpoints:
        mark = prober.mark()
        prober.juju.refresh(COLOCATED, path=second_probe)
        prober.expect(f"{COLOCATED}/0", "upgrade-charm", mark)
        return
    with probers.expect_error() as text:
        prober.juju.refresh(COLOCATED, path=second_probe)
    assert "one or more of the provided endpoints" in text[0]
    assert "late" in text[0]
    assert prober.juju.status().apps[COLOCATED].charm_rev == before


def test_last_hook_of_removed_unit_depends_on_juju_version(
    prober: probers.Prober, probe: pathlib.Path
) -> None:
    prober.juju.deploy(probe, "brief", to="0")
    prober.expect("brief/0", "start")
    prober.set_unit_plan("brief/0", stop=[["config-get"]])
    mark = prober.mark()
    prober.juju.remove_unit("brief/0")
    prober.wait_until_removed("brief/0")
    deleted = prober.behaviour.deletes_during_stop
    if deleted and not prober.on_minijuju:
        pytest.skip("the point of the deletion varies")
    (call,) = prober.expect("brief/0", "stop", mark).calls
    assert (call["code"] != 0) == deleted
    assert prober.event_names("brief/0", after=mark)[-1] == ("stop" if deleted else "remove")


@pytest.mark.minijuju
def test_visibility_of_removed_remote_unit_depends_on_juju_version(
    prober: probers.Prober, probe: pathlib.Path
) -> None:
    consumer = f"{COLOCATED}/0"
    prober.juju.model_config({"minijuju-remote-applications": COLOCATED})
    prober.juju.deploy(probe, "offered", to="0")
    mark = prober.mark()
    prober.juju.integrate("offered:source", f"{COLOCATED}:sink")
    relation = prober.expect(consumer, "sink-relation-joined", mark).env["JUJU_RELATION_ID"]
    prober.juju.remove_unit("offered/0")
    prober.wait_until_removed("offered/0")
    prober.settle()
    listed = prober.tool_json(consumer, "relation-list", "-r", relation, "--format=json")
    assert listed == ([] if prober.behaviour.remote_departed else ["offered/0"])
    read = ("relation-get", "-r", relation, "--format=json", "-", "offered/0")
    assert prober.tool_json(consumer, *read)["ingress-address"]
    prober.juju.model_config({"minijuju-remote-applications": ""})


def test_visibility_of_removed_peer_depends_on_juju_version(
    prober: probers.Prober,
) -> None:
    leader, follower = _leader_and_follower(prober)
    (mates,) = prober.tool_json(leader, "relation-ids", "mates", "--format=json")
    mark = prober.mark()
    prober.juju.remove_unit(follower)
    prober.wait_until_removed(follower)
    prober.settle()
    assert set(prober.tool_json(leader, "goal-state", "--format=json")["units"]) == {leader}
    observed = "mates-relation-departed" in prober.event_names(leader, after=mark)
    listed = prober.tool_json(leader, "relation-list", "-r", mates, "--format=json")
    if prober.behaviour.peer_departed:
        assert (observed, listed) == (True, [])
        return
    assert observed or listed == [follower]  # The hook is only missing for some removals.
    prober.shell(leader, f"systemctl restart jujud-machine-{prober.machine(leader)}")
    prober.until(
        lambda: prober.tool_json(leader, "relation-list", "-r", mates, "--format=json") == [],
        "the agent forgets the removed peer",
    )


def test_grace_period_of_forced_removal_depends_on_juju_version(
    prober: probers.Prober,
) -> None:
    unit = f"{COLOCATED}/0"
    prober.set_unit_plan(unit, stop=[{"exit": 1}])
    mark = prober.mark()
    prober.juju.remove_unit(unit, force=True)
    if prober.behaviour.force_seconds:  # The unit gets time to run its teardown hooks.
        prober.expect(unit, "stop", mark)
        assert unit in prober.units()
        prober.juju.cli("remove-unit", "--no-prompt", "--force", "--no-wait", unit)
    prober.wait_until_removed(unit)
    assert "remove" not in prober.event_names(unit, after=mark)
