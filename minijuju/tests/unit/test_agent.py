"""Which hooks agents run, in which order, and which changes they keep, without machines."""

import time
from typing import TYPE_CHECKING

import pytest

from minijuju.agent import actions, protocols
from minijuju.controller import deployment
from minijuju.model import errors, records, store
from minijuju.model.rules import relations

if TYPE_CHECKING:
    import pathlib

    from unit import world as worlds


def test_new_unit_runs_hooks_in_order(
    world: worlds.World,
) -> None:
    world.deploy("probe", storage={"data": {"type": "filesystem", "location": "/srv"}})
    world.run()
    assert world.hooks("probe/0") == [
        "data-storage-attached",
        "install",
        "mates-relation-created",
        "leader-elected",
        "config-changed",
        "start",
    ]
    unit = world.state.units["probe/0"]
    assert (unit.workload.current, unit.agent.current) == ("unknown", "idle")


@pytest.mark.parametrize("storage", [True, False])
def test_early_action_can_precede_install(world: worlds.World, storage: bool) -> None:
    declared = {"storage": {"data": {"type": "filesystem"}}} if storage else {}
    world.deploy("probe", actions={"act": {"additionalProperties": False}}, **declared)
    with world.store.transaction():
        actions.enqueue(world.state, ["probe/0"], "act", {})
    world.run()
    order = [name for name in world.hooks("probe/0") if "relation" not in name]
    assert order[:3] == (
        ["data-storage-attached", "act", "install"]
        if storage
        else ["install", "leader-elected", "act"]
    )


def test_resource_with_wrong_extension_rejected(
    world: worlds.World, tmp_path: pathlib.Path
) -> None:
    world.deploy("probe", resources={"blob": {"type": "file", "filename": "blob.bin"}})
    for name in ("blob.txt", "blob"):
        (tmp_path / name).touch()
        with pytest.raises(errors.JujuError) as caught, world.store.transaction():
            application = world.state.applications["probe"]
            path = str(tmp_path / name)
            deployment.add_resource(world.state, world.home, application, "blob", path)
        assert caught.value.text == (
            f'incorrect extension on resource upload "{name}", expected ".bin"'
        )
    (tmp_path / "other.bin").touch()
    with world.store.transaction():
        application = world.state.applications["probe"]
        path = str(tmp_path / "other.bin")
        deployment.add_resource(world.state, world.home, application, "blob", path)


@pytest.mark.parametrize(("code", "kept"), [(0, "new"), (1, "new"), (-9, "")])
def test_exec_discards_relation_writes_only_when_killed_by_signal(
    world: worlds.World, code: int, kept: str
) -> None:
    world.deploy("probe")
    world.run()

    def write(tools: worlds.Tools) -> int:
        tools("relation-set", "-r", tools("relation-ids", "mates").strip(), "key=new")
        return code

    world.scripts["juju-exec"] = write
    assert world.agent("probe/0").run_shell("...", None)[0] == code
    (relation,) = world.state.relations_of("probe")
    assert relation.units["probe/0"].data.get("key", "") == kept


def test_peer_app_write_notifies_every_unit(
    world: worlds.World,
) -> None:
    world.deploy("probe", 2)
    world.run()
    leader = world.state.applications["probe"].lease.holder
    world.scripts[f"{leader}:update-status"] = lambda tools: (
        tools("relation-set", "-r", "mates:0", "--app", "token=1") and None
    )
    world.agent(leader)._update_at = 0
    ran = world.run()
    assert sorted(name for name in ran if "changed" in name) == [
        "probe/0:mates-relation-changed",
        "probe/1:mates-relation-changed",
    ]
    assert world.environment("probe/0", "mates-relation-changed").JUJU_REMOTE_UNIT == ""


def test_app_relation_changed_precedes_relation_joined(
    world: worlds.World,
) -> None:
    world.deploy("server")
    world.deploy("client")
    world.run()
    relation = world.integrate("client:backend", "server:db")
    world.scripts["db-relation-created"] = lambda tools: (
        tools("relation-set", "--app", "a=b") and None
    )
    world.run("server/0")
    world.run()
    assert world.hooks("client/0")[-4:] == [
        "backend-relation-created",
        "backend-relation-changed",
        "backend-relation-joined",
        "backend-relation-changed",
    ]
    assert relation.apps["client"].version == 0
    assert world.hooks("server/0").count("db-relation-changed") == 1


