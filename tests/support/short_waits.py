"""Make a copy of the packed charm whose planner waits less.

The copy has other defaults in the source of `Policy`. The charm itself has no switch for this, so
an operator cannot shorten a wait by accident.
"""

from __future__ import annotations

import atexit
import functools
import pathlib
import re
import shutil
import tempfile
import zipfile

POLICY = "src/cluster/model/view.py"


def rewrite(source: str, **seconds: float) -> str:
    """Return the source of `POLICY` with these defaults. Raise ValueError for an unknown name."""
    for name, value in seconds.items():
        source, count = re.subn(rf"(?m)^(    {name}: float = ).*$", rf"\g<1>{value}", source)
        if count != 1:
            raise ValueError(f"{name} is not a wait of Policy")
    return source


@functools.cache
def pack(charm: pathlib.Path, **seconds: float) -> pathlib.Path:
    """Return a copy of the charm with these fields of `Policy`, such as `quorum_wait=20`.

    Python ignores the packed bytecode of the changed file, because it has the hash of its source.
    """
    folder = tempfile.mkdtemp(prefix="short-waits-")
    atexit.register(shutil.rmtree, folder)
    target = pathlib.Path(folder, charm.name)
    with zipfile.ZipFile(charm) as source, zipfile.ZipFile(target, "w") as copy:
        changed = {POLICY: rewrite(source.read(POLICY).decode(), **seconds)}
        for entry in source.infolist():
            content = changed.get(entry.filename) or source.read(entry)
            copy.writestr(entry, content, zipfile.ZIP_STORED)
    return target
