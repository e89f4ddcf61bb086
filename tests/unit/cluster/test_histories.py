"""Random histories check the planner's invariants. Injected bugs check that they find errors.

A sample of each kind runs in `make test`. The rest is marked slow.
"""

from __future__ import annotations

import pathlib

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from cluster import plan
from cluster.analysis import absence, conflicts, queries
from cluster.analysis import reboots as reboot_policy
from cluster.model.generation import Source
from cluster.model.mode import Operation
from cluster.model.unit_record import RebootObstacle
from cluster.modes.table import OWN, RUNS, Modes
from cluster.rules import reboot_round, rolling_restart
from cluster.status import reboot_messages
from hook.reconcile import driver
from simulation.membership import (
    bugs,
    check,
    defrags,
    document,
    late_hooks,
    mode_bugs,
    pauses,
    reboots,
    simulator,
    takeover,
)
from support.any_record import replace
from unit.cluster import views

pytestmark = pytest.mark.usefixtures("untraced")
PLAY = settings(
    deadline=None, derandomize=True, database=None, suppress_health_check=list(HealthCheck)
)
BOOTSTRAP = ("add", "remove", "kill", "revive", "cut", "heal", "wipe", "leader", "wait")
BLOCK = 100


def slow(*values: object) -> object:
    return pytest.param(*values, marks=pytest.mark.slow)


def blocks(fast: int, total: int) -> list[object]:
    """Return the first seed of each block of histories. Blocks from `fast` on are slow."""
    return [seed if seed < fast else slow(seed) for seed in range(0, total, BLOCK)]


def violations(first: int, verbs: tuple[str, ...] = ()) -> dict[int, str]:
    """Play one block of histories, and return the violation of each seed that fails."""
    seeds = range(first, first + BLOCK)
    return {seed: why for seed in seeds if (why := check.play(seed, verbs=verbs))}


@pytest.mark.parametrize(
    ("verbs", "length", "examples"),
    [
        (check.VERBS, 14, 100),
        (BOOTSTRAP, 8, 100),
        slow(check.VERBS, 14, 800),
        slow(BOOTSTRAP, 8, 400),
    ],
    ids=["any", "bootstrap", "any-many", "bootstrap-many"],
)
def test_generated_scripts_converge(verbs: tuple[str, ...], length: int, examples: int) -> None:
    @settings(PLAY, max_examples=examples)
    @given(st.integers(0, 2**32), st.lists(st.sampled_from(verbs), min_size=1, max_size=length))
    def play(seed: int, script: list[str]) -> None:
        check.History(seed, script=script).run()

    play()


@pytest.mark.parametrize("first", blocks(200, 1000))
def test_random_histories_keep_invariants(first: int) -> None:
    assert not violations(first)


@pytest.mark.parametrize("first", blocks(100, 2000))
def test_upgrade_histories_keep_invariants(first: int) -> None:
    assert not violations(first, check.UPGRADES)


@pytest.mark.parametrize("first", blocks(100, 1000))
def test_total_loss_histories_keep_invariants(first: int) -> None:
    assert not violations(first, check.TOTAL_LOSS)


@pytest.mark.parametrize("first", blocks(0, 1000))
def test_route_histories_keep_invariants(first: int) -> None:
    assert not violations(first, check.ROUTES)


@pytest.mark.parametrize("seeds", [range(20), slow(range(20, 1000))], ids=["few", "many"])
def test_takeover_histories_keep_invariants(seeds: range) -> None:
    assert not {seed: why for seed in seeds if (why := takeover.play(seed))}


@pytest.mark.parametrize(
    ("seed", "script"),
    [
        (16, "start progress progress progress all_old_leave remove_application"),
        (0, "start progress progress wipe cut remove_application"),
        (6, "start slow progress lose cancel"),
        (1, "start finish lose add"),
    ],
)
def test_rare_takeover_converges(seed: int, script: str) -> None:
    assert not takeover.play(seed, script)


@pytest.mark.slow
@pytest.mark.parametrize("name", bugs.TAKEOVER_BUGS)
def test_injected_takeover_bug_is_detected(name: str) -> None:
    assert bugs.caught_in_takeover(name, limit=100) >= 0


