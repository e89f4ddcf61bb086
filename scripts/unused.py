"""Find the functions, methods and classes in src/ that no other code in src/ uses.

A definition counts as used if its name appears in its own module, or in a module that imports it
directly or indirectly. The name may appear as a variable, as an attribute, or as a word in a short
string, because `getattr` takes strings. Uses in tests do not count. A function that is registered
as an action, an `etcd-admin` command or the handler of a step counts as used.
"""

import ast
import pathlib
import re
import sys
from typing import TYPE_CHECKING

import layers

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

ROOT = pathlib.Path(__file__).resolve().parents[1]
EXTERNAL_CALLERS = {
    "build_backups": "the hook.run.Charm protocol",
    "caller": "the commands.framework.host.Host protocol",
    "expiries": "the commands.framework.host.Host protocol",
    "do_GET": "http.server",
    "do_HEAD": "http.server",
    "handle_error": "socketserver",
    "log_message": "http.server",
    "verify_request": "socketserver",
    "emit": "the logging module",
}
"""Names that are used only from outside the Python code in src/, each with its caller."""
_REGISTERS = re.compile(r"registry\.|\w+\.register\b")  # decorators
_MAX_STRING_LENGTH = 200  # characters; longer strings are not searched for names


def _mentioned_names(tree: ast.Module) -> Iterator[str]:
    """Yield every name that a module mentions."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Name):
            yield node.id
        elif isinstance(node, ast.Attribute):
            yield node.attr
        elif isinstance(node, ast.Constant):
            text = node.value if isinstance(node.value, str) else ""
            yield from re.findall(r"\w+", text if len(text) < _MAX_STRING_LENGTH else "")


def _transitive_imports(name: str, graph: Mapping[str, set[str]], seen: set[str]) -> set[str]:
    """Return a module together with every module that it imports, directly or indirectly."""
    seen.add(name)
    for other in graph.get(name, set()) - seen:
        _transitive_imports(other, graph, seen)
    return seen


def unused(sources: pathlib.Path) -> dict[str, str]:
    """Map the location (`file:line`) of each unused definition to its name."""
    defined: list[tuple[str, str, str]] = []
    # Maps each module to the names used in that module or in any module that imports it.
    mentioned: dict[str, set[str]] = {}
    graph = layers.read_imports(sources)
    for module in graph:
        path = sources.joinpath(*module.split("."))
        path = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
        tree = ast.parse(path.read_text())
        names = set(_mentioned_names(tree))
        for other in _transitive_imports(module, graph, set()):
            mentioned.setdefault(other, set()).update(names)
        for node in ast.walk(tree):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
                if any(_REGISTERS.match(ast.unparse(each)) for each in node.decorator_list):
                    continue
                where = f"{path.relative_to(sources.parent)}:{node.lineno}"
                defined.append((module, where, node.name))
    return {
        where: name
        for module, where, name in defined
        if name not in mentioned[module] | EXTERNAL_CALLERS.keys() and not name.startswith("__")
    }


def main() -> int:
    """Print the unused definitions, and return 1 if there are any."""
    found = unused(ROOT / "src")
    for where, name in found.items():
        print(
            f"{where}: {name} is not used in src/. Delete it, or add it to EXTERNAL_CALLERS in "
            "scripts/unused.py"
        )
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
