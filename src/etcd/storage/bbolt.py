"""Read bbolt files, etcd's database format, through a memory map.

The layout is that of bbolt 1.3 and 1.4 (`page.go`, `meta.go`, `node.go`). It is little endian.

- A file consists of equal-sized pages, using the page size of the system that created it. A page
  header has the page number (u64), the kind (u16), the element count (u16) and the number of
  overflow pages (u32).
- Pages 0 and 1 are meta pages, written alternately. The valid one with the higher transaction ID
  is current. It holds the root bucket's page number and the total number of pages.
- A bucket is a B+tree. A branch page holds each child's first key and page number. A leaf page
  holds keys and values. A table of elements follows the page header, and their data follows the
  table, in order and without gaps. Each element gives the offset of its data relative to itself.
- The root bucket's values are the other buckets: a root page (u64) and a sequence (u64). If the
  root page is 0, the bucket is inline: one small leaf follows within the value.
- Unreachable pages are free. etcd stores no free list (`NoFreelistSync`) and finds the free pages
  at start-up.
"""

from __future__ import annotations

import abc
import bisect
import contextlib
import mmap
import pathlib
import struct
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple, Self

import msgspec

from machine import files

MAGIC, VERSION = 0xED0CDAED, 2
PAGE = struct.Struct("<QHHI")
"""Page header: page number, kind, element count, overflow pages."""
META = struct.Struct("<IIIIQQQQQQ")
"""Magic, version, page size, flags, root page, root sequence, free-list page, page count,
transaction ID, and the FNV-1a checksum of those fields."""
BRANCH_ELEMENT = struct.Struct("<IIQ")
"""Key offset relative to this element, key size, child page."""
LEAF_ELEMENT = struct.Struct("<IIII")
"""Flags, key offset relative to this element, key size, value size."""
HEADER = struct.Struct("<QQ")
"""Bucket header: root page, sequence."""
BRANCH, LEAF, META_PAGE = 1, 2, 4  # kinds of pages
BUCKET = 1  # an element's flag: its value is a bucket
ETCD_BUCKETS = frozenset(
    (
        b"alarm", b"auth", b"authRoles", b"authUsers", b"cluster", b"key", b"lease", b"members",
        b"members_removed", b"meta",
    )
)  # fmt: skip
"""The buckets of etcd 3.4 to 3.7. None has nested buckets."""
MAX_DEPTH = 40  # levels of a tree
LAST_KEY = b"\xff" * 32  # sorts after every key that etcd writes
_PAGE_SIZES = (1024, 2048, 4096, 8192, 16384, 32768, 65536)


class FormatError(ValueError):
    """The file is not a bbolt file, or its pages are inconsistent."""


def _unpack(form: struct.Struct, data: mmap.mmap | bytes, at: int) -> tuple[Any, ...]:
    """Unpack a structure at an offset; raise FormatError if it lies outside the data."""
    if not 0 <= at <= len(data) - form.size:
        raise FormatError("the database file ends in the middle of a page")
    return form.unpack_from(data, at)


class Meta(msgspec.Struct, frozen=True):
    """The current meta page: page size in bytes, root page, page count and transaction ID."""

    page_size: int
    root: int
    pages: int
    transaction: int

    @property
    def size(self) -> int:
        """The minimum size of the file in bytes."""
        return self.page_size * self.pages


class Element(NamedTuple):
    """One element of a leaf page. `flags` is `BUCKET` or 0."""

    flags: int
    key: bytes
    value: bytes


