"""Try mutants of the decisions about backups, and print which of them `make test` catches."""

import argparse
import os
import pathlib

from mutation import histories, mutants, quick_tests

_EQUIVALENT = pathlib.Path(__file__).with_name("equivalent.txt")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sample", type=int, help="try only this many mutants")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the sample")
    parser.add_argument("--only", nargs="+", metavar="NAME", help="try only these mutants")
    parser.add_argument("modules", nargs="*", default=mutants.MODULES)
    options = parser.parse_args()
    every = [each for module in options.modules for each in mutants.list_mutants(module)]
    names = options.only or [each.name for each in every]
    drawn = sorted(names, key=lambda name: mutants.digest(f"{options.seed} {name}"))
    chosen = set(drawn[: options.sample])
    equivalent = chosen & {line.partition(" ")[0] for line in _EQUIVALENT.read_text().splitlines()}
    tried = [each for each in every if each.name in chosen - equivalent]

    by_tests = quick_tests.catch(tried)
    by_histories = histories.catch([each for each in tried if each not in by_tests])
    caught = by_tests | by_histories
    for each in sorted(tried, key=lambda each: each not in caught):
        verdict = f"caught by {caught[each]}" if each in caught else "SURVIVES"
        print(f"{each.name} {each.description}\n  {verdict}")
    print(f"{len(chosen)} of {len(every)} mutants, of which {len(equivalent)} are equivalent")
    print(f"The quick tests catch {len(by_tests)}, and the histories {len(by_histories)} more")
    print(f"Caught: {len(caught)} of {len(tried)}, or {len(caught) / max(len(tried), 1):.0%}")
    print(f"CPU time: {sum(os.times()[:4]):.0f} s")


if __name__ == "__main__":
    main()
