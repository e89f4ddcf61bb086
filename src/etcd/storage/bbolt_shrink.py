"""Delete rows anywhere in a bucket of a bbolt file that no process has open.

Leaves are overwritten in place, because a file that grew could exceed etcd's quota or fill the
disk. The branches are built again, in the pages of the old ones.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator

from etcd.storage import bbolt
from etcd.storage.bbolt import Element
from etcd.storage.bbolt_writer import Editor, row_size

_MAX_ROWS = 0xFFFE  # in one page


def keep_rows(editor: Editor, name: bytes, marks: bytearray) -> None:
    """Delete each row of a bucket whose byte in `marks` is 0.

    The caller must have read the whole bucket, which shows that its tree is sound. Afterwards,
    `editor.file` can no longer read it.
    """
    tree = editor.start_tree(name)
    previous: _Leaf | None = None  # It is stored once it cannot take the rows of the next leaf.
    position = 0
    for leaf in _take_leaves(editor, editor.file.bucket(name) or b"", 0):
        leaf.keep(marks[position : position + leaf.count])
        position += leaf.count
        if leaf.rows == [] or (previous and previous.absorb(leaf)):
            continue
        if previous:
            tree.append_leaf(previous.store(editor), previous.number)
        previous = leaf
    for row in previous.read_rows() if previous else ():
        tree.append(row.key, row.value)


def _take_leaves(editor: Editor, page: bytes, number: int) -> Iterator[_Leaf]:
    """Yield the leaves below a page, and release its branches. The root's `number` is 0."""
    if bbolt.is_leaf(page):
        yield _Leaf(number, page)
        return
    if number:
        editor.release(number)
    for _, child in bbolt.read_branch(page):
        yield from _take_leaves(editor, editor.file.page(child), child)


class _Leaf:
    """A leaf page from which rows are being deleted.

    Attributes:
        count: the number of rows that the page had.
        rows: the rows that it has now, or None if it is unchanged.
    """

    def __init__(self, number: int, page: bytes) -> None:
        self.number = number
        self._page = page
        self.count: int = bbolt.PAGE.unpack_from(page)[2]
        self.rows: list[Element] | None = None if self.count else []

    def read_rows(self) -> list[Element]:
        return bbolt.read_leaf(self._page) if self.rows is None else self.rows

    def keep(self, marks: bytearray) -> None:
        if 0 in marks:
            self.rows = list(itertools.compress(self.read_rows(), marks))

    def absorb(self, following: _Leaf) -> bool:
        """Take the rows of the next leaf if both have shrunk enough. Return whether they had."""
        if self.rows is None or following.rows is None:
            return False
        rows = self.rows + following.rows
        size = bbolt.PAGE.size + sum(row_size(row.key, row.value) for row in rows)
        if size > len(self._page) or len(rows) > _MAX_ROWS:
            return False
        self.rows = rows
        return True

    def store(self, editor: Editor) -> bytes:
        """Overwrite the page if it has changed, and return its first key."""
        if self.rows is None:
            return next(bbolt.iter_leaf(self._page))[1]
        editor.write_page(bbolt.LEAF, *bbolt.pack_leaf(self.rows), len(self.rows), self.number)
        return self.rows[0].key
