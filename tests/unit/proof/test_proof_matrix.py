"""Drawing pairs of an action and a fault: repeatable by seed, distinct, and evenly spread."""

from __future__ import annotations

import collections

import pytest

from integration.consistency import matrix


@pytest.mark.parametrize("seed", range(20))
def test_same_seed_draws_the_same_pairs(seed: int):
    assert matrix.draw(seed) == matrix.draw(seed)


def test_different_seeds_draw_different_pairs():
    assert matrix.draw(1) != matrix.draw(2)


@pytest.mark.parametrize("seed", range(20))
def test_full_draw_has_each_pair_once(seed: int):
    everything = matrix.everything()
    drawn = matrix.draw(seed, count=10 * len(everything))
    found = [(pair.action, pair.fault, pair.moment) for pair in drawn]
    assert len(found) == len(everything)
    assert set(found) == set(everything)


@pytest.mark.parametrize("seed", range(20))
def test_draw_spreads_actions_and_faults_evenly(seed: int):
    drawn = matrix.draw(seed, count=len(matrix.ACTIONS) * 2)
    for kind, known in (("action", matrix.ACTIONS), ("fault", matrix.FAULTS)):
        counts = collections.Counter(getattr(pair, kind) for pair in drawn)
        assert set(counts) == set(known)
        assert max(counts.values()) <= 3


def test_fixed_set_has_every_action_and_fault():
    fixed = matrix.fixed()
    assert {pair.action for pair in fixed} == set(matrix.ACTIONS)
    assert {pair.fault for pair in fixed} == set(matrix.FAULTS)


def test_fault_is_injected_at_a_step_of_its_action():
    for pair in matrix.draw(3, 500):
        steps = {f"after {step}" for _, step in matrix.ACTIONS[pair.action].steps}
        assert pair.moment in {"before", *steps}


def test_draw_is_limited_to_the_given_names() -> None:
    drawn = matrix.draw(1, 3, ["rotate-ca peer"], ["kill", "pause"])
    assert {pair.action for pair in drawn} == {"rotate-ca peer"}
    assert {pair.fault for pair in drawn} == {"kill", "pause"}
