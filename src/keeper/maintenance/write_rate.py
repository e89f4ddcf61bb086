"""Measure how fast the cluster's raft log grows."""

from __future__ import annotations

import collections
import time

_WINDOW = 30.0  # seconds


class WriteRate:
    """The average number of raft entries per second, over about the last 30 seconds."""

    def __init__(self) -> None:
        self._samples: collections.deque[tuple[float, int]] = collections.deque()

    def add(self, raft_index: int) -> None:
        """Record the current raft index."""
        now = time.monotonic()
        self._samples.append((now, raft_index))
        while len(self._samples) > 2 and now - self._samples[0][0] > _WINDOW:
            self._samples.popleft()

    @property
    def per_second(self) -> float:
        """The rate, or 0 before the second sample."""
        if len(self._samples) < 2:
            return 0.0
        (began, first), (ended, last) = self._samples[0], self._samples[-1]
        return max(last - first, 0) / (ended - began)
