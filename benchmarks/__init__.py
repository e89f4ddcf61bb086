"""Benchmarks that compare the charm with the same work done by hand, in the same run.

Each module in this folder lists its benchmarks in `BENCHMARKS`, and `make bench` finds them there.
`support` has what they share, and `report` stores the figures and writes the performance page.
"""

import pathlib
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
# The benchmarks import the charm's modules and the helpers of its tests.
sys.path[:0] = [str(ROOT / "src"), str(ROOT / "tests"), str(ROOT / "tests/integration/charm")]
sys.path += [str(ROOT / "tests/functional/backup"), str(ROOT / "scripts")]
