"""Edit a bbolt file that no process has open, writing few pages whatever its size.

A bucket is truncated or extended at the right edge of its tree: the last leaf and the one branch
above it on each level. These pages are read, changed and appended to the file. Finally, both
meta pages are pointed at the new root. Pages that became unreachable are free, and etcd finds them
at start-up. See the `bbolt` module for the layout.

A branch must never be left with one child. etcd's tools accept such a file, but etcd crashes at
its next compaction with "parent must have at least 2 children" (bbolt, `node.go`, `rebalance`).
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import pathlib
import struct
from collections.abc import Callable, Generator, Iterable, Mapping
from typing import BinaryIO

from etcd.storage import bbolt
from etcd.storage.bbolt import LAST_KEY, Element, FormatError

_NO_FREE_LIST = (1 << 64) - 1
_BLOCK = 1 << 20


@contextlib.contextmanager
def edit(path: pathlib.Path) -> Generator[Editor]:
    """Yield an editor for a file, and commit its changes if the block succeeds.

    After an exception, the caller must discard the file.

    Raises:
        FormatError: the file is not a bbolt file, or is truncated.
        OSError: reading or writing failed.
    """
    with bbolt.File(path) as file, path.open("r+b", buffering=_BLOCK) as raw:
        if len(file) < file.meta.size:
            raise FormatError("the file is shorter than its meta page says")
        editor = Editor(file, raw, file.meta.pages)
        yield editor
        editor.finish()


def create_like(
    file: bbolt.File, path: pathlib.Path, rows: Mapping[bytes, Iterable[tuple[bytes, bytes]]]
) -> None:
    """Create a new file with the page size and the buckets of `file`, but other contents.

    `rows` must have an entry for every bucket, with its keys and values in key order.
    """
    with path.open("xb", buffering=_BLOCK) as raw:
        editor = Editor(file, raw, first_page=2)  # after the two meta pages
        for name, items in rows.items():
            editor.replace(name, items)
        editor.finish()


def copy_rows(
    source: pathlib.Path, target: pathlib.Path, copied: Callable[[int], None] = lambda _: None
) -> tuple[int, str]:
    """Write a snapshot with the rows of `source` and no free pages. Return its size and SHA-256.

    bbolt never shrinks its file. This does, like `defrag`, but with no load on etcd. `copied`
    is called with the bytes of the values so far, and may sleep. Errors are as for `edit`.
    """
    done = 0

    def read_rows(name: bytes) -> Iterable[tuple[bytes, bytes]]:
        nonlocal done
        for key, value in file.items(file.bucket(name)):
            yield key, value
            done += len(value)
            copied(done)

    with bbolt.File(source) as file:
        if unknown := file.bucket_names() - bbolt.ETCD_BUCKETS:  # It could have nested buckets.
            raise FormatError(f"{min(unknown)[:40]!r} is not a known etcd bucket")
        names = sorted(file.bucket_names())
        create_like(file, target, {name: read_rows(name) for name in names})
    return append_hash(target)


class Editor:
    """An edit in progress; see `edit`. `file` shows the file as it was before the edit."""

    def __init__(self, file: bbolt.File, raw: BinaryIO, first_page: int) -> None:
        """Prepare to write new pages to `raw`, starting at the page number `first_page`."""
        self.file = file
        self._raw = raw
        self._raw.seek(first_page * file.meta.page_size)
        self._next = first_page
        self._trees: dict[bytes, GrowingTree] = {}
        self._reusable: list[int] = []

    def open_right_edge(self, name: bytes, before: bytes = LAST_KEY) -> GrowingTree:
        """Return a bucket's tree, ready for keys to be appended at its end.

        Any keys that sort at or after `before` are removed from the bucket.

        Raises:
            FormatError: there is no such bucket.
        """
        page = self.file.bucket(name)
        if page is None:
            raise FormatError(f"the database has no bucket named {name.decode()}")
        self._trees[name] = GrowingTree(self, page, before)
        return self._trees[name]

    def replace(self, name: bytes, items: Iterable[tuple[bytes, bytes]]) -> None:
        """Replace a bucket's contents with `items`, which must be in key order."""
        tree = self.start_tree(name)
        for key, value in items:
            tree.append(key, value)

    def start_tree(self, name: bytes) -> GrowingTree:
        """Return an empty tree, which replaces a bucket's contents."""
        self._trees[name] = GrowingTree(self)
        return self._trees[name]

    def put(self, name: bytes, key: bytes, value: bytes) -> None:
        """Set one key of a small bucket that this edit has not changed yet."""
        self.replace(name, sorted({**self.file.rows(name), key: value}.items()))

    def release(self, number: int) -> None:
        """Let `write_page` overwrite a page that the caller has read, and no tree will use."""
        self._reusable.append(number)

    def write_page(self, kind: int, table: bytes, data: bytes, count: int, number: int = 0) -> int:
        """Write a page at `number`, or else where no page is in use. Return its page number."""
        size = self.file.meta.page_size
        pages = -(-(bbolt.PAGE.size + len(table) + len(data)) // size)
        if not number and pages == 1 and self._reusable:
            number = self._reusable.pop()
        head = bbolt.PAGE.pack(number or self._next, kind, count, pages - 1)
        page = b"".join((head, table, data)).ljust(pages * size, b"\0")
        if number:
            os.pwrite(self._raw.fileno(), page, number * size)
            return number
        self._raw.write(page)
        self._next += pages
        return self._next - pages

    def finish(self) -> None:
        """Write the edited trees, the root bucket and both meta pages."""
        root = GrowingTree(self)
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
        transaction = self.file.meta.transaction + 2 & ~1  # bbolt keeps even IDs on page 0
        for number in (0, 1):
            fields = (top, 0, _NO_FREE_LIST, self._next, transaction + number, 0)
            body = bbolt.META.pack(bbolt.MAGIC, bbolt.VERSION, size, 0, *fields)[:-8]
            self._raw.seek(number * size)
            self._raw.write(bbolt.PAGE.pack(number, bbolt.META_PAGE, 0, 0))
            self._raw.write(body + struct.pack("<Q", bbolt.fnv(body)))


class GrowingTree:
    """A bucket's B+tree that is extended at its right edge, where its last keys are.

    Only one page per level is held in memory. For each branch level, this keeps the children to
    the left of the edge. Every level has at least one such child, so every branch has at least two
    children once the edge is written.
    """

    def __init__(
        self, editor: Editor, root: bytes | None = None, before: bytes = LAST_KEY
    ) -> None:
        """Open the tree whose root page is `root`, or start an empty tree if `root` is None.

        Keys that sort at or after `before` are dropped.
        """
        self._editor = editor
        self._full = editor.file.meta.page_size - bbolt.PAGE.size
        self._rows: list[Element] = []
        self._levels: list[list[tuple[bytes, int]]] = []  # branch levels, lowest first
        if root is not None:
            self._open(root, before)
        self._size = sum(row_size(row.key, row.value) for row in self._rows)

    def append(self, key: bytes, value: bytes, flags: int = 0) -> None:
        """Append a key, which must sort after all existing keys."""
        size = row_size(key, value)
        if self._size + size > self._full and len(self._rows) > 1:
            self._add_child(0, *self._write_leaf())
            self._rows = []
            self._size = 0
        self._rows.append(Element(flags, key, value))
        self._size += size

    def append_leaf(self, first_key: bytes, number: int) -> None:
        """Append an existing leaf page. Call `append` at least once afterwards, and not before."""
        self._add_child(0, first_key, number)

    def finish(self) -> int:
        """Write the right edge; return the tree's root page number."""
        key, page = self._write_leaf()
        for siblings in self._levels:
            key, page = self._write_branch([*siblings, (key, page)])
        return page

    def _open(self, page: bytes, before: bytes) -> None:
        """Load the pages from the root `page` down to the last key that sorts before `before`.

        These pages become the tree's right edge, so all later keys are dropped.
        """
        while not bbolt.is_leaf(page):
            children = bbolt.read_branch(page)
            inside = [child for child in children if child[0] < before] or children[:1]
            self._levels.insert(0, inside[:-1])
            page = self._editor.file.page(inside[-1][1])
        self._rows = [row for row in bbolt.read_leaf(page) if row.key < before]
        while self._levels and self._rebalance():
            pass

    def _rebalance(self) -> bool:
        """Repair one tree level that has no entry to the left of the tree's right edge.

        Return False if no level needed a repair.
        """
        levels = self._levels
        file = self._editor.file
        if not levels[-1]:  # a root with one child: the child is the root
            levels.pop()
            return True
        for upper, lower in zip(levels[::-1], levels[-2::-1], strict=False):
            if not lower:  # merge the edge into its left sibling
                lower += bbolt.read_branch(file.page(upper.pop()[1]))
                return True
        if not self._rows:
            self._rows = bbolt.read_leaf(file.page(levels[0].pop()[1]))
            return True
        return False

    def _add_child(self, level: int, key: bytes, page: int) -> None:
        """Add a child page to the rightmost branch on a level of the tree.

        If that branch is then full, it is written without the new child, which starts the next
        branch.
        """
        if level == len(self._levels):
            self._levels.append([])
        siblings = self._levels[level]
        siblings.append((key, page))
        size = (len(siblings) + 1) * (bbolt.BRANCH_ELEMENT.size + len(key))
        if size > self._full and len(siblings) > 2:
            self._levels[level] = [siblings.pop()]
            self._add_child(level + 1, *self._write_branch(siblings))

    def _write_leaf(self) -> tuple[bytes, int]:
        rows = self._rows
        page = self._editor.write_page(bbolt.LEAF, *bbolt.pack_leaf(rows), len(rows))
        return rows[0].key if rows else b"", page

    def _write_branch(self, children: list[tuple[bytes, int]]) -> tuple[bytes, int]:
        form = bbolt.BRANCH_ELEMENT
        table = bytearray()
        distance = len(children) * form.size
        for key, page in children:
            table += form.pack(distance, len(key), page)
            distance += len(key) - form.size
        data = b"".join(key for key, _ in children)
        return children[0][0], self._editor.write_page(
            bbolt.BRANCH, bytes(table), data, len(children)
        )


def row_size(key: bytes, value: bytes) -> int:
    """Return the bytes that a row takes in a leaf."""
    return bbolt.LEAF_ELEMENT.size + len(key) + len(value)


def check_branches(path: pathlib.Path) -> None:
    """Raise `FormatError` unless every branch has at least two children, in key order."""
    with bbolt.File(path) as file:
        root = file.page(file.meta.root)
        for page in [root, *(file.root(e) for p in file.leaves(root) for e in bbolt.read_leaf(p))]:
            depth = 0
            first = page
            while not bbolt.is_leaf(first):
                depth = depth + 1
                first = file.page(bbolt.read_branch(first)[0][1])
            _check_branch(file, page, depth)


def _check_branch(file: bbolt.File, page: bytes, depth: int) -> None:
    """Check a branch and its descendants, `depth` levels in all. Leaves are not read."""
    if depth:
        children = bbolt.read_branch(page)
        if len(children) < 2 or any(a[0] >= b[0] for a, b in itertools.pairwise(children)):
            raise FormatError("a branch has only one child, or its children are out of order")
        for _, child in children if depth > 1 else ():
            _check_branch(file, file.page(child), depth - 1)


def append_hash(path: pathlib.Path) -> tuple[int, str]:
    """Append the file's SHA-256, as etcd does; return the new size and the new file's SHA-256."""
    digest = hashlib.sha256()
    with path.open("r+b", buffering=0) as file:
        while block := file.read(_BLOCK):
            digest.update(block)
        tail = digest.digest()
        file.write(tail)
        digest.update(tail)
        return file.tell(), digest.hexdigest()


def keep_revision(path: pathlib.Path) -> None:
    """Make sure that etcd starts at a database's revision, and not at that of its last row.

    The two differ if a compaction has removed the last write, which was a delete. Until that
    compaction has finished, older etcd releases count from the last row (etcd#17780).
    """
    with bbolt.File(path) as file:
        last, _ = file.last(file.bucket(b"key")) or (b"", b"")
        removed = max(int.from_bytes(last[:8], "big"), 1) < bbolt.revision(file)
    if removed:
        bump_revision(path, 0)


def bump_revision(path: pathlib.Path, amount: int) -> None:
    """Add `amount` to a database's revision, and mark all earlier revisions compacted.

    This writes an empty row at the new revision and sets `scheduledCompactRev`, like `etcdutl
    snapshot restore --bump-revision --mark-compacted`. Older releases lack those options. Newer
    ones count from the last row, which is wrong if a compaction has removed the last write.

    etcd must not have the file open. After a failure, the caller must discard the file.

    Raises:
        FormatError: the file is not an etcd database, or the revision would overflow.
    """
    with edit(path) as editor:
        new = bbolt.revision(editor.file) + amount
        if new >= 1 << 63:  # revisions are signed 64-bit integers
            raise FormatError(f"revision {new} is too large")
        row = struct.pack(">QcQ", new, b"_", 0)
        editor.open_right_edge(b"key").append(row, b"")
        editor.put(b"meta", b"scheduledCompactRev", row)