def test_failed_hook_discards_writes_and_retries(
    world: worlds.World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.deploy("probe", config={"x": {"type": "string", "default": "a"}})
    world.run()

    def failing(tools: worlds.Tools) -> int:
        tools("relation-set", "-r", "mates:0", "half=done")
        tools("status-set", "blocked", "stays")
        return 1

    world.scripts["config-changed"] = failing
    with world.store.transaction():
        world.state.applications["probe"].config["x"] = "b"
    begun = time.time()
    world.run()
    unit = world.state.units["probe/0"]
    assert unit.agent.message == 'hook failed: "config-changed"'
    assert "half" not in world.state.relations[0].units["probe/0"].data
    assert unit.workload.current == "blocked"
    assert begun + 4.8 <= world.agent("probe/0").hooks.retry_at <= time.time() + 5.6
    del world.scripts["config-changed"]
    world.agent("probe/0").hooks.retry_at = 0
    assert world.run() == ["probe/0:config-changed"]
    assert world.state.units["probe/0"].agent.current == "idle"
    assert world.state.units["probe/0"].workload.message == "stays"


def test_resolved_no_retry_skips_the_hook(
    world: worlds.World,
) -> None:
    world.scripts["install"] = lambda tools: 1
    world.deploy("probe")
    world.run()
    with world.store.transaction():
        world.state.units["probe/0"].resolved = "no-retry"
    world.run()
    assert world.hooks("probe/0").count("install") == 1
    assert world.hooks("probe/0")[-1] == "start"


def test_interrupted_hook_counts_as_failed(
    world: worlds.World,
) -> None:
    def dying(tools: worlds.Tools) -> int:
        world.agents["probe/0"]._stopping = True
        return 0

    world.scripts["install"] = dying
    world.deploy("probe")
    with pytest.raises(protocols.AgentStopped):
        world.run()
    world.restart("probe/0")
    del world.scripts["install"]
    world.run()
    assert world.state.units["probe/0"].agent.message == 'hook failed: "install"'


def test_stale_leader_elected_is_not_retried(
    world: worlds.World,
) -> None:
    def dying(tools: worlds.Tools) -> int:
        world.agents["probe/0"]._stopping = True
        return 0

    world.scripts["probe/0:leader-elected"] = dying
    world.deploy("probe")
    with pytest.raises(protocols.AgentStopped):
        world.run()
    world.disconnected.add("probe/0")
    world.add_unit("probe")
    lease = world.state.applications["probe"].lease
    world.run()
    world.reconcile(now=lease.expiry)
    world.run()
    assert world.state.applications["probe"].lease.holder == "probe/1"
    del world.scripts["probe/0:leader-elected"]
    world.disconnected.clear()
    world.restart("probe/0")
    world.agent("probe/0").hooks.retry_at = 0
    world.run()
    assert world.state.units["probe/0"].agent.current == "idle"
    assert not world.state.units["probe/0"].state.leader
    assert world.hooks("probe/0").count("leader-elected") == 1
    assert "start" in world.hooks("probe/0")


def test_interrupted_leader_elected_is_retried(
    world: worlds.World,
) -> None:
    def dying(tools: worlds.Tools) -> int:
        world.agents["probe/0"]._stopping = True
        return 0

    world.scripts["leader-elected"] = dying
    world.deploy("probe")
    with pytest.raises(protocols.AgentStopped):
        world.run()
    del world.scripts["leader-elected"]
    world.restart("probe/0")
    begun = time.time()
    agent = world.agent("probe/0")
    assert begun + 4.8 <= agent.hooks.retry_at <= time.time() + 5.6
    agent.hooks.retry_at = 0
    assert world.run()[:1] == ["probe/0:leader-elected"]
    assert world.state.units["probe/0"].agent.current == "idle"


def test_removed_unit_runs_teardown_hooks_in_order(
    world: worlds.World,
) -> None:
    world.deploy("server", 2)
    world.deploy("client")
    world.integrate("client:backend", "server:db")
    world.run()
    world.ran.clear()
    world.remove_unit("server/1")
    ran = world.run()
    mine = [name.split(":")[1] for name in ran if name.startswith("server/1")]
    assert mine.index("mates-relation-departed") < mine.index("stop")
    assert [name for name in mine if name != "mates-relation-departed"] == [
        "db-relation-departed",
        "db-relation-broken",
        "stop",
        "remove",
    ]
    departing = world.environment("server/1", "db-relation-departed").JUJU_DEPARTING_UNIT
    assert departing == "server/1"
    assert world.environment("client/0", "backend-relation-departed").JUJU_DEPARTING_UNIT == (
        "server/1"
    )
    assert ran.index("server/1:remove") < ran.index("server/0:mates-relation-departed")
    assert "server/1" not in world.state.units


def test_relation_is_removed_after_all_units_leave(
    world: worlds.World,
) -> None:
    world.deploy("server")
    world.deploy("client")
    relation = world.integrate("client:backend", "server:db")
    world.run()
    with world.store.transaction():
        relations.destroy(world.state, world.state.relations[relation.id])
    ran = world.run()
    assert sorted(ran) == [
        "client/0:backend-relation-broken",
        "client/0:backend-relation-departed",
        "server/0:db-relation-broken",
        "server/0:db-relation-departed",
    ]
    assert relation.id not in world.state.relations


def test_other_hooks_read_cached_databag(
    world: worlds.World,
) -> None:
    world.deploy("server")
    world.deploy("client")
    relation = world.integrate("client:backend", "server:db")
    seen: list[str] = []
    read = ("relation-get", "-r", str(relation.id), "k", "server/0")
    world.scripts["client/0:backend-relation-changed"] = lambda tools: seen.append(tools(*read))
    world.scripts["client/0:update-status"] = lambda tools: seen.append(tools(*read))
    world.run()
    with world.store.transaction():
        relations.write_databag(world.state.relations[relation.id].units["server/0"], {"k": "new"})
    agent = world.agent("client/0")
    agent.perform_hook(records.Hook("update-status"), agent._next_operation()[1])
    assert seen == ["", ""]
    world.run()
    assert seen[-1] == "new\n"


def test_unjoined_unit_databag_is_not_cached(
    world: worlds.World,
) -> None:
    world.deploy("server")
    world.deploy("client")
    relation = world.integrate("client:backend", "server:db")
    seen: list[str] = []

    def look(tools: worlds.Tools) -> None:
        seen.append(tools("relation-get", "-r", str(relation.id), "k", "server/0"))

    world.scripts["client/0:update-status"] = look
    world.run()
    agent = world.agent("client/0")
    del agent.unit.state.relations[relation.id].members["server/0"]
    for value in ("old", "new"):
        with world.store.transaction():
            relations.write_databag(
                world.state.relations[relation.id].units["server/0"], {"k": value}
            )
        agent.perform_hook(records.Hook("update-status"), agent._next_operation()[1])
    assert seen == ["old\n", "new\n"]


def test_subordinate_removed_with_principal(
    world: worlds.World,
) -> None:
    world.deploy("principal", 2)
    world.deploy(
        "helper",
        subordinate=True,
        requires={"host": {"interface": "juju-info", "scope": "container"}},
    )
    world.integrate("helper:host", "principal")
    world.run()
    assert sorted(unit.name for unit in world.state.units_of("helper")) == ["helper/0", "helper/1"]
    helper = world.state.subordinates_of("principal/0")[0].name
    assert world.hooks(helper).count("host-relation-joined") == 1
    world.remove_unit("principal/0")
    ran = world.run()
    assert ran.index(f"{helper}:remove") > ran.index(f"{helper}:host-relation-broken")
    assert helper not in world.state.units
    assert "principal/0" not in world.state.units


def test_refresh_runs_upgrade_charm_but_not_start(
    world: worlds.World,
) -> None:
    world.deploy("probe")
    world.run()
    world.ran.clear()
    newer = world.charm("probe", provides={"more": {"interface": "probe"}})
    uploaded = deployment.upload_charm(world.state, world.home, str(newer))
    kept = world.agent("probe/0").host.charm_dir("probe/0") / "made-at-run-time"
    kept.write_text("x")
    with world.store.transaction():
        record = world.state.applications["probe"]
        deployment.refresh(world.state, world.home, record, uploaded, {})
    world.run()
    assert world.hooks("probe/0") == ["upgrade-charm", "config-changed"]
    assert kept.exists()
    assert world.state.units["probe/0"].charm_url == "local:probe-1"


def test_refresh_keeps_unit_record_small(
    world: worlds.World,
) -> None:
    """Unit records must stay small, because every transaction serialises them for comparison."""
    world.deploy("probe")
    large = world.charm("probe")
    for number in range(500):
        (large / f"module_{number}.py").touch()
    for path, files in ((large, 500), (world.charm("probe"), 0)):
        uploaded = deployment.upload_charm(world.state, world.home, str(path))
        with world.store.transaction():
            record = world.state.applications["probe"]
            deployment.refresh(world.state, world.home, record, uploaded, {})
        world.run()
        there = world.agent("probe/0").host.charm_dir("probe/0")
        assert len(list(there.glob("module_*.py"))) == files
        assert len(store.encode(world.state.units["probe/0"])) < 2000


def test_app_write_fails_after_losing_leadership(
    world: worlds.World,
) -> None:
    world.deploy("probe")
    world.run()

    def losing(tools: worlds.Tools) -> None:
        tools("relation-set", "-r", "mates:0", "--app", "k=v")
        with world.store.transaction():
            world.state.applications["probe"].lease.holder = "probe/9"

    world.scripts["update-status"] = losing
    world.agent("probe/0")._update_at = 0
    world.step("probe/0")
    assert world.state.units["probe/0"].agent.message == 'hook failed: "update-status"'
    assert world.state.relations[0].apps["probe"].data == {}


def test_lease_expires_for_disconnected_leader(
    world: worlds.World,
) -> None:
    world.deploy("probe", 2)
    world.run()
    lease = world.state.applications["probe"].lease
    leader = lease.holder
    world.disconnected.add(leader)
    world.reconcile()
    lease = world.state.applications["probe"].lease
    assert lease.holder == leader
    assert lease.expiry is not None
    assert 30 <= lease.expiry - time.time() <= 61
    world.reconcile(now=lease.expiry + 0.1)
    assert world.state.applications["probe"].lease.holder not in ("", leader)


def test_failed_transaction_rolls_back(
    world: worlds.World,
) -> None:
    world.deploy("probe")
    with pytest.raises(errors.JujuError), world.store.transaction():
        world.state.units["probe/0"].workload.message = "half"
        world.state.machines.remove("0")
        raise errors.JujuError("no")
    assert world.state.units["probe/0"].workload.message == "waiting for machine"
    assert "0" in world.state.machines


def test_rollback_keeps_earlier_transactions(
    world: worlds.World,
) -> None:
    world.deploy("probe", 2)
    with world.store.transaction():
        world.state.units["probe/0"].workload.message = "whole"
        world.state.units.remove("probe/1")
    with pytest.raises(errors.JujuError), world.store.transaction():
        world.state.units["probe/0"].workload.message = "half"
        world.state.units.add("probe/1", world.state.units["probe/0"])
        raise errors.JujuError("no")
    assert world.state.units["probe/0"].workload.message == "whole"
    assert world.state.units.names() == ["probe/0"]


def test_relation_suspended_before_created_hook_waits_for_resume(world: worlds.World) -> None:
    world.deploy("one")
    world.deploy("two")
    world.run()
    relation = world.integrate("one:db", "two:backend")
    unit_agent = world.agent("one/0")
    operation, remote, _ = unit_agent._next_operation()
    assert operation
    with world.store.transaction():
        world.state.relations[relation.id].suspended = True
    unit_agent._perform(operation, remote)
    assert "db-relation-created" not in world.hooks("one/0")
    with world.store.transaction():
        world.state.relations[relation.id].suspended = False
    assert {"one/0:db-relation-created", "two/0:backend-relation-joined"} <= set(world.run())


@pytest.mark.parametrize("restarted", [False, True])
def test_agent_restart_changes_the_end_of_relations(world: worlds.World, restarted: bool) -> None:
    world.deploy("probe", 2)
    world.deploy("client")
    world.integrate("probe:db", "client:backend")
    world.run()
    if restarted:
        world.restart("probe/1")
        world.run()
    listed: list[str] = []
    world.scripts["stop"] = lambda tools: listed.append(tools("relation-ids", "mates"))
    world.remove_unit("probe/1")
    ran = [name.removeprefix("probe/1:") for name in world.run("probe/1")]
    remote_app = world.environment("probe/1", "db-relation-broken").JUJU_REMOTE_APP
    if restarted:
        assert (remote_app, listed) == ("", [""])
        return
    assert (remote_app, listed) == ("client", ["mates:0\n"])
    assert ran[:3] == ["db-relation-departed", "db-relation-broken", "mates-relation-departed"]
