"""Fuzz each parser of untrusted input in a process with resource limits. This needs no machine."""

from __future__ import annotations

import os
import pathlib
import subprocess
import sys

import pytest

from fuzzing import targets

ROOT = pathlib.Path(__file__).resolve().parents[2]
SECONDS = int(os.environ.get("FUZZ_SECONDS", "20"))  # Seconds for each target.
SEED = int(os.environ.get("FUZZ_SEED", "1"))


@pytest.mark.parametrize("name", targets.TARGETS)
def test_parser_survives_fuzzing(name: str):
    done = subprocess.run(
        [sys.executable, "-m", "fuzzing.run", name, str(SEED), str(SECONDS), "1000000000"],
        capture_output=True,
        text=True,
        check=False,
        timeout=SECONDS * 3 + 120,
        cwd=ROOT,
        # Leave the tests' process session, which has a raised CPU priority.
        start_new_session=True,
        env={**os.environ, "PYTHONPATH": "src:tests:lib"},
    )
    assert done.returncode == 0, done.stderr[-4000:]
    assert int(done.stdout) > 100, "the fuzzer ran too few inputs for a meaningful result"
