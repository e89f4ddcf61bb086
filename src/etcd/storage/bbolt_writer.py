"""Changing a bbolt file that nobody has open, a few pages for any size; see `etcd.bolt`.

Nothing is changed where it is. A bucket is cut, or goes on, at the right edge of its tree: the
last leaf and the branches above it, one for each level. These are read, changed and written behind
the last page of the file; all pages to the left stay as they are. At last both metas name the new
root. Pages that nothing leads to any more are free: etcd finds them at its start.

A branch must not be left with one child. Every tool of etcd accepts such a file, and etcd ends at
its next compaction: "parent must have at least 2 children" (bbolt, `node.go`, `rebalance`).
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import struct
from typing import TYPE_CHECKING

from etcd.storage import bbolt
from etcd.storage.bbolt import Element, FormatError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator, Iterable
    from typing import BinaryIO

_NO_FREE_LIST = (1 << 64) - 1
_LAST = b"\xff" * 32  # behind every key of etcd's own
_BLOCK = 1 << 20


@contextlib.contextmanager
def opened(path: pathlib.Path) -> Generator[Splice]:
    """Change a file; what was changed counts once this is left without an error.

    Where it is left with one, the file is to be thrown away.

    Raises:
        bolt.FormatError: it is no bbolt file, or is shorter than it says.
        OSError: it cannot be read or written.
    """
    with bbolt.File(path) as file, path.open("r+b", buffering=_BLOCK) as raw:
        if len(file) < file.meta.size:
            raise FormatError("the file is shorter than its meta page says")
        splice = Splice(file, raw)
        yield splice
        splice.finish()


class Splice:
    """A change under way, see `opened`.

    Attributes:
        file: as it was.
    """

    def __init__(self, file: bbolt.File, raw: BinaryIO) -> None:
        self.file = file
        self._raw = raw
        self._raw.seek(file.meta.size)
        self._next = file.meta.pages
        self._trees: dict[bytes, Tree] = {}

    def edge(self, name: bytes, before: bytes = _LAST) -> Tree:
        """The bucket `name` without its keys from `before` on, to be gone on with.

        Raises:
            bolt.FormatError: there is no such bucket.
        """
        page = self.file.bucket(name)
        if page is None:
            raise FormatError(f"there is no bucket {name.decode()}")
        self._trees[name] = Tree(self, page, before)
        return self._trees[name]

    def replace(self, name: bytes, items: Iterable[tuple[bytes, bytes]]) -> None:
        """Let the bucket `name` hold these and nothing else, in the order of their keys."""
        tree = self._trees[name] = Tree(self)
        for key, value in items:
            tree.append(key, value)

    def write(self, kind: int, table: bytes, data: bytes, count: int) -> int:
        """Write a page behind all others; answers its number."""
        size = self.file.meta.page_size
        number, pages = self._next, -(-(bbolt.PAGE.size + len(table) + len(data)) // size)
        head = bbolt.PAGE.pack(number, kind, count, pages - 1)
        self._raw.write(b"".join((head, table, data)).ljust(pages * size, b"\0"))
        self._next += pages
        return number

    def finish(self) -> None:
        """Write the edges, the root bucket and both metas."""
        root = Tree(self)
        for page in self.file.leaves(self.file.page(self.file.meta.root)):
            for flags, name, value in bbolt.read_leaf(page):
                header = value
                if name in self._trees:
                    _, sequence = bbolt.HEADER.unpack_from(value)
                    header = bbolt.HEADER.pack(self._trees[name].finish(), sequence)
                root.append(name, header, flags)
        top = root.finish()
        size = self.file.meta.page_size
        self._raw.truncate(self._next * size)
        transaction = self.file.meta.transaction + 2 & ~1  # bbolt writes the odd ones to page 1
        write_metas(self._raw, size, top, self._next, (transaction, transaction + 1))


def write_metas(
    raw: BinaryIO, size: int, root: int, pages: int, transactions: tuple[int, int]
) -> None:
    """Write both metas of a file of so many pages, each of `size` bytes."""
    for number, transaction in enumerate(transactions):
        body = bbolt.META.pack(
            bbolt.MAGIC, bbolt.VERSION, size, 0, root, 0, _NO_FREE_LIST, pages, transaction, 0
        )[:-8]
        raw.seek(number * size)
        raw.write(bbolt.PAGE.pack(number, bbolt.META_PAGE, 0, 0))
        raw.write(body + struct.pack("<Q", bbolt.fnv(body)))


class Tree:
    """A bucket that is gone on with at its right edge, in the memory of a page for each level.

    What is held of a level is what stands left of the edge there. Each branch has something there,
    and so two children once the edge is written.
    """

    def __init__(self, splice: Splice, root: bytes | None = None, before: bytes = _LAST) -> None:
        """Begin an empty tree, or take the one below `root` without its keys from `before` on."""
        self._splice = splice
        self._full = splice.file.meta.page_size - bbolt.PAGE.size
        self._rows: list[Element] = []
        self._levels: list[list[tuple[bytes, int]]] = []  # from the branches above the leaves up
        if root is not None:
            self._open(root, before)
        self._size = sum(_row_size(row.key, row.value) for row in self._rows)

    def append(self, key: bytes, value: bytes, flags: int = 0) -> None:
        """Put a key that is greater than all others."""
        size = _row_size(key, value)
        if self._size + size > self._full and len(self._rows) > 1:
            self._rise(0, *self._write_leaf())
            self._rows, self._size = [], 0
        self._rows.append(Element(flags, key, value))
        self._size += size

    def finish(self) -> int:
        """Write the edge; answers the tree's root page."""
        key, page = self._write_leaf()
        for siblings in self._levels:
            key, page = self._write_branch([*siblings, (key, page)])
        return page

    def _open(self, page: bytes, before: bytes) -> None:
        """Descend to the last key before another one."""
        while not bbolt.is_leaf(page):
            children = bbolt.read_branch(page)
            inside = [child for child in children if child[0] < before] or children[:1]
            self._levels.insert(0, inside[:-1])
            page = self._splice.file.page(inside[-1][1])
        self._rows = [row for row in bbolt.read_leaf(page) if row.key < before]
        while self._levels and self._borrow():
            pass

    def _borrow(self) -> bool:
        """Mend one level that has nothing left of the edge; False when there is none."""
        levels, file = self._levels, self._splice.file
        if not levels[-1]:  # a root with one child: the child is the root
            levels.pop()
            return True
        for upper, lower in zip(levels[::-1], levels[-2::-1], strict=False):
            if not lower:  # its left neighbour takes the edge in
                lower += bbolt.read_branch(file.page(upper.pop()[1]))
                return True
        if not self._rows:
            self._rows = bbolt.read_leaf(file.page(levels[0].pop()[1]))
            return True
        return False

    def _rise(self, level: int, key: bytes, page: int) -> None:
        """Tell a branch of a child; a full one is written, but for its last child."""
        if level == len(self._levels):
            self._levels.append([])
        siblings = self._levels[level]
        siblings.append((key, page))
        size = (len(siblings) + 1) * (bbolt.BRANCH_ELEMENT.size + len(key))
        if size > self._full and len(siblings) > 2:
            self._levels[level] = [siblings.pop()]
            self._rise(level + 1, *self._write_branch(siblings))

    def _write_leaf(self) -> tuple[bytes, int]:
        rows, form = self._rows, bbolt.LEAF_ELEMENT
        table, data, distance = bytearray(), list[bytes](), len(self._rows) * form.size
        for flags, key, value in rows:
            table += form.pack(flags, distance, len(key), len(value))
            data += (key, value)
            distance += len(key) + len(value) - form.size
        page = self._splice.write(bbolt.LEAF, bytes(table), b"".join(data), len(rows))
        return rows[0].key if rows else b"", page

    def _write_branch(self, children: list[tuple[bytes, int]]) -> tuple[bytes, int]:
        form = bbolt.BRANCH_ELEMENT
        table, distance = bytearray(), len(children) * form.size
        for key, page in children:
            table += form.pack(distance, len(key), page)
            distance += len(key) - form.size
        data = b"".join(key for key, _ in children)
        return children[0][0], self._splice.write(bbolt.BRANCH, bytes(table), data, len(children))


