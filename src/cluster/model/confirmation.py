"""How long a new generation may take to become healthy."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.model.generation import Generation

DISK_READ_RATE = 20e6
"""Bytes per second that etcd reads from a slow disk. It reads the whole database at start-up."""


def timer_key(generation: Generation) -> str:
    """Return the key of the timer that runs until the leader confirms a new cluster as healthy."""
    return f"confirm:{generation.number}"


def timeout(generation: Generation, deadline: float) -> float:
    """Return `deadline` plus the time to read the generation's database, in seconds."""
    return deadline + generation.detail.size / DISK_READ_RATE


def is_overdue(
    generation: Generation | None, deadline: float, elapsed: Callable[[str], float]
) -> bool:
    """Return whether the generation is still unconfirmed after its timeout.

    `elapsed` returns the seconds for which the timer with a given key has run.
    """
    if generation is None or generation.confirmed:
        return False
    return elapsed(timer_key(generation)) > timeout(generation, deadline)
