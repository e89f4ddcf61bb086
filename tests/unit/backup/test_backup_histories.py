"""Random histories of backups keep their invariants.

A sample runs in `make test`, and `make histories` plays 100,000.
"""

from __future__ import annotations

import pytest

from simulation.backups import history, seams
from simulation.backups.known import KNOWN

BLOCK = 100


@pytest.mark.parametrize(
    "first",
    [0, 100, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(200, 1000, BLOCK))],
)
def test_random_histories_keep_invariants(first):
    with seams.installed() as root:
        found = {seed: history.play(root, seed) for seed in range(first, first + BLOCK)}
    assert not {
        seed: why for seed, why in found.items() if why and not why.startswith(tuple(KNOWN))
    }


@pytest.mark.xfail(strict=True, reason="delete the row in `KNOWN` once its fault is fixed")
@pytest.mark.parametrize("violation", KNOWN)
def test_known_violation_is_fixed(violation):
    with seams.installed() as root:
        assert not any(history.play(root, s).startswith(violation) for s in KNOWN[violation])
