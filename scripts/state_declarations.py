"""Find the `StateFile` constants in src/, for the manual and for the tests."""

import functools
import importlib
import pathlib
import re

from machine.state_file import StateFile

SOURCES = pathlib.Path(__file__).resolve().parent.parent / "src"
_DECLARATION = re.compile(r"^(\w+) = StateFile\(", re.MULTILINE)


@functools.cache
def find_all() -> dict[str, StateFile]:
    """Return a copy of every declaration by its dotted name, such as `hook.unit_status.FILE`.

    A test module calls this when it is imported, because fixtures later move some of the files.
    """
    found = {}
    for path in sorted(SOURCES.rglob("*.py")):
        module = ".".join(path.relative_to(SOURCES).with_suffix("").parts)
        for name in _DECLARATION.findall(path.read_text()):
            file = getattr(importlib.import_module(module), name)
            found[f"{module}.{name}"] = file.at(file.path)
    return found
