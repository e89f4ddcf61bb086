"""Makes mutants, applies them, and finds the work that they can change."""

import ast
import collections
import contextlib
import copy
import dataclasses
import functools
import gc
import hashlib
import importlib
import pathlib
import signal
import sys
import threading
import types
from collections.abc import Callable, Generator, Iterable, Iterator
from unittest import mock

MODULES = (
    *("backup.catalog.write_access", "backup.continuity.assessment", "backup.continuity.expiry"),
    *("backup.continuity.forks", "backup.continuity.left_out", "backup.continuity.vanished"),
    *("backup.pitr.choice", "backup.pitr.pruning", "backup.pitr.recovery_points"),
    *("backup.continuity.promise", "backup.schedule", "backup.local.policy"),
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
_CALL_LIMIT = 2.0  # seconds of CPU time after which a call counts as hung
_TOOL = 4  # an ID for `sys.monitoring` that no standard tool uses


@dataclasses.dataclass(frozen=True, eq=False)
class Mutant:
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
    """Yield every mutant of a module's functions and methods."""
    path = importlib.import_module(module).__file__
    functions = {
        (each.__code__.co_name, each.__code__.co_firstlineno): each
        for each in gc.get_objects()
        if type(each) is types.FunctionType and each.__code__.co_filename == path
    }
    body = ast.parse(pathlib.Path(path).read_text()).body
    methods = (each for kind in body if isinstance(kind, ast.ClassDef) for each in kind.body)
    for tree in (each for each in (*body, *methods) if isinstance(each, ast.FunctionDef)):
        # The name is needed too, because `__annotate__` begins on the same line.
        function = functions[tree.name, min(each.lineno for each in (tree, *tree.decorator_list))]
        repeats = collections.Counter()
        for before, after in _list_changes(tree):
            change = f"{ast.unparse(before)} -> {ast.unparse(after)}"
            repeats[change] += 1
            name = digest(f"{module} {tree.name} {change} {repeats[change]}")
            description = f"{module}:{before.lineno}: {change}"
            yield Mutant(name, description, function, _compile(tree, before, after))


def digest(text: str) -> str:
    """Return eight hexadecimal digits that depend on the text."""
    return hashlib.sha256(text.encode()).hexdigest()[:8]


@contextlib.contextmanager
def applied(mutant: Mutant) -> Generator[None]:
    """Give the function the mutant's code, so that every importer sees it."""
    before, mutant.function.__code__ = mutant.function.__code__, mutant.code
    try:
        yield
    finally:
        mutant.function.__code__ = before


class HangError(BaseException):
    """The code has used too much CPU time."""


@contextlib.contextmanager
def time_limit(seconds: float) -> Generator[None]:
    """Raise `HangError` in the block once it has used some CPU time."""

    def interrupt(*_: object) -> None:
        raise HangError

    signal.signal(signal.SIGVTALRM, interrupt)
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


@contextlib.contextmanager
def watch(mutants: Iterable[Mutant]) -> Generator[set[Mutant]]:
    """Yield a set that receives each mutant that may change what the block does.

    The functions are pure, so each of their calls is also tried with the code of each mutant.
    """
    affected: set[Mutant] = set()
    waiting = collections.defaultdict(list)
    codes = {}
    for each in mutants:
        codes[id(each.function.__code__)] = each.function.__code__
        waiting[id(each.function.__code__)].append(each)

    def compare(code: types.CodeType, _: int) -> None:
        if not (others := waiting[id(code)]):
            return
        frame = sys._getframe(1)
        # A second call could exhaust an iterator, or repeat the effects of a callback.
        has_effects = any(isinstance(v, (Iterator, Callable)) for v in frame.f_locals.values())
        has_effects |= code.co_name == "__init__"
        if has_effects or threading.current_thread() is not threading.main_thread():
            affected.update(others)
        else:
            with _leaving_no_cached_values():
                result = _call(code, frame)
                affected.update(each for each in others if _call(each.code, frame) != result)
        others[:] = [each for each in others if each not in affected]

    start = sys.monitoring.events.PY_START
    sys.monitoring.use_tool_id(_TOOL, "mutants")
    sys.monitoring.register_callback(_TOOL, start, compare)
    for code in codes.values():
        sys.monitoring.set_local_events(_TOOL, code, start)
    try:
        yield affected
    finally:
        for code in codes.values():
            sys.monitoring.set_local_events(_TOOL, code, 0)
        sys.monitoring.free_tool_id(_TOOL)


@contextlib.contextmanager
def _leaving_no_cached_values() -> Generator[None]:
    """Empty each `cached_property` that the block fills.

    Calls inside `watch`'s trial are not monitored. If the real call then found the value cached,
    the mutants of the functions that compute it would never be tried.
    """
    filled: list[tuple[object, str]] = []
    compute = functools.cached_property.__get__

    def record(self: functools.cached_property, instance: object, owner: type) -> object:
        filled.append((instance, self.attrname))
        return compute(self, instance, owner)

    with mock.patch.object(functools.cached_property, "__get__", record):
        yield
    for instance, name in filled:
        vars(instance).pop(name, None)


def _call(code: types.CodeType, frame: types.FrameType) -> object:
    """Return the result or the error of some code, for the arguments of a call that begins."""
    values = [frame.f_locals[each] for each in code.co_varnames[: code.co_argcount]]
    keywords = code.co_varnames[code.co_argcount :][: code.co_kwonlyargcount]
    function = types.FunctionType(code, frame.f_globals)
    try:
        with time_limit(_CALL_LIMIT):
            result = function(*values, **{each: frame.f_locals[each] for each in keywords})
            return list(result) if isinstance(result, types.GeneratorType) else result
    except (Exception, HangError) as error:
        return repr(error)