@pytest.mark.parametrize("seeds", [range(60), slow(range(60, 1000))], ids=["few", "many"])
def test_histories_with_pauses_keep_invariants(seeds: range) -> None:
    for seed in seeds:
        pauses.History(seed).run()


def test_repair_during_a_pause_is_detected() -> None:
    with (
        mode_bugs.with_row(rolling_restart.grant_lock, Modes(OWN, paused=RUNS)),
        pytest.raises(simulator.Violation, match="during a pause"),
    ):
        test_histories_with_pauses_keep_invariants(range(60))


@pytest.mark.parametrize("seeds", [range(5), slow(range(5, 500))], ids=["few", "many"])
def test_histories_with_defrags_keep_invariants(seeds: range) -> None:
    for seed in seeds:
        defrags.History(seed).run()


def _defrag_like_a_restart(members, member, kind, rule=absence.may_be_away):
    return rule(
        members, member, absence.Absence.RESTART if kind is absence.Absence.DEFRAG else kind
    )


def _overlook_defrag(members, member, kind, rule=absence.may_be_away):
    return rule([replace(m, defragmenting=False) for m in members], member, kind)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "name", "bug", "violation"),
    [
        (absence, "may_be_away", _defrag_like_a_restart, "defragmentation .* cost the quorum"),
        (absence, "may_be_away", _overlook_defrag, "during a defragmentation"),
        (driver, "_needs_stop_lock", lambda *_: False, r"\) cost the quorum"),
    ],
)
def test_unsafe_absence_is_detected(monkeypatch, module, name, bug, violation) -> None:
    monkeypatch.setattr(module, name, bug)
    with pytest.raises(simulator.Violation, match=violation):
        test_histories_with_defrags_keep_invariants(range(500))


@pytest.mark.parametrize("seeds", [range(15), slow(range(15, 500))], ids=["few", "many"])
def test_histories_with_reboots_keep_invariants(seeds: range) -> None:
    for seed in seeds:
        reboots.History(seed).run()


@pytest.mark.parametrize("events", [["reboot"], ["stale"], ["stale", "reboot"]], ids="-".join)
@pytest.mark.parametrize("units", [3, 5])
def test_round_without_faults_moves_the_raft_leader_once(units: int, events: list[str]) -> None:
    for seed in range(units):
        history = reboots.History(seed, units=units)
        world = history.world
        history.converge()
        first = world.machines[f"etcd/{seed}"].current
        world.led[first.token] = first.member
        for event in events:
            getattr(history, f"op_{event}")()
        history.converge()
        assert world.moves == 1
        assert [world.boots[name] for name in world.machines] == [int("reboot" in events)] * units


def _overlook(obstacle, find=reboot_policy.find_obstacles):
    return lambda view: {unit: each for unit, each in find(view).items() if each is not obstacle}


def _ignore_boots(view, pending=reboot_policy.list_pending):
    return list(queries.alive_units(view)) if pending(view) else []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "name", "bug", "violation"),
    [
        (reboot_policy, "list_unready", lambda *_: [], "is away"),
        (reboot_policy, "list_pending", _ignore_boots, "unasked"),
        (rolling_restart, "_prepare_to_stop", lambda *_: (), "as the raft leader"),
        (reboot_policy, "find_obstacles", _overlook(RebootObstacle.DPKG), "despite dpkg"),
        (reboot_policy, "find_obstacles", _overlook(RebootObstacle.BACKUP), "backup"),
        (reboot_policy, "find_obstacles", _overlook(RebootObstacle.CONTAINERS), "despite cont"),
        (reboot_policy, "list_pending", reboot_policy.list_remaining, "has ended|not converge"),
        (reboot_messages, "list_advisories", lambda _: (), "hides"),
    ],
)
def test_unsafe_reboot_is_detected(monkeypatch, module, name, bug, violation) -> None:
    monkeypatch.setattr(module, name, bug)
    with pytest.raises(simulator.Violation, match=violation):
        test_histories_with_reboots_keep_invariants(range(500))


