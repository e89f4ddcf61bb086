"""The life of one unit: installation, hook errors, refreshes and restarts."""

import contextlib
import itertools
import json
import re
import time
from typing import TYPE_CHECKING

import jubilant
import pytest

from conformance import prober as probers
from minijuju.model import behaviour
from minijuju.testing import packing

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

    from jubilant.statustypes import UnitStatus

APP = "life"
UNIT = "life/0"
CHARM_DIR = "/var/lib/juju/agents/unit-life-0/charm"
UPDATE_SECONDS = 10
"""The `update-status` interval of this model."""

REQUIRED_VARIABLES = {
    *("CHARM_DIR", "JUJU_CHARM_DIR", "JUJU_CONTEXT_ID", "JUJU_HOOK_NAME", "JUJU_DISPATCH_PATH"),
    *("JUJU_AGENT_SOCKET_ADDRESS", "JUJU_AGENT_SOCKET_NETWORK", "JUJU_UNIT_NAME"),
    *("JUJU_MODEL_UUID", "JUJU_MODEL_NAME", "JUJU_API_ADDRESSES", "JUJU_MACHINE_ID"),
    *("JUJU_PRINCIPAL_UNIT", "JUJU_AVAILABILITY_ZONE", "JUJU_VERSION", "CLOUD_API_VERSION"),
    *("JUJU_CHARM_HTTP_PROXY", "JUJU_CHARM_HTTPS_PROXY", "JUJU_CHARM_FTP_PROXY"),
    *("JUJU_CHARM_NO_PROXY", "PATH", "DEBIAN_FRONTEND", "APT_LISTCHANGES_FRONTEND"),
    *("LANG", "TERM"),
}
"""The environment variables of every dispatch."""
OPTIONAL_VARIABLES = {"no_proxy", "NO_PROXY"}.union(
    *(dict(juju.hook_variables) for juju in behaviour.BEHAVIOURS.values())
)
"""The variables that only some Juju versions or configurations add."""


@pytest.fixture(scope="module", autouse=True)
def deployed(prober: probers.Prober, probe: pathlib.Path) -> list[probers.Event]:
    """Deploy one unit with storage, and queue an action before its `install` hook finishes."""
    prober.juju.model_config({"update-status-hook-interval": f"{UPDATE_SECONDS}s"})
    prober.juju.deploy(
        probe,
        APP,
        config={"plan": json.dumps({"install": [prober.gate("install")]})},
        storage={"data": "rootfs,1,64M"},
    )
    prober.start_action(UNIT, ["is-leader"])
    prober.open_gate(UNIT, "install")
    prober.expect(UNIT, "start", timeout=probers.BOOT_TIMEOUT)
    prober.settle()
    return prober.events(UNIT)


def _hooks(events: list[probers.Event]) -> list[str]:
    return [event.name for event in events if event.name != "do"]


def _wait_for_error(prober: probers.Prober) -> UnitStatus:
    """Wait until the unit is in error, and return its status from between two retries."""

    def failed() -> UnitStatus | None:
        unit = prober.units()[UNIT]
        return unit if unit.workload_status.current == "error" else None

    return prober.until(failed, f"{UNIT} in error")


def _clear_error(prober: probers.Prober) -> None:
    """Clear a hook error: skip the hook, unless an automatic retry is already fixing it."""
    prober.set_unit_plan(UNIT)
    with contextlib.suppress(jubilant.CLIError):
        prober.juju.cli("resolved", "--no-retry", UNIT)
    prober.until(
        lambda: prober.units()[UNIT].workload_status.current != "error", f"{UNIT} out of error"
    )
    prober.settle()


def test_trap_01_storage_attached_precedes_install(
    deployed: list[probers.Event],
) -> None:
    hooks = _hooks(deployed)
    assert hooks[:2] == ["data-storage-attached", "install"]
    attached = deployed[0]
    location = attached.env["JUJU_STORAGE_LOCATION"]
    assert attached.env["JUJU_STORAGE_ID"].startswith("data/")
    assert attached.output_of("storage-get") == {"kind": "filesystem", "location": location}


def test_trap_02_initial_hook_order(
    deployed: list[probers.Event],
) -> None:
    assert _hooks(deployed) == [
        "data-storage-attached",
        "install",
        "mates-relation-created",
        "leader-elected",
        "config-changed",
        "start",
    ]


def test_trap_03_action_can_run_before_config_changed(
    deployed: list[probers.Event],
) -> None:
    names = [event.name for event in deployed]
    assert names.index("data-storage-attached") < names.index("do") < names.index("config-changed")


