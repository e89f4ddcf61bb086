"""Functions, methods and classes that nothing in src/ uses: there for tests alone, or nobody.

A name counts as used where a module names it that imports the one that defines it, be it through
others: as a variable, an attribute, or a word of a short string, as `getattr` takes it.
"""

from __future__ import annotations

import ast
import pathlib
import re
import sys
from typing import TYPE_CHECKING

import layers

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

ROOT = pathlib.Path(__file__).resolve().parents[1]
CALLED_BY_OTHERS = {
    "build_backups": "the hook.run.Charm protocol",
    "write_config_command": "templates/etcd.service.j2",
    "do_GET": "http.server",
    "do_HEAD": "http.server",
    "handle_error": "socketserver",
    "log_message": "http.server",
    "verify_request": "socketserver",
    "get_prefix": "the load of the tests, which is a client like any other",
}
"""Name to who calls it from outside of src/."""
_LONGEST = 200  # characters of a string that may be a name


def _names(tree: ast.Module) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Name):
            yield node.id
        elif isinstance(node, ast.Attribute):
            yield node.attr
        elif isinstance(node, ast.Constant):
            text = node.value if isinstance(node.value, str) else ""
            yield from re.findall(r"\w+", text if len(text) < _LONGEST else "")


def _reached(name: str, graph: Mapping[str, set[str]], seen: set[str]) -> set[str]:
    """A module and all that it imports, through others too."""
    seen.add(name)
    for other in graph.get(name, set()) - seen:
        _reached(other, graph, seen)
    return seen


def unused(sources: pathlib.Path) -> dict[str, str]:
    """Where it is defined, `file:line`, to the name of what nothing names."""
    defined: list[tuple[str, str, str]] = []
    named: dict[str, set[str]] = {}  # by the module that may be meant
    graph = layers.read_imports(sources)
    for module in graph:
        path = sources.joinpath(*module.split("."))
        path = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
        tree = ast.parse(path.read_text())
        names = set(_names(tree))
        for other in _reached(module, graph, set()):
            named.setdefault(other, set()).update(names)
        for node in ast.walk(tree):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
                where = f"{path.relative_to(sources.parent)}:{node.lineno}"
                defined.append((module, where, node.name))
    return {
        where: name
        for module, where, name in defined
        if name not in named[module] | CALLED_BY_OTHERS.keys() and not name.startswith("__")
    }


def main() -> int:
    """Print what is unused; 1 when there is anything."""
    found = unused(ROOT / "src")
    for where, name in found.items():
        print(f"{where}: nothing in src/ names {name}; delete it, or name its caller in unused.py")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