def _row_size(key: bytes, value: bytes) -> int:
    return bbolt.LEAF_ELEMENT.size + len(key) + len(value)


def check(path: pathlib.Path) -> None:
    """Look at every branch: it has two children at least, in the order of their keys.

    Raises:
        bolt.FormatError: one is not as etcd needs it.
    """
    with bbolt.File(path) as file:
        root = file.page(file.meta.root)
        for page in [root, *(file.root(e) for p in file.leaves(root) for e in bbolt.read_leaf(p))]:
            depth, first = 0, page
            while not bbolt.is_leaf(first):
                depth, first = depth + 1, file.page(bbolt.read_branch(first)[0][1])
            _check_branch(file, page, depth)


def _check_branch(file: bbolt.File, page: bytes, depth: int) -> None:
    """Look at a branch and those below it, `depth` levels in all; leaves are not read."""
    if depth:
        children = bbolt.read_branch(page)
        if len(children) < 2 or any(a[0] >= b[0] for a, b in itertools.pairwise(children)):
            raise FormatError("a branch has one child, or has them out of order")
        for _, child in children if depth > 1 else ():
            _check_branch(file, file.page(child), depth - 1)


def seal(path: pathlib.Path) -> tuple[int, str]:
    """Put the sha256 of all pages behind them, as etcd does; the file's size, and its sha256."""
    digest = hashlib.sha256()
    with path.open("r+b", buffering=0) as file:
        while block := file.read(_BLOCK):
            digest.update(block)
        tail = digest.digest()
        file.write(tail)
        digest.update(tail)
        return file.tell(), digest.hexdigest()


def bump(path: pathlib.Path, amount: int) -> int:
    """Raise the revision of a restored database and mark all before it compacted.

    What `etcdutl snapshot restore --bump-revision --mark-compacted` writes, for the tools that
    lack it: an empty row at the new revision, and `scheduledCompactRev`. Only for a file that no
    etcd has open and that is thrown away when this fails half way.

    Args:
        path: `member/snap/db` of a restored data directory.
        amount: how far to raise it.

    Returns:
        The new revision.

    Raises:
        FormatError: the file is not a database of etcd.
    """
    with opened(path) as splice:
        new = bbolt.revision(splice.file) + amount
        if new >= 1 << 63:  # etcd counts in signed numbers
            raise FormatError(f"revision {new} is none")
        row = struct.pack(">QcQ", new, b"_", 0)
        splice.edge(b"key").append(row, b"")
        marks = dict(splice.file.items(splice.file.bucket(b"meta")))
        splice.replace(b"meta", sorted({**marks, b"scheduledCompactRev": row}.items()))
    return new