def test_trap_28_hook_environment_has_only_known_variables(
    deployed: list[probers.Event],
) -> None:
    install = next(event for event in deployed if event.name == "install")
    assert set(install.env) - OPTIONAL_VARIABLES == REQUIRED_VARIABLES
    assert install.env["LANG"] == "C.UTF-8"
    assert install.env["TERM"] == "tmux-256color"
    assert install.env["DEBIAN_FRONTEND"] == "noninteractive"
    assert install.env["PATH"].startswith("/var/lib/juju/tools/unit-life-0:")
    assert install.env["JUJU_CHARM_DIR"] == install.env["CHARM_DIR"] == install.cwd == CHARM_DIR
    assert install.env["JUJU_DISPATCH_PATH"] == "hooks/install"
    assert install.env["JUJU_AGENT_SOCKET_NETWORK"] == "unix"
    assert re.fullmatch(r"life/0-install-[0-9a-f]+", install.env["JUJU_CONTEXT_ID"])
    assert install.uid == 0


def test_trap_29_unused_variables_are_empty(
    deployed: list[probers.Event],
) -> None:
    by_name = {event.name: event for event in deployed}
    created = by_name["mates-relation-created"].env
    assert created["JUJU_REMOTE_UNIT"] == ""
    assert created["JUJU_REMOTE_APP"] == APP
    assert created["JUJU_RELATION"] == "mates"
    assert re.fullmatch(r"mates:\d+", created["JUJU_RELATION_ID"])
    assert "JUJU_DEPARTING_UNIT" not in created
    assert created["JUJU_PRINCIPAL_UNIT"] == ""
    action = by_name["do"].env
    assert action["JUJU_HOOK_NAME"] == ""
    assert action["JUJU_DISPATCH_PATH"] == "actions/do"
    assert action["JUJU_ACTION_NAME"] == "do"
    assert action["JUJU_ACTION_TAG"] == f"action-{action['JUJU_ACTION_UUID']}"


def test_trap_40_status_starts_unknown_and_persists(
    prober: probers.Prober,
) -> None:
    assert prober.units()[UNIT].workload_status.current == "unknown"
    prober.set_unit_plan(
        UNIT, config_changed=[["status-set", "active", "of its own"], {"exit": 1}]
    )
    prober.juju.config(APP, {"text": "forty"})
    shown = _wait_for_error(prober)
    assert shown.workload_status.message == 'hook failed: "config-changed"'
    assert shown.juju_status.current == "idle"
    _clear_error(prober)
    after = prober.units()[UNIT].workload_status
    assert (after.current, after.message) == ("active", "of its own")


def test_trap_16_failed_hook_keeps_only_its_status(
    prober: probers.Prober,
) -> None:
    prober.set_unit_plan(
        UNIT,
        config_changed=[
            "relation-set -r $(relation-ids mates) failed=yes",
            ["open-port", "7777"],
            ["status-set", "maintenance", "half way"],
            ["application-version-set", "1.2.3"],
            {"exit": 1},
        ],
    )
    prober.juju.config(APP, {"text": "sixteen"})
    _wait_for_error(prober)
    mates = prober.juju.show_unit(UNIT).relation_info[0]
    assert mates.endpoint == "mates"
    assert mates.local_unit is not None
    assert "failed" not in mates.local_unit.data
    _clear_error(prober)
    shown = prober.units()[UNIT]
    assert (shown.workload_status.current, shown.workload_status.message) == (
        "maintenance",
        "half way",
    )
    assert shown.open_ports == []
    assert prober.juju.status().apps[APP].version == "1.2.3"


def test_trap_03_action_runs_on_unit_in_error(
    prober: probers.Prober,
) -> None:
    prober.set_unit_plan(UNIT, config_changed=[{"exit": 1}])
    prober.juju.config(APP, {"text": "three"})
    _wait_for_error(prober)
    mark = prober.mark()
    assert prober.run_tool(UNIT, "is-leader", "--format=json") == (0, "true\n", "")
    events = prober.events(UNIT, after=mark)
    assert "do" in [event.name for event in events]
    assert {event.code for event in events if event.name != "do"} <= {1, None}
    _clear_error(prober)


def test_trap_17_retry_sees_latest_state(
    prober: probers.Prober,
) -> None:
    mark = prober.mark()
    prober.set_unit_plan(
        UNIT,
        config_changed=[
            ["config-get", "--format=json", "text"],
            {"exit": 1, "times": 1, "tag": "seventeen"},
        ],
    )
    prober.juju.config(APP, {"text": "first"})
    _wait_for_error(prober)
    prober.juju.config(APP, {"text": "second"})
    prober.juju.config(APP, {"text": "third"})
    prober.expect(UNIT, "config-changed", mark, where=lambda event: event.code == 0)
    prober.settle()
    events = prober.events(UNIT, after=mark)
    assert [event.name for event in events] == ["config-changed"] * len(events)
    read = [event.calls[0]["out"] for event in events]
    assert read[0] == '"first"\n'
    assert '"second"\n' not in read
    assert set(read[1:]) == {'"third"\n'}
    assert len(events) <= 3
    assert events[1].begin - events[0].begin > 2
    prober.set_unit_plan(UNIT)


