"""Measure how many small changes to the decisions about backups the short run notices.

Each mutant changes one operator, condition or call in a function of `MODULES`. It plays the
histories of the short run in which that function would return something else, and is *killed* by
the first violation or crash. A mutant *survives* if it changes a history's trace without one. The
others are *silent*: they are equivalent, no history gets to the case that they change, or the
trace does not show the change.
"""

from __future__ import annotations

import argparse
import ast
import collections
import contextlib
import copy
import gc
import hashlib
import importlib
import itertools
import pathlib
import signal
import sys
import time
import types
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, NamedTuple

from simulation.backups import history, seams
from simulation.backups.world import Violation

if TYPE_CHECKING:
    from collections.abc import Generator

MODULES = (
    *("backup.catalog.write_access", "backup.continuity.assessment", "backup.continuity.expiry"),
    *("backup.continuity.forks", "backup.continuity.left_out", "backup.continuity.vanished"),
    *("backup.pitr.choice", "backup.pitr.pruning", "backup.pitr.recovery_points"),
    *("backup.schedule", "backup.local.policy"),
    *("keeper.backups.policy", "keeper.backups.copy_policy"),
    *("keeper.archiver.policy", "keeper.archiver.start"),
)
_OPPOSITES = (
    *((ast.And, ast.Or), (ast.Eq, ast.NotEq), (ast.Is, ast.IsNot), (ast.Lt, ast.GtE)),
    *((ast.Gt, ast.LtE), (ast.Add, ast.Sub), (ast.BitOr, ast.BitAnd)),
    (ast.In, ast.NotIn),  # codespell:ignore
)
_SWAPS = {**dict(_OPPOSITES), **{second: first for first, second in _OPPOSITES}}
_CALLS = {"min": "max", "max": "min", "any": "all", "all": "any"}
_CPU_LIMIT = 2.0  # seconds after which a history or a call counts as hung


class Mutant(NamedTuple):
    """A changed function.

    Attributes:
        name: a digest of the change, which stays the same when other functions are edited.
        code: the function's code with the change.
    """

    name: str
    description: str
    function: types.FunctionType
    code: types.CodeType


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


def _list_changes(function: ast.FunctionDef) -> Iterator[tuple[ast.expr, ast.expr]]:
    """Yield each expression of a function with each of its replacements."""
    inside = [node for line in function.body for node in ast.walk(line)]
    tests = {each.test for each in inside if isinstance(each, ast.If)}
    hints = {n for a in inside if isinstance(a, ast.AnnAssign) for n in ast.walk(a.annotation)}
    for node in inside:
        if node not in hints:
            for after in (*_vary(node), *[ast.Constant(False)] * (node in tests)):
                yield node, after


def _compile(function: ast.FunctionDef, before: ast.expr, after: ast.expr) -> types.CodeType:
    changed = copy.deepcopy(function, {id(before): after})
    module = ast.fix_missing_locations(ast.Module([changed], []))
    constants = compile(module, "mutant", "exec").co_consts
    return next(each for each in constants if getattr(each, "co_name", "") == function.name)


def list_mutants(module: str) -> Iterator[Mutant]:
    path = importlib.import_module(module).__file__
    functions = {
        each.__code__.co_firstlineno: each
        for each in gc.get_objects()
        if type(each) is types.FunctionType and each.__code__.co_filename == path
    }
    body = ast.parse(pathlib.Path(path).read_text()).body
    methods = (each for kind in body if isinstance(kind, ast.ClassDef) for each in kind.body)
    for tree in (each for each in (*body, *methods) if isinstance(each, ast.FunctionDef)):
        function = functions[min(each.lineno for each in (tree, *tree.decorator_list))]
        repeats = collections.Counter()
        for before, after in _list_changes(tree):
            change = f"{ast.unparse(before)} -> {ast.unparse(after)}"
            repeats[change] += 1
            name = _digest(f"{module} {tree.name} {change} {repeats[change]}")
            description = f"{module}:{before.lineno}: {change}"
            yield Mutant(name, description, function, _compile(tree, before, after))


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:8]


@contextlib.contextmanager
def applied(mutant: Mutant) -> Generator[None]:
    """Give the function the mutant's code, so that every importer sees it."""
    before, mutant.function.__code__ = mutant.function.__code__, mutant.code
    try:
        yield
    finally:
        mutant.function.__code__ = before


