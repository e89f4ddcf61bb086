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
    for leaf in _take_leaves(editor, editor.file.bucket(name) or b""):
        leaf.keep(marks[position : position + leaf.count])
        position += leaf.count
        if leaf.rows == [] or (previous and previous.absorb(leaf)):
            continue
        if previous:
            previous.store(editor)
            tree.append_leaf(previous.key, previous.number)
        previous = leaf
    for row in previous.read_rows() if previous else ():
        tree.append(row.key, row.value)


def _take_leaves(editor: Editor, page: bytes) -> Iterator[_Leaf]:
    """Yield the leaves of a tree, and release the branches below its root."""
    if bbolt.is_leaf(page):
        yield _Leaf(b"", 0, page)  # It is the last leaf, whose rows are copied.
        return
    for key, number in bbolt.read_branch(page):
        if bbolt.is_leaf(child := editor.file.page(number)):
            yield _Leaf(key, number, child)
        else:
            editor.release(number)
            yield from _take_leaves(editor, child)


class _Leaf:
    """A leaf page from which rows are being deleted.

    Attributes:
        key: the key under which its parent lists it.
        count: the number of rows that the page had.
        rows: the rows that it has now, or None if it is unchanged.
    """

    def __init__(self, key: bytes, number: int, page: bytes) -> None:
        self.key = key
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

    def store(self, editor: Editor) -> None:
        """Overwrite the page if it has changed."""
        if self.rows is not None:
            editor.write_page(bbolt.LEAF, *bbolt.pack_leaf(self.rows), len(self.rows), self.number)
            self.key = self.rows[0].key