def test_trap_44_unchanged_config_runs_no_hook_but_new_resource_does(
    prober: probers.Prober, tmp_path: pathlib.Path
) -> None:
    prober.juju.config(APP, {"text": "same"})
    prober.settle()
    mark = prober.mark()
    prober.juju.config(APP, {"text": "same"})
    code, _, error = prober.run_tool(UNIT, "resource-get", "blob")
    assert (code, "could not download resource" in error) == (1, True)
    prober.settle()
    assert prober.event_names(UNIT, after=mark) == ["do"]
    blob = tmp_path / "another.bin"
    (tmp_path / "text.txt").touch()
    with probers.expect_error() as text:
        prober.juju.cli("attach-resource", APP, f"blob={tmp_path / 'text.txt'}")
    assert 'incorrect extension on resource upload "text.txt", expected ".bin"' in text[0]
    for content in ("one", "two"):
        mark = prober.mark()
        blob.write_text(content)
        prober.juju.cli("attach-resource", APP, f"blob={blob}")
        prober.expect(UNIT, "config-changed", mark)
        prober.settle()
        assert prober.event_names(UNIT, after=mark) == ["upgrade-charm", "config-changed"]
        code, path, _ = prober.run_tool(UNIT, "resource-get", "blob")
        assert code == 0
        assert path == "/var/lib/juju/agents/unit-life-0/resources/blob/blob.bin"
        assert prober.shell(UNIT, f"cat {path}") == content


def test_trap_20_refresh_merges_files_and_runs_no_start_hook(
    prober: probers.Prober, next_probe: pathlib.Path
) -> None:
    prober.shell(UNIT, f"echo mine > {CHARM_DIR}/left-by-hand")
    mark = prober.mark()
    before = prober.juju.status().apps[APP].charm_rev
    prober.juju.refresh(APP, path=next_probe)
    prober.expect(UNIT, "config-changed", mark)
    prober.settle()
    events = prober.events(UNIT, after=mark)
    assert _hooks(events) == ["upgrade-charm", "config-changed"]
    assert {event.charm for event in events} == {"2"}
    listed = prober.shell(UNIT, f"ls -A {CHARM_DIR}").split()
    assert "left-by-hand" in listed
    assert "only-in-the-first" not in listed
    assert prober.juju.status().apps[APP].charm_rev == before + 1


def test_trap_19_reboot_runs_only_the_start_hook(
    prober: probers.Prober,
) -> None:
    machine = prober.machine(UNIT)
    booted = prober.shell(UNIT, "cat /proc/sys/kernel/random/boot_id; stat -c %Y /run/systemd")
    mark = prober.mark()
    prober.chaos("reboot", machine)
    prober.expect(UNIT, "start", mark, timeout=probers.BOOT_TIMEOUT)
    prober.settle()
    assert prober.event_names(UNIT, after=mark) == ["start"]
    after = prober.shell(UNIT, "cat /proc/sys/kernel/random/boot_id; stat -c %Y /run/systemd")
    assert after != booted


def test_trap_19_agent_restart_runs_no_hook(
    prober: probers.Prober,
) -> None:
    mark = prober.mark()
    prober.shell(UNIT, f"systemctl restart jujud-machine-{prober.machine(UNIT)}")
    prober.settle()
    assert prober.event_names(UNIT, after=mark) == []


def test_killed_hook_is_requeued_without_error(
    prober: probers.Prober,
) -> None:
    prober.set_unit_plan(UNIT, config_changed=[{"kill": 9, "times": 1, "tag": "killed"}])
    mark = prober.mark()
    prober.juju.config(APP, {"text": "killed"})
    prober.expect(UNIT, "config-changed", mark, where=lambda event: event.code == 0)
    prober.settle()
    events = prober.events(UNIT, after=mark)
    assert [(event.name, event.code) for event in events] == [
        ("config-changed", None),
        ("config-changed", 0),
    ]
    prober.set_unit_plan(UNIT)


def test_juju_reboot_reboots_after_the_hook(
    prober: probers.Prober,
) -> None:
    prober.set_unit_plan(UNIT, config_changed=[["juju-reboot"]])
    mark = prober.mark()
    prober.juju.config(APP, {"text": "reboot"})
    prober.expect(UNIT, "start", mark, timeout=probers.BOOT_TIMEOUT)
    prober.settle()
    assert prober.event_names(UNIT, after=mark) == ["config-changed", "start"]
    prober.set_unit_plan(UNIT)


