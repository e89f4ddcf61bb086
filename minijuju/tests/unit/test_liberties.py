"""The awkward mode: what each liberty does, and that a seed repeats its choices."""

import collections
import contextlib
import re
import time
from typing import TYPE_CHECKING, Any

import pytest

from minijuju.agent import actions, liberties
from minijuju.controller import controller, deployment
from minijuju.model import behaviour, errors
from minijuju.model.rules import relations
from unit import world as worlds

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

type Force = Callable[[behaviour.Liberty], None]

DELAY = 10.0
ACTIONS = {"act": {"additionalProperties": False}}


class Clock:
    """Replaces `time.time`, so that a delay passes at once."""

    def __init__(self) -> None:
        self.now = time.time()


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    made = Clock()
    monkeypatch.setattr(time, "time", lambda: made.now)
    return made


@pytest.fixture
def force(world: worlds.World, monkeypatch: pytest.MonkeyPatch, clock: Clock) -> Force:
    """Return a function that makes all agents take one liberty on every occasion, and no other."""

    def force_liberty(forced: behaviour.Liberty) -> None:
        def choose(_: Any, liberty: behaviour.Liberty, subject: str = "") -> float | None:
            return DELAY if liberty is forced else None

        _configure(world, **{behaviour.AWKWARD_OPTION: "1"})
        monkeypatch.setattr(liberties.Chooser, "choose", choose)

    return force_liberty


def _configure(world: worlds.World, **options: str) -> None:
    with world.store.transaction():
        world.state.model.config.update(options)


def _act(world: worlds.World, unit: str, *command: str) -> str:
    """Run a hook tool in an action, let all agents run, and return the tool's output."""
    output: list[str] = []
    world.scripts["act"] = lambda tools: output.append(tools(*command))
    with world.store.transaction():
        actions.enqueue(world.state, [unit], "act", {})
    world.run()
    return output[0].strip()


def _deploy_peers(world: worlds.World) -> tuple[str, str]:
    """Deploy two units, and return the leader and the other unit."""
    units = world.deploy("probe", 2, actions=ACTIONS, config={"text": {"type": "string"}})
    world.run()
    leader = world.state.applications["probe"].lease.holder
    return leader, next(unit for unit in units if unit != leader)


def _log(world: worlds.World) -> list[str]:
    lines = [line for host in world.hosts.values() for _, line in host.lines]
    return [line for line in lines if "(seed " in line]


def test_late_relation_keeps_the_old_databag(
    world: worlds.World, force: Force, clock: Clock
) -> None:
    writer, reader = _deploy_peers(world)
    read = ("relation-get", "-r", "mates:0", "key", writer)
    assert _act(world, reader, *read) == ""
    force(behaviour.LATE_RELATION)
    _act(world, writer, "relation-set", "-r", "mates:0", "key=new")
    assert _act(world, reader, *read) == ""
    assert world.agent(reader)._next_operation()[2] == pytest.approx(DELAY)

    clock.now += DELAY - 1
    _act(world, writer, "relation-set", "-r", "mates:0", "key=newer")
    clock.now += 1  # The second change does not add to the delay.
    assert world.run() == [f"{reader}:mates-relation-changed"]
    assert _act(world, reader, *read) == "newer"


def test_busy_leader_does_not_list_a_new_peer(
    world: worlds.World, force: Force, clock: Clock
) -> None:
    leader, follower = _deploy_peers(world)
    force(behaviour.BUSY_LEADER_JOINED)
    new = world.add_unit("probe")
    world.run()
    assert new in _act(world, follower, "relation-list", "-r", "mates:0")
    assert _act(world, leader, "relation-list", "-r", "mates:0") == follower

    _act(world, leader, "relation-set", "-r", "mates:0", "--app", "key=new")
    assert world.hooks(leader)[-1] == "mates-relation-changed"
    world.remove_unit(follower)
    assert f"{leader}:mates-relation-departed" in world.run()

    clock.now += DELAY
    assert world.run() == [f"{leader}:mates-relation-joined", f"{leader}:mates-relation-changed"]