def _play(root: pathlib.Path, seed: int) -> tuple[str, list[str]]:
    """Return a history's violation, or "", and its trace."""
    trace: list[str] = []
    with _time_limit():
        return history.play(root, seed, trace=trace), trace


@contextlib.contextmanager
def _time_limit() -> Generator[None]:
    signal.setitimer(signal.ITIMER_VIRTUAL, _CPU_LIMIT)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


def _hang(*_: object) -> None:
    raise Violation("the code hangs")


def _call(code: types.CodeType, frame: types.FrameType) -> object:
    """Return the result or the error of some code, for the arguments of a call that begins."""
    values = [frame.f_locals[each] for each in code.co_varnames[: code.co_argcount]]
    keywords = code.co_varnames[code.co_argcount :][: code.co_kwonlyargcount]
    function = types.FunctionType(code, frame.f_globals)
    try:
        with _time_limit():
            result = function(*values, **{each: frame.f_locals[each] for each in keywords})
            return list(result) if isinstance(result, types.GeneratorType) else result
    except (Exception, Violation) as error:
        return repr(error)


def _find_affected(root: pathlib.Path, seed: int, mutants: list[Mutant]) -> tuple[set, list[str]]:
    """Play a history. Return the names of the mutants that may change it, and its trace.

    The functions are pure, so each call can also be tried with the code of each mutant.
    """
    affected: set[str] = set()
    waiting = collections.defaultdict(list)
    for each in mutants:
        waiting[id(each.function.__code__)].append(each)

    def compare(frame: types.FrameType, *_: object) -> None:
        if not (others := waiting.get(id(frame.f_code))):
            return
        # A second call could exhaust an iterator, or repeat the effects of a callback.
        if any(isinstance(each, (Iterator, Callable)) for each in frame.f_locals.values()):
            affected.update(each.name for each in others)
        else:
            result = _call(frame.f_code, frame)
            affected.update(each.name for each in others if _call(each.code, frame) != result)
        others[:] = [each for each in others if each.name not in affected]

    trace: list[str] = []
    sys.settrace(compare)
    violation = history.play(root, seed, trace=trace)
    sys.settrace(None)
    if violation:
        sys.exit(f"Seed {seed} fails without a mutant: {violation}")
    return affected, trace


def _judge(
    root: pathlib.Path, traces: dict[int, list[str]], killers: collections.Counter
) -> tuple[str, str]:
    """Return the verdict on the applied mutant, and the evidence for it."""
    changes = []
    for seed in sorted(traces, key=lambda each: -killers[each]):
        violation, trace = _play(root, seed)
        if violation:
            killers[seed] += 1
            return "killed", f"seed {seed}: {violation[:100]}"
        lines = itertools.zip_longest(traces[seed], trace)
        changes += [(seed, old, new) for old, new in lines if old != new][:1]
    if not changes:
        return "silent", f"{len(traces)} histories played"
    seed, old, new = changes[0]
    return "survives", f"{len(changes)} histories, such as {seed}\n  - {old}\n  + {new}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sample", type=int, help="try only this many mutants")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the sample")
    parser.add_argument("--only", nargs="+", metavar="NAME", help="try only these mutants")
    parser.add_argument("modules", nargs="*", default=MODULES)
    options = parser.parse_args()
    every = [each for module in options.modules for each in list_mutants(module)]
    names = options.only or [each.name for each in every]
    chosen = sorted(names, key=lambda each: _digest(f"{options.seed} {each}"))[: options.sample]
    mutants = [each for each in every if each.name in chosen]
    gc.freeze()
    signal.signal(signal.SIGVTALRM, _hang)
    verdicts, killers = collections.Counter(), collections.Counter()
    with seams.installed() as root:
        baseline = {seed: _find_affected(root, seed, mutants) for seed in history.SHORT_RUN}
        for each in mutants:
            traces = {s: trace for s, (found, trace) in baseline.items() if each.name in found}
            with applied(each):
                verdict, evidence = _judge(root, traces, killers)
            verdicts[verdict] += 1
            print(f"{verdict} {each.name} {each.description}\n  {evidence}", flush=True)
    killed, survived = verdicts["killed"], verdicts["survives"]
    print(f"{len(mutants)} of {len(every)} mutants: {dict(verdicts)}")
    print(f"Of those that change behaviour, {killed / max(killed + survived, 1):.0%} are killed")
    print(f"CPU time: {time.process_time():.0f} s")


if __name__ == "__main__":
    main()
