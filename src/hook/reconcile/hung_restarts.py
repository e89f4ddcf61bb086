"""Count the restarts of this unit's hung etcd. A reboot resets the count."""

from __future__ import annotations

import time

from machine import files, state_file
from machine.state_file import StateFile

FILE = StateFile(
    files.MEMORY / "hung-restarts.json",
    state_file.json_value(list[float]),
    about="The monotonic times at which a hung etcd was restarted.",
    if_lost="The restarts are counted from zero.",
    default=list[float](),
    folder_mode=0o755,
)
_WINDOW = 3600.0  # seconds for which a restart counts


def count() -> int:
    """Return the number of restarts within the last hour."""
    return len(_recent())


def record() -> None:
    """Count one more restart."""
    FILE.write([*_recent(), time.monotonic()])


def _recent() -> list[float]:
    return [at for at in FILE.read() if 0 <= time.monotonic() - at < _WINDOW]