def test_busy_leader_runs_a_peers_changed_late(
    world: worlds.World, force: Force, clock: Clock
) -> None:
    leader, follower = _deploy_peers(world)
    force(behaviour.BUSY_LEADER_CHANGED)
    _act(world, follower, "relation-set", "-r", "mates:0", "key=new")
    _act(world, leader, "relation-set", "-r", "mates:0", "key=new")
    assert (world.hooks(leader)[-1], world.hooks(follower)[-1]) == (
        "act",
        "mates-relation-changed",
    )
    clock.now += DELAY
    assert world.run() == [f"{leader}:mates-relation-changed"]


def test_action_reads_new_option_before_late_config_changed(
    world: worlds.World, force: Force, clock: Clock
) -> None:
    force(behaviour.LATE_CONFIG)
    unit, _ = _deploy_peers(world)
    assert "start" in world.hooks(unit)
    with world.store.transaction():
        deployment.set_config(world.state, world.state.applications["probe"], {"text": "new"}, [])
    assert world.run() == []
    assert _act(world, unit, "config-get", "text") == "new"
    clock.now += DELAY
    assert sorted(world.run()) == ["probe/0:config-changed", "probe/1:config-changed"]


def test_secret_changed_comes_late(world: worlds.World, force: Force, clock: Clock) -> None:
    leader, follower = _deploy_peers(world)
    uri = _act(world, leader, "secret-add", "key=old")
    _act(world, follower, "secret-get", uri)
    force(behaviour.LATE_SECRET)
    _act(world, leader, "secret-set", uri, "key=new")
    assert "secret-changed" not in world.hooks(follower)
    clock.now += DELAY
    assert world.run() == [f"{follower}:secret-changed"]


