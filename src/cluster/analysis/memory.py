"""Compares a machine's memory with its database.

etcd maps its database file into memory. If the file does not fit, a compaction reads it from the
disk while it blocks writes. docs/reference/performance.md has the measurements behind the numbers.
"""

from __future__ import annotations

import math
from typing import NamedTuple

from cluster.model.advisory import Advisory, Topic
from values import juju_run

_GIB = 1 << 30
_PER_DATABASE_BYTE = 1.2  # the file's pages, and etcd's index of the keys
_RESERVE = 1.5 * _GIB  # for the keeper and the temporary etcd of a verification
_USABLE = 0.93  # the share of a machine's nominal memory that its kernel reports, at least


class Memory(NamedTuple):
    """The bytes of memory that etcd may use, and of this member's database. 0 means unknown."""

    total: int = 0
    database: int = 0

    @property
    def is_short(self) -> bool:
        """Whether the database leaves too little. A small machine needs to spare only half."""
        return 0 < self.total < self.database * _PER_DATABASE_BYTE + min(_RESERVE, self.total / 2)

    def largest_database(self, heap: int) -> int:
        """Return the size of the largest database that fits, if etcd's heap takes `heap` bytes.

        The heap holds an index of all revisions, which can outgrow the file if they are tiny. It
        also holds requests, which no compaction frees, so it takes at most three quarters here.
        """
        available = self.total - min(_RESERVE, self.total / 2)
        return int(max(min(available / _PER_DATABASE_BYTE, available - heap), available / 4))

    def describe(self) -> str:
        """Return the memory, and the size of the database file if it does not fit.

        etcd extends the file in advance, so a small file is much larger than etcd reports.
        """
        text = f"{self.total >> 20:,} MiB of memory"
        database = math.ceil(self.database / (1 << 20))
        return f"{text} for a database file of {database:,} MiB" if self.is_short else text


def describe_shortage(memory: Memory, unit: str) -> Advisory:
    """Return the advisory on too little memory. Its message is "" if there is enough."""
    if not memory.is_short:
        return Advisory(Topic.LOW_MEMORY, "")
    needed = math.ceil((memory.database * _PER_DATABASE_BYTE + _RESERVE) / _USABLE / _GIB)
    return Advisory(
        Topic.LOW_MEMORY,
        f"only {memory.describe()}. Give the machine {needed} GiB",
        f"Or make the database smaller: {juju_run.quoted(unit, 'usage')} shows what fills it",
    )
