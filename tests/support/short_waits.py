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
CONSTANTS = {
    "CA_RENEW_DAYS": "src/tls/ca.py",
    "NOTICE_DAYS": "src/tls/deadline.py",
    "SHORT_NOTICE": "src/tls/deadline.py",
    "MAX_AGE": "src/hook/reconcile/fast_path.py",
}
"""The waits outside `Policy`, and their files."""


def rewrite(source: str, **seconds: float) -> str:
    """Return the source with these values. Raise ValueError for an unknown name."""
    for name, value in seconds.items():
        source, count = re.subn(
            rf"(?m)^(    {name}: float = |{name} = ).*$", rf"\g<1>{value}", source
        )
        if count != 1:
            raise ValueError(f"{name} is not a wait of Policy")
    return source


@functools.cache
def pack(charm: pathlib.Path, **seconds: float) -> pathlib.Path:
    """Return a copy of the charm with these fields of `Policy`, or these `CONSTANTS`.

    Python ignores the packed bytecode of the changed file, because it has the hash of its source.
    """
    folder = tempfile.mkdtemp(prefix="short-waits-")
    atexit.register(shutil.rmtree, folder)
    target = pathlib.Path(folder, charm.name)
    with zipfile.ZipFile(charm) as source, zipfile.ZipFile(target, "w") as copy:
        changed: dict[str, str] = {}
        for name, value in seconds.items():
            file = CONSTANTS.get(name, POLICY)
            changed[file] = rewrite(
                changed.get(file) or source.read(file).decode(), **{name: value}
            )
        for entry in source.infolist():
            content = changed.get(entry.filename) or source.read(entry)
            copy.writestr(entry, content, zipfile.ZIP_STORED)
    return target