@pytest.mark.minijuju
def test_ignored_reboot_only_restarts_the_agent(prober: probers.Prober) -> None:
    machine = prober.machine(UNIT)
    show = f"systemctl show --value -p InvocationID jujud-machine-{machine} systemd-journald"
    agent, journal = prober.shell(UNIT, show).split()
    prober.juju.cli("chaos", "ignore-reboots", machine)
    prober.set_unit_plan(UNIT, config_changed=[["juju-reboot"]])
    mark = prober.mark()
    prober.juju.config(APP, {"text": "ignored reboot"})
    prober.until(lambda: agent not in prober.shell(UNIT, show), "the agent restarts")
    prober.settle()
    assert prober.event_names(UNIT, after=mark) == ["config-changed"]
    assert journal in prober.shell(UNIT, show)

    prober.juju.cli("chaos", "allow-reboots", machine)
    prober.juju.config(APP, {"text": "allowed reboot"})
    prober.expect(UNIT, "start", mark, timeout=probers.BOOT_TIMEOUT)
    prober.settle()
    assert journal not in prober.shell(UNIT, show)
    prober.set_unit_plan(UNIT)


def test_force_units_refreshes_unit_in_error(prober: probers.Prober, probe: pathlib.Path) -> None:
    prober.set_unit_plan(UNIT, config_changed=[{"exit": 1}])
    prober.juju.config(APP, {"text": "stuck"})
    _wait_for_error(prober)
    mark = prober.mark()
    prober.juju.refresh(APP, path=probe)
    prober.juju.cli("refresh", APP, "--force-units", "--path", str(probe))
    prober.until(
        lambda: any(event.charm == "1" for event in prober.events(UNIT, after=mark)),
        "the new charm runs",
    )
    assert "upgrade-charm" not in prober.event_names(UNIT, after=mark)
    _clear_error(prober)


@pytest.mark.timing
def test_trap_21_agent_shows_idle_during_update_status(
    prober: probers.Prober,
) -> None:
    prober.set_unit_plan(UNIT, update_status=[{"sleep": 4}])
    mark = prober.mark()
    seen: list[tuple[float, str]] = []

    def ended() -> list[probers.Event]:
        seen.append((time.time(), prober.units()[UNIT].juju_status.current))
        found = prober.events(UNIT, after=mark, updates=True)
        return found if len([event for event in found if event.end]) > 1 else []

    first, second = prober.until(ended, "update-status twice")
    assert first.name == second.name == "update-status"
    during = [
        current
        for at, current in seen
        for event in (first, second)
        if event.begin < at < (event.end or 0)
    ]
    assert set(during) <= {"idle"}  # On a busy host, the polls may miss both hooks.
    updates = [event for event in prober.events(UNIT, updates=True) if event.end]
    gaps = [
        later.begin - earlier.end
        for earlier, later in itertools.pairwise(updates)
        if earlier.name == later.name == "update-status" and earlier.end
    ]
    assert gaps
    assert all(gap > 0.8 * UPDATE_SECONDS - 1 for gap in gaps), gaps


@pytest.mark.timing
def test_trap_45_update_status_runs_when_idle(
    prober: probers.Prober,
) -> None:
    updates = [
        event for event in prober.events(UNIT, updates=True) if event.name == "update-status"
    ]
    assert updates
    assert all(event.env["JUJU_DISPATCH_PATH"] == "hooks/update-status" for event in updates)
    first_hook = prober.events(UNIT)[0]
    assert updates[0].begin - first_hook.begin > 0.8 * UPDATE_SECONDS - 1


def test_trap_45_deferred_event_waits_for_a_later_hook(
    prober: probers.Prober,
    pack_charm: Callable[..., pathlib.Path],
    charms: pathlib.Path,
) -> None:
    prober.juju.deploy(pack_charm(charms / "deferring", files=packing.vendored()))
    prober.until(
        lambda: prober.units()["deferring/0"].workload_status.message == "deferred",
        "start is deferred",
        probers.BOOT_TIMEOUT,
    )
    prober.shell("deferring/0", "touch /run/go")
    message = prober.until(
        lambda: (
            prober.units()["deferring/0"].workload_status.current == "active"
            and prober.units()["deferring/0"].workload_status.message
        ),
        "start is handled",
    )
    assert message == "in hooks/update-status"


def test_status_has_the_fields_jubilant_needs(prober: probers.Prober) -> None:
    status = prober.juju.status()
    application = status.apps[APP]
    assert application.charm_origin == "local"
    assert application.charm_name == "probe"
    assert application.charm == f"local:probe-{application.charm_rev}"
    assert application.base is not None
    assert application.base.name == "ubuntu"
    machine = status.machines[application.units[UNIT].machine]
    assert machine.juju_status.current == "started"
    assert machine.ip_addresses
    assert jubilant.all_agents_idle(status, APP)
    assert prober.juju.show_model().model_type == "iaas"
    assert prober.juju.version().tuple >= (3, 6, 0)
