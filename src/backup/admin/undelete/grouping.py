"""Decides which deletes belong to the same deletion.

A deletion can be one request, or a script that deletes key after key while other clients write.
etcd does not record who wrote, so the start has to be inferred. Going back from the last delete,
an earlier delete belongs to the same deletion if the pause between them fits the deletion's pace:

- A short pause always fits, and a long pause never does.
- In between, a pause fits if the later deletes were about as slow. For the last delete, which has
  no pace yet, the earlier deletes must show the steady pace of a loop.

A pause is measured in seconds where the time is known, and otherwise in revisions. Two more things
end a deletion:

- A key that it removed was written after the earlier delete. Going back further would restore an
  old value of that key, or miss the key.
- It is one request for several keys, the earlier delete removed a single key, and the time is
  unknown.

In doubt, the deletion is cut short. The operator can restore the earlier part afterwards, but
cannot easily pick out keys that came back by mistake.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

MAX_GAP = 1000  # revisions
MAX_PAUSE = 30.0  # seconds
_PRECISION = 3.0  # seconds; the time of a write counts as known if its bounds are this close
_MAX_HICCUP = 50  # a long loop may stall for this many times its usual pause
_STEADY = 3  # the pauses of a loop differ from each other by at most this factor


class Period(NamedTuple):
    """The Unix times between which a revision was written. The defaults mean unknown."""

    after: float = -math.inf
    before: float = math.inf

    @property
    def is_precise(self) -> bool:
        """Whether the time is known to within a few seconds."""
        return self.before - self.after <= _PRECISION


class _Scale(NamedTuple):
    """The limits on a pause in one unit. `loop` is how many deletes show a steady pace."""

    short: float
    long: float
    loop: int


_SECONDS = _Scale(3.0, MAX_PAUSE, 3)
_REVISIONS = _Scale(50, MAX_GAP, 5)


class Deletes(NamedTuple):
    """The deletes of selected keys in a range of revisions.

    Attributes:
        first: the revision of the first delete.
        last: the revision of the last delete, or a later one if that is not known exactly.
        keys: the number of deleted keys.
        last_write: the revision of the latest write to any of these keys, or 0 if it is unknown.
        requests: the number of revisions with deletes. For a wide range, it is an estimate.
        example: one of the keys.
    """

    first: int
    last: int
    keys: int
    last_write: int = 0
    requests: int = 1
    example: bytes = b""

    def may_begin_before(self, revision: int) -> bool:
        """Return whether a delete at or before `revision` could belong to the same deletion."""
        return self.last_write < revision and self.first - revision <= MAX_GAP


def iter_deletions(
    newest_first: Iterable[Deletes], locate: Callable[[int], Period]
) -> Iterator[Deletes]:
    """Merge the deletes that belong together, and yield the deletions, newest first.

    `locate` returns when a revision was written.
    """
    remaining = iter(newest_first)
    found = next(remaining, None)
    while found and (each := next(remaining, None)):
        remaining, upcoming = itertools.tee(remaining)
        if _continues(found, each, upcoming, locate):
            found = found._replace(
                first=each.first,
                keys=found.keys + each.keys,
                last_write=max(found.last_write, each.last_write),
                requests=found.requests + each.requests,
            )
        else:
            yield found
            found = each
    if found:
        yield found


def _continues(
    found: Deletes, earlier: Deletes, upcoming: Iterator[Deletes], locate: Callable[[int], Period]
) -> bool:
    """Return whether `earlier` is part of the deletion `found`. `upcoming` precede `earlier`."""
    if earlier.last <= found.last_write:
        return False
    start = locate(found.first)
    end = locate(earlier.last)
    if start.after - end.before > MAX_PAUSE:
        return False
    if start.is_precise and end.is_precise:
        return _fits_pace(found, earlier, upcoming, _SECONDS, lambda at: locate(at).before)
    if found.requests == 1 and found.keys > 1 and earlier.keys == earlier.requests:
        return False
    return _fits_pace(found, earlier, upcoming, _REVISIONS, float)


def _fits_pace(
    found: Deletes,
    earlier: Deletes,
    upcoming: Iterator[Deletes],
    scale: _Scale,
    position: Callable[[int], float],
) -> bool:
    """Return whether the pause before `found` fits. `position` puts a revision on the scale."""
    pause = position(found.first) - position(earlier.last)
    if pause <= scale.short:
        return True
    if pause > scale.long:
        return False
    if found.requests > 1:
        pace = (position(found.last) - position(found.first)) / (found.requests - 1)
        return pause <= scale.short + pace * min(2 * found.requests, _MAX_HICCUP)
    loop = [found, earlier, *itertools.islice(upcoming, scale.loop - 2)]
    pauses = [
        (position(later.first) - position(each.first)) / each.requests
        for later, each in itertools.pairwise(loop)
    ]
    return len(loop) == scale.loop and all(
        pause / _STEADY <= each <= pause * _STEADY for each in pauses
    )
