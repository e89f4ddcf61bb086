"""Decides which deletes belong to the same deletion.

A deletion can be one request, or a script that deletes key after key while other clients write.
etcd records neither who wrote nor when, so the start has to be inferred. Going back from the last
delete, an earlier delete belongs to the same deletion unless one of these holds:

- A key that the deletion removed was written after it. Going back further would restore an old
  value of that key, or miss the key.
- More than `MAX_GAP` revisions lie between the two.
- It removed a single key, and the next delete removed several at once.

In doubt, the deletion is cut short. The operator can restore the earlier part afterwards, but
cannot easily pick out keys that came back by mistake.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

MAX_GAP = 1000  # revisions


class Deletes(NamedTuple):
    """The deletes of selected keys in a range of revisions.

    Attributes:
        first: the revision of the first delete.
        last: the revision of the last delete, or a later one if that is not known exactly.
        keys: the number of deleted keys.
        last_write: the revision of the latest write to any of these keys, or 0 if it is unknown.
        is_bulk: whether a request deleted several of these keys at once.
    """

    first: int
    last: int
    keys: int
    last_write: int = 0
    is_bulk: bool = False

    def may_begin_before(self, revision: int) -> bool:
        """Return whether a delete at or before `revision` could belong to the same deletion."""
        return self.last_write < revision and self.first - revision <= MAX_GAP


def iter_deletions(newest_first: Iterable[Deletes]) -> Iterator[Deletes]:
    """Merge the deletes that belong together, and yield the deletions, newest first."""
    found = later = None
    for each in newest_first:
        if found is None or later is None:
            found = each
        elif not found.may_begin_before(each.last) or (later.is_bulk and not each.is_bulk):
            yield found
            found = each
        else:
            last_write = max(found.last_write, each.last_write)
            found = Deletes(each.first, found.last, found.keys + each.keys, last_write)
        later = each
    if found:
        yield found
