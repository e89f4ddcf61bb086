"""Random histories of backups keep their invariants. Injected bugs check that they find errors.

A sample runs in `make test`, and `make histories` plays 100,000.
"""

from __future__ import annotations

import pytest

from simulation.backups import bugs, history, seams

BLOCK = 100


@pytest.mark.parametrize(
    "first",
    [0, 100, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(200, 1000, BLOCK))],
)
def test_random_histories_keep_invariants(first):
    with seams.installed():
        found = {seed: history.play(seed) for seed in range(first, first + BLOCK)}
    assert not {seed: why for seed, why in found.items() if why}


@pytest.mark.parametrize("bug", bugs.BUGS.values(), ids=bugs.BUGS)
def test_histories_find_a_deliberate_bug(bug):
    script = bug.script.split()
    with seams.installed():
        with pytest.MonkeyPatch.context() as patch:
            for change in bug.changes:
                patch.setattr(*change)
            found = ((seed, history.play(seed, script)) for seed in range(1000))
            seed = next((s for s, why in found if why.startswith(bug.violation)), None)
        assert seed is not None and history.play(seed, script) == ""
