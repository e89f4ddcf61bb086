"""The proof suite: run an action and a fault under client traffic, and judge the history.

`make proof` runs the scripted cases and a fixed set of pairs. A pair combines an action with a
fault at one point of that action. To run something else, set `PROOF` to these, in any order:

    seed N        draw pairs with this seed instead of running the fixed set
    pairs N       draw this many pairs
    action NAME   draw only pairs with this action (repeatable)
    fault NAME    draw only pairs with this fault (repeatable)
    case NAME     run only this case (repeatable)
    cases         run all cases and no pairs
    lanes N       do this many runs at the same time
    list          list the cases and the fixed set
    --charm FILE  test this charm file
"""

from __future__ import annotations

import argparse
import dataclasses
import os
import pathlib
import subprocess
import sys

from proof import cases, matrix, page, runner


@dataclasses.dataclass
class Selection:
    """The runs that the command line selects.

    Attributes:
        cases: the names of the cases.
        pairs: the pairs from the matrix.
        whole: whether this is the full fixed set, whose results are written to the docs.
        charm: the charm under test.
        lanes: the number of concurrent runs.
    """

    cases: list[str]
    pairs: list[matrix.Pair]
    whole: bool
    charm: pathlib.Path
    lanes: int = runner.LANES


def parse_selection(words: list[str]) -> Selection:
    """Parse the words of `PROOF`."""
    parser = argparse.ArgumentParser(prog="make proof", description=__doc__)
    parser.add_argument("--charm", type=pathlib.Path)
    options, rest = parser.parse_known_args(words)
    known = {"case": cases.CASES, "action": matrix.ACTIONS, "fault": matrix.FAULTS}
    named: dict[str, list[str]] = {kind: [] for kind in known}
    numbers: dict[str, int] = {}
    only_cases = False
    while rest:
        word = rest.pop(0)
        if word in known and rest:
            named[word].append(rest.pop(0))
        elif word in ("seed", "pairs", "lanes") and rest and rest[0].isdigit():
            numbers[word] = int(rest.pop(0))
        elif word == "cases":
            only_cases = True
        elif word == "list":
            _list()
            raise SystemExit(0)
        else:
            parser.error(f"unknown argument: {word}")
    for kind, names in named.items():
        if unknown := set(names) - set(known[kind]):
            parser.error(f"unknown {kind} {unknown.pop()}: choose from {', '.join(known[kind])}")
    charm = options.charm or next(iter(sorted(runner.ROOT.glob("etcd_*.charm"))), None)
    if charm is None or not charm.exists():
        parser.error("the charm is not packed: run make pack, or name one with --charm FILE")
    charm, lanes = charm.absolute(), numbers.pop("lanes", runner.LANES)
    if named["case"] or only_cases:
        return Selection(named["case"] or list(cases.CASES), [], False, charm, lanes)
    actions, faults = named["action"], named["fault"]
    if numbers or actions or faults:
        seed, count = numbers.get("seed", matrix.FIXED_SEED), numbers.get("pairs", matrix.DRAWN)
        return Selection([], matrix.draw(seed, count, actions, faults), False, charm, lanes)
    return Selection(list(cases.CASES), matrix.fixed(), True, charm, lanes)


def _list() -> None:
    for case in cases.CASES.values():
        print(f"case {case.name}: {case.promise}")
    for pair in matrix.fixed():
        print(f"pair {pair}")


def _place(wanted: Selection, row: page.Row) -> int:
    """Return the sort position of a row: cases first, then pairs in the order they were drawn."""
    shown = [page.Label(name, "", "") for name in wanted.cases]
    shown += [page.Label(pair.action, pair.fault, pair.moment) for pair in wanted.pairs]
    return shown.index(row.label)


def main() -> int:
    """Run the suite, and return 1 if there is any finding."""
    runner.environment()
    wanted = parse_selection(sys.argv[1:])
    print(f"the charm under test is {wanted.charm}", flush=True)
    for pair in wanted.pairs:
        print(f"drawn: {pair}", flush=True)
    rows: list[page.Row] = []
    try:
        rows.extend(
            runner.run(runner.jobs(wanted.cases, wanted.pairs), wanted.charm, wanted.lanes)
        )
    finally:
        rows.sort(key=lambda row: _place(wanted, row))
        if rows:
            print("\n" + page.table(rows), flush=True)
            runner.OUT.mkdir(parents=True, exist_ok=True)
            (runner.OUT / "table.md").write_text(page.markdown(rows))
        if pathlib.Path(os.environ["MINIJUJU_HOME"]).exists():
            subprocess.run(["minijuju", "down"], check=False, timeout=600, capture_output=True)
    if wanted.whole:
        page.write(runner.ROOT / "docs", rows)
    return 1 if any(row.findings for row in rows) else 0


if __name__ == "__main__":
    sys.exit(main())
