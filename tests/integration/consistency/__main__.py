"""The proof suite: run an action and a fault under client traffic, and judge the history.

`make proof` runs a sample of the scripted cases and of the pairs, which `SEED` determines. A pair
combines an action with a fault at one point of that action. With `EXHAUSTIVE=1`, it runs all cases
and a fixed set of pairs, and writes docs/contributing/proof.md. To run something else, set `PROOF`
to these, in any order:

    seed N        run only pairs, drawn with this seed
    pairs N       draw this many pairs
    action NAME   draw only pairs with this action (repeatable)
    fault NAME    draw only pairs with this fault (repeatable)
    case NAME     run only this case (repeatable)
    cases         run all cases and no pairs
    lanes N       do this many runs at the same time
    list          list the cases and the fixed set
    --charm FILE  test this charm file
"""

import argparse
import dataclasses
import os
import pathlib
import subprocess
import sys

import sampling

from integration.consistency import cases, matrix, page, progress, runner

SAMPLED_CASES = 6
SAMPLED_PAIRS = runner.GROUP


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
    return _select_default(charm, lanes)


def _select_default(charm: pathlib.Path, lanes: int) -> Selection:
    seed, whole = sampling.read_seed(), sampling.is_exhaustive()
    print(sampling.describe(seed), flush=True)
    names = sampling.choose("proof", list(cases.CASES), SAMPLED_CASES)
    pairs = matrix.fixed() if whole else matrix.draw(seed, SAMPLED_PAIRS)
    return Selection(names, pairs, whole, charm, lanes)


def _list() -> None:
    for case in cases.CASES.values():
        print(f"case {case.name}: {case.promise}")
    for pair in matrix.fixed():
        print(f"pair {pair}")


def main() -> int:
    """Run the suite, and return 1 if there is any finding."""
    runner.environment()
    wanted = parse_selection(sys.argv[1:])
    print(f"the charm under test is {wanted.charm}", flush=True)
    for pair in wanted.pairs:
        print(f"drawn: {pair}", flush=True)
    labels = [page.Label(name, "", "") for name in wanted.cases]
    labels += [runner.label_of(pair) for pair in wanted.pairs]
    rows = progress.resume(labels)
    passed = {row.label for row in rows}
    names = [name for name in wanted.cases if page.Label(name, "", "") not in passed]
    pairs = [pair for pair in wanted.pairs if runner.label_of(pair) not in passed]
    try:
        rows.extend(runner.run(runner.jobs(names, pairs), wanted.charm, wanted.lanes))
    finally:
        rows.sort(key=lambda row: labels.index(row.label))
        if rows:
            print("\n" + page.table(rows), flush=True)
            runner.OUT.mkdir(parents=True, exist_ok=True)
            (runner.OUT / "table.md").write_text(page.markdown(rows))
        if pathlib.Path(os.environ["MINIJUJU_HOME"]).exists():
            subprocess.run(["minijuju", "down"], check=False, timeout=600, capture_output=True)
    if wanted.whole:
        titles = {name: case.title for name, case in cases.CASES.items()}
        page.write(runner.ROOT / "docs/contributing", rows, titles)
    return 1 if any(row.findings for row in rows) else 0


if __name__ == "__main__":
    sys.exit(main())
