"""A short fuzz run of every parser of untrusted input. `make faults` has the long run."""

from __future__ import annotations

import gzip
import pathlib
import random

import pytest

from fuzzing import mutations, run, targets

REGRESSIONS = targets.SEEDS / "found"


@pytest.mark.parametrize("name", targets.TARGETS)
def test_parser_raises_only_expected_errors(name):
    target = targets.TARGETS[name]
    seeds = target.seeds()
    chance = random.Random(name)
    with targets.scratch() as at:
        for raw in seeds:
            target.read(raw, pathlib.Path(at))
        for raw in (*seeds, *(mutations.mutated(seeds, chance) for _ in range(60))):
            run.feed(target, raw, pathlib.Path(at))


@pytest.mark.parametrize("path", sorted(REGRESSIONS.iterdir()), ids=lambda path: path.name)
def test_regression_input_is_handled(path):
    named = {name.replace(" ", "-"): target for name, target in targets.TARGETS.items()}
    with targets.scratch() as at:
        raw = gzip.decompress(path.read_bytes())
        run.feed(named[path.name.partition("--")[0]], raw, pathlib.Path(at))
