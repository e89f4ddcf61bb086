"""Measure how many small changes to the decisions about backups the short run notices.

Each mutant changes one operator, condition or call in a function of `MODULES`. It plays the
histories of the short run that reach the changed line, and is *killed* by the first violation or
crash. A mutant *survives* if it changes a history's trace without one. The others are *silent*:
they are equivalent, or no history gets to the case that they change.
"""

from __future__ import annotations

import argparse
import ast
import collections
import contextlib
import copy
import gc
import importlib
import pathlib
import random
import signal
import sys
import time
import types
from typing import TYPE_CHECKING, NamedTuple

from simulation.backups import history, seams
from simulation.backups.world import Violation

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

MODULES = (
    *("backup.catalog.write_access", "backup.catalog.write_access"),
    *("backup.continuity.assessment", "backup.continuity.expiry"),
    *("backup.pitr.choice", "backup.pitr.pruning"),
    *("keeper.backups.policy", "keeper.backups.copy_policy", "backup.local.policy"),
    *("keeper.archiver.policy", "keeper.archiver.start"),
)
_OPPOSITES = (
    *((ast.And, ast.Or), (ast.Eq, ast.NotEq), (ast.Is, ast.IsNot), (ast.Lt, ast.GtE)),
    *((ast.Gt, ast.LtE), (ast.Add, ast.Sub), (ast.BitOr, ast.BitAnd)),
    (ast.In, ast.NotIn),  # codespell:ignore
)
_SWAPS = {**dict(_OPPOSITES), **{second: first for first, second in _OPPOSITES}}
_CALLS = {"min": "max", "max": "min", "any": "all", "all": "any"}
_CPU_LIMIT = 2.0  # seconds after which a history counts as hung


class Mutant(NamedTuple):
    """The replacement of the node at `position` in `ast.walk` of a module."""

    path: str
    position: int
    line: int
    before: str
    after: ast.expr