@pytest.mark.slow
def test_repeated_stop_for_an_ignored_reboot_is_detected(monkeypatch) -> None:
    monkeypatch.setattr(reboot_policy, "find_obstacles", _overlook(RebootObstacle.NOT_REBOOTED))
    monkeypatch.setattr(reboot_policy, "has_asked_juju", lambda *_: False)
    with pytest.raises(simulator.Violation, match="stops etcd again"):
        test_histories_with_reboots_keep_invariants(range(500))


@pytest.mark.slow
@pytest.mark.parametrize("rule", [reboot_round.end_round, reboot_round.record_boots])
def test_round_that_never_ends_is_detected(rule) -> None:
    with (
        mode_bugs.with_row(rule, Modes(paused=RUNS)),
        pytest.raises(simulator.Violation, match="did not converge"),
    ):
        test_histories_with_late_hooks_keep_invariants(range(500))


@pytest.mark.parametrize("seeds", [range(5), slow(range(5, 500))], ids=["few", "many"])
def test_histories_with_late_hooks_keep_invariants(seeds: range) -> None:
    for seed in seeds:
        late_hooks.History(seed).run()


def test_overdue_restore_is_not_healthy_before_the_leader_confirms_it() -> None:
    restored = views.record(0, 1, 2, source=Source.BACKUP, confirmed=False)
    late = views.view(1, generation=restored, timers=((restored.confirm_timer_key, 0.0),))
    found = plan.plan(late)
    assert found.state is plan.State.RESTORING
    late_hooks.check_agreement(late, found)
    with pytest.raises(simulator.Violation):
        late_hooks.check_agreement(late, replace(found, state=plan.State.HEALTHY))


def _refuse_while_joining(application, mode, *facts, refuse=reboot_messages.describe_refusal):
    return "etcd/1 is joining" if mode.has(Operation.JOIN) else refuse(application, mode, *facts)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "name", "bug", "violation"),
    [
        (conflicts, "describe_wait", lambda *_: conflicts.TRY_AGAIN, "names no unit"),
        (reboot_messages, "describe_refusal", _refuse_while_joining, "only has to wait"),
    ],
)
def test_action_that_contradicts_the_status_is_detected(
    monkeypatch, module, name, bug, violation
) -> None:
    monkeypatch.setattr(module, name, bug)
    with pytest.raises(simulator.Violation, match=violation):
        test_histories_with_late_hooks_keep_invariants(range(500))


def test_alarm_without_a_majority_converges() -> None:
    check.History(104, script=["abandon", "abandon", "abandon", "alarm"]).run()


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(bugs.BUGS.keys() - bugs.WRITTEN))
def test_injected_bug_is_detected_by_histories(name: str) -> None:
    seed, why = bugs.caught(name, limit=3000)
    assert seed >= 0, "no history exposes the bug"
    assert why


@pytest.mark.parametrize("name", sorted(bugs.BUGS))
def test_injected_bug_can_be_applied(name: str) -> None:
    """A bug that patches a function which has moved must fail here, not only in the slow tests."""
    context, decide = bugs.BUGS[name]
    with context():
        world = check.History(0, decide).world
        world.full_hook(world.leader)
    assert world.ended


def test_rare_bugs_have_saved_histories() -> None:
    exposed = {document.Document.read(path).exposes for path in document.FOLDER.iterdir()}
    assert exposed >= bugs.WRITTEN


@pytest.mark.parametrize("path", sorted(document.FOLDER.iterdir()), ids=lambda path: path.name)
def test_saved_history_fails_only_with_injected_bug(path: pathlib.Path) -> None:
    history = document.Document.read(path)
    assert history.play()
    context, decide = bugs.BUGS[history.exposes]
    with context(), pytest.raises(simulator.Violation):
        history.play(decide)


@pytest.mark.parametrize(
    "line", ["fly etcd/0", "kill etcd/9", "step etcd/0 Compare", "expect a riddle"]
)
def test_error_for_invalid_history_names_the_line(line: str) -> None:
    history = document.Document(f"# exposes: never promotes\nhooks 6\n{line}\n")
    with pytest.raises(document.DocumentError, match=r"^line 3\b"):
        history.play()