class Tree(abc.ABC):
    """The buckets of a database, wherever its pages are kept."""

    meta: Meta

    def bucket_names(self) -> frozenset[bytes]:
        """Return the names of the top-level buckets."""
        return frozenset(name for name, _ in self.items(self.page(self.meta.root)))

    def rows(self, name: bytes) -> dict[bytes, bytes]:
        """Return all keys and values of a small top-level bucket."""
        return dict(self.items(self.bucket(name)))

    def bucket(self, name: bytes) -> bytes | None:
        """Return the root page of a top-level bucket, or None if there is no such bucket."""
        found = self._find(self.page(self.meta.root), name)
        return self.root(found) if found is not None and found.flags & BUCKET else None

    def root(self, bucket: Element) -> bytes:
        """Return a bucket's root page, given its element in the root bucket."""
        number, _ = _unpack(HEADER, bucket.value, 0)
        return self.page(number) if number else bucket.value[HEADER.size :]

    def get(self, bucket: bytes | None, key: bytes) -> bytes | None:
        """Return a key's value, or None if the key or the bucket does not exist."""
        found = self._find(bucket, key) if bucket is not None else None
        return found.value if found is not None and not found.flags & BUCKET else None

    def last(self, bucket: bytes | None) -> tuple[bytes, bytes] | None:
        """Return a bucket's last key and value, or None if it is empty."""
        rows = read_leaf(next(self.leaves(bucket, LAST_KEY))) if bucket is not None else []
        return rows[-1][1:] if rows else None

    def items(self, bucket: bytes | None, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield a bucket's keys and values in key order, from the key `start` on."""
        for page in self.leaves(bucket, start):
            yield from (row[1:] for row in read_leaf(page) if row.key >= start)

    def leaves(self, bucket: bytes | None, start: bytes = b"") -> Iterator[bytes]:
        """Return a bucket's leaf pages in key order, from the page where `start` belongs on."""
        if bucket is None or is_leaf(bucket):
            return iter(() if bucket is None else (bucket,))
        return self._leaves(bucket, start, iter(range(self.meta.pages)), 0)

    @abc.abstractmethod
    def page(self, number: int) -> bytes:
        """Return a branch or leaf page, including its overflow pages.

        Raises:
            FormatError: the file has no such branch or leaf.
        """

    def _leaves(
        self, page: bytes, start: bytes, left: Iterator[int], depth: int
    ) -> Iterator[bytes]:
        children = read_branch(page)
        first = max(bisect.bisect_right(children, start, key=lambda child: child[0]) - 1, 0)
        for _, child in children[first:]:
            # `left` runs out once more pages have been visited than the file contains.
            if depth > MAX_DEPTH or next(left, None) is None:
                raise FormatError("the database's page tree is too deep or refers to a page twice")
            if is_leaf(below := self.page(child)):
                yield below
            else:
                yield from self._leaves(below, start, left, depth + 1)

    def _find(self, bucket: bytes, key: bytes) -> Element | None:
        rows = read_leaf(next(self.leaves(bucket, key)))
        return next((row for row in rows if row.key == key), None)


class File(Tree):
    """An open bbolt file. Reads can fail if another process is writing to it."""

    def __init__(self, path: pathlib.Path) -> None:
        """Map the file.

        Raises:
            FormatError: it is not a bbolt file.
            OSError: it cannot be opened.
        """
        with open(path, "rb", opener=files.regular_file_opener) as file:
            try:
                self._map = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
            except ValueError as error:
                raise FormatError("the file is empty") from error
        try:
            self.meta = read_meta(self._map)
        except FormatError:
            self._map.close()
            raise
        self._pages = min(self.meta.pages, len(self._map) // self.meta.page_size)

    def __enter__(self) -> Self:
        """Return the file, which is unmapped when the block exits."""
        return self

    def __exit__(self, *_: object) -> None:
        """Unmap the file."""
        self._map.close()

    def __len__(self) -> int:
        """Return the file's size in bytes."""
        return len(self._map)

    def page(self, number: int) -> bytes:
        """Return a branch or leaf page, including its overflow pages."""
        size = self.meta.page_size
        if not 0 < number < self._pages:
            raise FormatError(f"database page {number} is outside the file")
        _, kind, _, overflow = PAGE.unpack_from(self._map, number * size)
        if kind not in (BRANCH, LEAF):
            raise FormatError(f"unexpected page type {kind:#x}")
        end = number + overflow + 1
        if end > self._pages:
            raise FormatError("a database page extends beyond the end of the file")
        return self._map[number * size : end * size]


def read_meta(data: mmap.mmap | bytes) -> Meta:
    """Return the current meta page from the start of a file, or raise `FormatError`."""
    found: list[Meta] = []
    for offset in (0, *_PAGE_SIZES):
        with contextlib.suppress(FormatError):
            meta = _meta_at(data, offset)
            if offset in (0, meta.page_size):
                found.append(meta)
    if not found:
        raise FormatError("the file has no valid meta page")
    return max(found, key=lambda meta: meta.transaction)


def _meta_at(data: mmap.mmap | bytes, offset: int) -> Meta:
    raw = _unpack(META, data, offset + PAGE.size)
    magic, version, page_size, _, root, _, _, pages, transaction, checksum = raw
    if magic != MAGIC or version != VERSION or page_size not in _PAGE_SIZES:
        raise FormatError("not a meta page")
    start = offset + PAGE.size
    if checksum != fnv(data[start : start + META.size - 8]):
        raise FormatError("the meta page's checksum is wrong")
    return Meta(page_size, root, pages, transaction)


def fnv(data: bytes) -> int:
    """Return the 64-bit FNV-1a hash of the data."""
    result = 0xCBF29CE484222325
    for byte in data:
        result = ((result ^ byte) * 0x100000001B3) & 0xFFFFFFFFFFFFFFFF
    return result


def revision(file: File) -> int:
    """Return the revision that etcd would start at; 1 for an empty store.

    This is the higher of the last row's revision and the compacted revision, because a compaction
    may have removed the last row.
    """
    last, _ = file.last(file.bucket(b"key")) or (b"", b"")
    return max(compacted_revision(file), _number(last))


def _number(data: bytes | None) -> int:
    """Return the big-endian 64-bit number at the start of a key or value, or 0 if it has none."""
    return int.from_bytes(data[:8], "big") if data and len(data) >= 8 else 0


def applied_index(file: File) -> int:
    """Return the index of the last raft entry that the database includes."""
    return _number(file.get(file.bucket(b"meta"), b"consistent_index"))


def auth_revision(file: File) -> int:
    """Return the revision that rises with each change to users or roles; 0 before the first."""
    return _number(file.get(file.bucket(b"auth"), b"authRevision"))


def compacted_revision(file: Tree) -> int:
    """Return the oldest revision that can still be read; 1 if the store was never compacted."""
    names = (b"finishedCompactRev", b"scheduledCompactRev")
    return max(1, *(_number(file.get(file.bucket(b"meta"), name)) for name in names))


def is_leaf(page: bytes) -> bool:
    """Return whether a page is a leaf rather than a branch."""
    return _unpack(PAGE, page, 0)[1] == LEAF


def read_branch(page: bytes) -> list[tuple[bytes, int]]:
    """Return the first key and the page number of each child of a branch page.

    Raises:
        FormatError: the page is not a branch, is empty, or is too short for its elements.
    """
    _, kind, count, _ = _unpack(PAGE, page, 0)
    if kind != BRANCH or not count:
        raise FormatError(f"unexpected page type {kind:#x}, or an empty branch")
    found: list[tuple[bytes, int]] = []
    for at in range(PAGE.size, PAGE.size + count * BRANCH_ELEMENT.size, BRANCH_ELEMENT.size):
        position, size, child = _unpack(BRANCH_ELEMENT, page, at)
        found.append((page[at + position : at + position + size], child))
    return found


def read_leaf(page: bytes) -> list[Element]:
    """Return the elements of a leaf page. The errors are as for `iter_leaf`."""
    return list(map(Element._make, iter_leaf(page)))


def iter_leaf(page: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the flags, the key and the value of each element of a leaf page.

    Raises:
        FormatError: the page is not a leaf, or its elements do not fit within it.
    """
    _, kind, count, _ = _unpack(PAGE, page, 0)
    end = PAGE.size + count * LEAF_ELEMENT.size
    if kind != LEAF or end > len(page):
        raise FormatError("a page is not a leaf, or is too short for its elements")
    at = PAGE.size
    left = len(page) - end
    for flags, position, key, value in LEAF_ELEMENT.iter_unpack(page[PAGE.size : end]):
        start = at + position
        middle = start + key
        left -= key + value
        if left < 0 or middle + value > len(page):
            raise FormatError("the elements of a page are longer than the page")
        yield flags, page[start:middle], page[middle : middle + value]
        at += LEAF_ELEMENT.size


def pack_leaf(rows: Sequence[tuple[int, bytes, bytes]]) -> tuple[bytes, bytes]:
    """Return the table of elements and the data of a leaf page with these rows."""
    table = bytearray()
    data = list[bytes]()
    distance = len(rows) * LEAF_ELEMENT.size
    for flags, key, value in rows:
        table += LEAF_ELEMENT.pack(flags, distance, len(key), len(value))
        data += (key, value)
        distance += len(key) + len(value) - LEAF_ELEMENT.size
    return bytes(table), b"".join(data)