def _vary(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the changed forms of an expression."""
    changed = copy.copy(node)
    if isinstance(node, ast.BoolOp):
        yield ast.BoolOp(_SWAPS[type(node.op)](), node.values)
        for skipped in node.values:
            rest = [each for each in node.values if each is not skipped]
            yield ast.BoolOp(node.op, rest) if rest[1:] else rest[0]
    elif isinstance(node, ast.Compare):
        changed.ops = [_SWAPS[type(node.ops[0])](), *node.ops[1:]]
        yield changed
    elif isinstance(node, ast.BinOp) and type(node.op) in _SWAPS:
        yield (
            node.left
            if isinstance(node.op, ast.Sub)
            else ast.BinOp(node.left, _SWAPS[type(node.op)](), node.right)
        )
    elif isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not):
        yield node.operand
    elif isinstance(node, ast.IfExp):
        yield from (node.body, node.orelse)
    elif isinstance(node, ast.Call) and getattr(node.func, "id", "") in _CALLS:
        changed.func = ast.Name(_CALLS[node.func.id], ast.Load())
        yield changed


def list_mutants(path: str) -> Iterator[Mutant]:
    tree = ast.parse(pathlib.Path(path).read_text())
    functions = (each for each in ast.walk(tree) if isinstance(each, ast.FunctionDef))
    inside = {node for each in functions for line in each.body for node in ast.walk(line)}
    tests = {each.test for each in inside if isinstance(each, ast.If)}
    hints = {n for a in inside if isinstance(a, ast.AnnAssign) for n in ast.walk(a.annotation)}
    for position, node in enumerate(ast.walk(tree)):
        if node in inside and node not in hints:
            for after in (*_vary(node), *[ast.Constant(False)] * (node in tests)):
                yield Mutant(path, position, node.lineno, ast.unparse(node), after)


def _list_code(code: types.CodeType) -> Iterator[types.CodeType]:
    for each in code.co_consts:
        if isinstance(each, types.CodeType):
            yield each
            yield from _list_code(each)


@contextlib.contextmanager
def applied(mutant: Mutant, functions: list[types.FunctionType]) -> Generator[None]:
    """Give a module's functions the mutant's code, so that every importer sees it."""
    tree = ast.parse(pathlib.Path(mutant.path).read_text())
    target = list(ast.walk(tree))[mutant.position]

    class Replacer(ast.NodeTransformer):
        def visit(self, node: ast.AST) -> ast.AST:
            return mutant.after if node is target else self.generic_visit(node)

    module = compile(ast.fix_missing_locations(Replacer().visit(tree)), mutant.path, "exec")
    changed = {each.co_qualname: each for each in _list_code(module)}
    before = {
        each: each.__code__ for each in functions if each.__code__.co_filename == mutant.path
    }
    for function, code in before.items():
        function.__code__ = changed[code.co_qualname]
    try:
        yield
    finally:
        for function, code in before.items():
            function.__code__ = code


def _play(root: pathlib.Path, seed: int) -> tuple[str, list[str]]:
    """Return a history's violation, or "", and its trace."""
    trace: list[str] = []
    signal.setitimer(signal.ITIMER_VIRTUAL, _CPU_LIMIT)
    try:
        return history.play(root, seed, trace=trace), trace
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


def _hang(*_: object) -> None:
    raise Violation("the code hangs")


def _record_baseline(root: pathlib.Path, paths: set[str]) -> dict[tuple[str, int], list]:
    """Return the histories that reach each line, each with its trace."""
    reaching = collections.defaultdict(list)
    lines: set[tuple[str, int]] = set()

    def follow(frame: types.FrameType, *_: object) -> object:
        if frame.f_code.co_filename not in paths:
            return None
        lines.add((frame.f_code.co_filename, frame.f_lineno))
        return follow

    for seed in history.SHORT_RUN:
        lines.clear()
        sys.settrace(follow)
        violation, trace = _play(root, seed)
        sys.settrace(None)
        if violation:
            sys.exit(f"Seed {seed} fails without a mutant: {violation}")
        for line in lines:
            reaching[line].append((seed, trace))
    return reaching


def _judge(root: pathlib.Path, cases: list, killers: collections.Counter) -> str:
    verdict = "silent"
    for seed, expected in sorted(cases, key=lambda each: -killers[each[0]]):
        violation, trace = _play(root, seed)
        if violation:
            killers[seed] += 1
            return "killed"
        verdict = verdict if trace == expected else "survives"
    return verdict


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sample", type=int, help="try only this many mutants")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the sample")
    parser.add_argument("modules", nargs="*", default=MODULES)
    options = parser.parse_args()
    paths = [importlib.import_module(each).__file__ for each in options.modules]
    mutants = [each for path in paths for each in list_mutants(path)]
    total = len(mutants)
    if options.sample:
        chosen = random.Random(options.seed).sample(mutants, options.sample)
        mutants = sorted(chosen, key=lambda each: (each.path, each.line))
    functions = [
        each
        for each in gc.get_objects()
        if isinstance(each, types.FunctionType) and "<" not in each.__code__.co_qualname
    ]
    gc.freeze()
    signal.signal(signal.SIGVTALRM, _hang)
    verdicts, killers = collections.Counter(), collections.Counter()
    with seams.installed() as root:
        reaching = _record_baseline(root, set(paths))
        for each in mutants:
            with applied(each, functions):
                verdict = _judge(root, reaching[each.path, each.line], killers)
            verdicts[verdict] += 1
            if verdict != "killed":
                place = f"{each.path.partition('/src/')[2]}:{each.line}"
                print(f"{verdict} {place}: {each.before} -> {ast.unparse(each.after)}", flush=True)
    killed, survived = verdicts["killed"], verdicts["survives"]
    print(f"{len(mutants)} of {total} mutants: {dict(verdicts)}")
    print(f"Of those that change behaviour, {killed / max(killed + survived, 1):.0%} are killed")
    print(f"CPU time: {time.process_time():.0f} s")


if __name__ == "__main__":
    main()
