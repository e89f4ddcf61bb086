"""Count the restarts of this unit's hung etcd. A reboot resets the count."""

from __future__ import annotations

import json
import time

from machine import files

FILE = files.MEMORY / "hung-restarts.json"
_WINDOW = 3600.0  # seconds for which a restart counts


def count() -> int:
    """Return the number of restarts within the last hour."""
    return len(_recent())


def record() -> None:
    """Count one more restart."""
    files.ensure_dir(FILE.parent)
    files.write(FILE, json.dumps([*_recent(), time.monotonic()]))


def _recent() -> list[float]:
    try:
        times = [float(at) for at in json.loads(FILE.read_text())]
    except (OSError, ValueError, TypeError):
        return []
    return [at for at in times if 0 <= time.monotonic() - at < _WINDOW]
