"""Helpers for the tests that use real machines."""

import time
from collections.abc import Callable

from minijuju.machines.container import machine

Make = Callable[..., machine.Machine]
Trio = list[machine.Machine]


def reaches(
    source: machine.Machine, other: machine.Machine | str, *, ipv6: bool = False, seconds: int = 30
) -> bool:
    """Return whether a ping gets a reply within `seconds`."""
    if isinstance(other, machine.Machine):
        other = str(other.address6 if ipv6 else other.address)
    return source.run(["ping", "-c1", f"-w{seconds}", other], check=False).returncode == 0


def eventually(condition: Callable[[], bool], timeout: float = 60) -> bool:
    end = time.monotonic() + timeout
    while time.monotonic() < end:
        if condition():
            return True
        time.sleep(0.02)
    return condition()