def test_late_unit_waits_before_its_first_operation(
    world: worlds.World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(liberties.Chooser, "choose", lambda *_: 0.05)
    (unit,) = world.deploy("probe")
    began = time.monotonic()
    world.agent(unit)._wait_if_late()
    assert time.monotonic() - began >= 0.05


def test_agent_restart_loses_no_hook(world: worlds.World, force: Force) -> None:
    force(behaviour.AGENT_RESTART)
    (unit,) = world.deploy("probe")
    world.run()
    assert world.hooks(unit)[-2:] == ["config-changed", "start"]
    assert world.hosts["0"].restarts == ["jujud"] * len(world.hooks(unit))


@pytest.mark.parametrize(
    ("liberty", "restarted"),
    [(behaviour.IGNORED_REBOOT, "jujud"), (behaviour.LATE_CONFIG, "machine")],
)
def test_ignored_reboot_restarts_only_jujud(
    world: worlds.World, force: Force, liberty: behaviour.Liberty, restarted: str
) -> None:
    force(liberty)
    world.scripts["install"] = lambda tools: tools("juju-reboot") and None
    world.deploy("probe")
    world.run()
    assert world.hosts["0"].restarts == [restarted]


@pytest.mark.parametrize(
    ("version", "remote", "missing"),
    [("4.0", "client", True), ("4.0", "", False), ("3.6", "client", False)],
)
def test_broken_is_missing_only_across_models_on_juju_4(
    world: worlds.World, force: Force, version: str, remote: str, missing: bool
) -> None:
    with world.store.transaction():
        world.state.model.agent_version = version
    _configure(world, **{"minijuju-remote-applications": remote})
    world.deploy("server", actions=ACTIONS)
    world.deploy("client")
    number = world.integrate("server:db", "client:backend").id
    world.run()
    force(behaviour.MISSING_BROKEN)
    with world.store.transaction():
        relations.destroy(world.state, world.state.relations[number])
    assert ("server/0:db-relation-broken" not in world.run()) == missing
    assert number not in world.state.relations
    assert bool(_act(world, "server/0", "relation-ids", "db")) == missing


def _choices(home: pathlib.Path, seed: str, *, disturb: bool = False) -> list[float | None]:
    """Return a unit's choices on 200 occasions of one liberty."""
    home.mkdir()
    world = worlds.World(home)
    with contextlib.closing(world.store):
        _configure(world, **{behaviour.AWKWARD_OPTION: seed})
        unit, other = world.deploy("probe", 2)
        made: list[float | None] = []
        for _ in range(200):
            if disturb:
                world.restart(unit)
                world.agent(other).liberties.choose(behaviour.LATE_RELATION, "mates:0")
                world.agent(unit).liberties.choose(behaviour.LATE_RELATION, "db:1")
            made.append(world.agent(unit).liberties.choose(behaviour.LATE_RELATION, "mates:0"))
        logged = [line for _, line in world.hosts["0"].lines if "mates:0" in line]
        assert len(logged) == sum(each is not None for each in made)
        return made


def test_seed_alone_decides_the_choices(tmp_path: pathlib.Path) -> None:
    first = _choices(tmp_path / "first", "0")
    assert first == _choices(tmp_path / "disturbed", "0", disturb=True)
    assert first != _choices(tmp_path / "other", "1")
    taken = [seconds for seconds in first if seconds is not None]
    shortest, longest = behaviour.LATE_RELATION.seconds
    assert shortest <= min(taken) < max(taken) <= longest
    assert len(taken) / len(first) == pytest.approx(behaviour.LATE_RELATION.chance, abs=0.1)
    assert set(_choices(tmp_path / "off", "")) == {None}


def test_default_mode_counts_no_occasion(world: worlds.World) -> None:
    _deploy_peers(world)
    assert [unit.state.occasions for unit in world.state.units] == [{}, {}]


@pytest.mark.parametrize("seed", range(3))
def test_every_change_is_delivered_in_the_end(
    world: worlds.World, clock: Clock, seed: int
) -> None:
    _configure(world, **{behaviour.AWKWARD_OPTION: str(seed)})
    last_seen: dict[str, dict[str, str]] = collections.defaultdict(dict)

    def record(tools: worlds.Tools) -> None:
        if remote := tools.context.hook.remote_unit:
            last_seen[tools.context.unit_name][remote] = tools("relation-get", "key").strip()

    world.scripts["mates-relation-changed"] = record
    units = world.deploy("probe", 3, actions=ACTIONS)
    world.run()
    for value in range(5):
        for unit in units:
            _act(world, unit, "relation-set", "-r", "mates:0", f"key={value}")
            clock.now += 2
    while any(world.agent(unit).liberties._hidden_until for unit in units):
        clock.now += 5
        world.run()
    assert last_seen == {unit: {peer: "4" for peer in units if peer != unit} for unit in units}
    names = "|".join(liberty.name for liberty in behaviour.LIBERTIES)
    assert _log(world)
    for line in _log(world):
        assert re.fullmatch(rf"({names}).* \(seed {seed}, occasion \d+\)", line)


def test_new_models_get_the_controllers_seed(tmp_path: pathlib.Path) -> None:
    api = controller.Controller(tmp_path)

    def seed_of_new_model(name: str, **config: str) -> str:
        api.add_model(name, config)
        return api.state(name).model.config.get(behaviour.AWKWARD_OPTION, "")

    with contextlib.closing(api.store):
        api.bootstrap(awkward="7")
        with pytest.raises(errors.JujuError, match="invalid seed"):
            api.bootstrap(awkward="yes")
        api.bootstrap()  # `juju controllers` only asks for the version.
        assert seed_of_new_model("default") == "7"
        assert seed_of_new_model("prompt", **{behaviour.AWKWARD_OPTION: ""}) == ""
        api.bootstrap(awkward="")
        assert seed_of_new_model("later") == ""
