"""Bbolt files, etcd's database format, read mapped; `etcd.splice` writes them.

The layout of bbolt 1.3, the same in 1.4 (`page.go`, `meta.go`, `node.go`), little endian:

- A file is pages of one size, the operating system's of where it was made. A page begins with its
  number u64, kind u16, count of elements u16, and how many more pages it takes u32.
- Pages 0 and 1 are metas, written in turns; the valid one with the highest transaction counts. It
  names the page of the root bucket, and how many pages there are in all.
- A bucket is a tree. A branch has for each child its first key and its page; a leaf has keys and
  values. Elements stand in a table behind the page's head, their bytes behind the table, each
  found from its own element on, in order and without gaps.
- The root bucket's values are the other buckets: root page u64 and sequence u64. Where that page
  is 0, the bucket is one small leaf, and follows at once ("inline").
- What no page leads to is free. A file may list its free pages; etcd's do not (`NoFreelistSync`):
  it looks for them at its start.
"""

from __future__ import annotations

import bisect
import contextlib
import dataclasses
import mmap
import struct
from typing import TYPE_CHECKING, Any, NamedTuple

from machine import files

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

MAGIC, VERSION = 0xED0CDAED, 2
PAGE = struct.Struct("<QHHI")
"""Number, kind, elements, further pages."""
META = struct.Struct("<IIIIQQQQQQ")
"""Magic, version, page size, flags, root page and its sequence, page of the list of free pages,
number of pages, transaction, and the FNV-1a of all that."""
BRANCH_ELEMENT = struct.Struct("<IIQ")
"""Where the key is, counted from this element; its size; the child's page."""
LEAF_ELEMENT = struct.Struct("<IIII")
"""Flags, where the key is, counted from this element, its size, the value's size."""
HEADER = struct.Struct("<QQ")
"""Of a bucket: its root page, and its sequence."""
BRANCH, LEAF, META_PAGE = 1, 2, 4  # kinds of pages
BUCKET = 1  # an element's flag: its value is a bucket
ETCD_BUCKETS = frozenset(
    (
        b"alarm", b"auth", b"authRoles", b"authUsers", b"cluster", b"key", b"lease", b"members",
        b"members_removed", b"meta",
    )
)  # fmt: skip
"""Those of etcd 3.4 to 3.7. None of them has a bucket within."""
_DEPTH = 40


class FormatError(ValueError):
    """The file is not a bbolt file, or its pages contradict each other."""


def _unpack(form: struct.Struct, data: mmap.mmap | bytes, at: int) -> tuple[Any, ...]:
    """What stands at an offset.

    Raises:
        FormatError: it is outside the data.
    """
    if not 0 <= at <= len(data) - form.size:
        raise FormatError("the file ends before one of its pages")
    return form.unpack_from(data, at)


@dataclasses.dataclass(frozen=True)
class Meta:
    """The newest valid meta page: bytes per page, root page, number of pages, transaction."""

    page_size: int
    root: int
    pages: int
    transaction: int

    @property
    def size(self) -> int:
        """Bytes that the file must have at least."""
        return self.page_size * self.pages


class Element(NamedTuple):
    """One element of a leaf.

    Attributes:
        flags: `BUCKET`, or 0.
        key: its key.
        value: its value.
    """

    flags: int
    key: bytes
    value: bytes


class File:
    """An open bbolt file; other processes may write to it meanwhile, then reads may fail."""

    def __init__(self, path: pathlib.Path) -> None:
        """Map the file.

        Raises:
            FormatError: it is not a bbolt file.
            OSError: it cannot be opened.
        """
        with open(path, "rb", opener=files.regular) as file:
            try:
                self._map = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
            except ValueError as error:
                raise FormatError("the file is empty") from error
        try:
            self.meta = self._read_meta()
        except FormatError:
            self._map.close()
            raise

    def __enter__(self) -> File:
        """Use as a context manager, so that the map is closed."""
        return self

    def __exit__(self, *_: object) -> None:
        """Unmap the file."""
        self._map.close()

    def __len__(self) -> int:
        """Bytes of the file."""
        return len(self._map)

    def bucket(self, name: bytes) -> bytes | None:
        """The root page of the top-level bucket `name`, None when there is none."""
        found = self._find(self.page(self.meta.root), name)
        return self.root(found) if found is not None and found.flags & BUCKET else None

    def root(self, bucket: Element) -> bytes:
        """The root page of a bucket, from its element in the root bucket."""
        number, _ = _unpack(HEADER, bucket.value, 0)
        return self.page(number) if number else bucket.value[HEADER.size :]

    def get(self, bucket: bytes | None, key: bytes) -> bytes | None:
        """A key's value, None without one."""
        found = self._find(bucket, key) if bucket is not None else None
        return found.value if found is not None and not found.flags & BUCKET else None

    def last(self, bucket: bytes | None) -> tuple[bytes, bytes] | None:
        """The last key with its value, None in an empty bucket."""
        page = bucket
        for _ in range(_DEPTH):
            if page is None:
                return None
            if is_leaf(page):
                return next(((key, value) for _, key, value in reversed(read_leaf(page))), None)
            page = next((self.page(child) for _, child in reversed(read_branch(page))), None)
        raise FormatError("the tree is too deep")

    def items(self, bucket: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        """All keys with their values in order."""
        for page in self.leaves(bucket):
            for _, key, value in read_leaf(page):
                yield key, value

    def leaves(self, bucket: bytes | None) -> Iterator[bytes]:
        """All leaves of a bucket in order, for `read_leaf`."""
        if bucket is not None:
            yield from self._leaves(bucket, iter(range(self.meta.pages)), 0)

    def page(self, number: int) -> bytes:
        """A branch or a leaf, with the pages that it takes behind its first one.

        Raises:
            FormatError: there is none of this number.
        """
        size = self.meta.page_size
        if not 0 < number < self.meta.pages:
            raise FormatError(f"page {number} is outside the file")
        _, kind, _, overflow = _unpack(PAGE, self._map, number * size)
        if kind not in (BRANCH, LEAF):
            raise FormatError(f"unexpected page type {kind:#x}")
        end = (number + overflow + 1) * size
        if end > min(self.meta.size, len(self)):
            raise FormatError("a page is longer than the file")
        return self._map[number * size : end]

    def _leaves(self, page: bytes, left: Iterator[int], depth: int) -> Iterator[bytes]:
        if is_leaf(page):
            yield page
            return
        for _, child in read_branch(page):
            if depth > _DEPTH or next(left, None) is None:  # more pages than the file has
                raise FormatError("the tree is too deep, or has a page twice")
            yield from self._leaves(self.page(child), left, depth + 1)

    def _find(self, page: bytes, wanted: bytes) -> Element | None:
        for _ in range(_DEPTH):
            if is_leaf(page):
                return next((found for found in read_leaf(page) if found.key == wanted), None)
            children = read_branch(page)
            if not children:
                return None
            chosen = bisect.bisect_right([key for key, _ in children], wanted)
            page = self.page(children[max(chosen - 1, 0)][1])
        raise FormatError("the tree is too deep")

    def _read_meta(self) -> Meta:
        found: list[Meta] = []
        for offset in (0, 1024, 2048, 4096, 8192, 16384, 32768, 65536):
            with contextlib.suppress(FormatError):
                meta = self._meta_at(offset)
                if offset in (0, meta.page_size):
                    found.append(meta)
        if not found:
            raise FormatError("the file has no valid meta page")
        return max(found, key=lambda meta: meta.transaction)

    def _meta_at(self, offset: int) -> Meta:
        raw = _unpack(META, self._map, offset + PAGE.size)
        magic, version, page_size, _, root, _, _, pages, transaction, checksum = raw
        if magic != MAGIC or version != VERSION or page_size not in _SIZES:
            raise FormatError("not a meta page")
        start = offset + PAGE.size
        if checksum != fnv(self._map[start : start + META.size - 8]):
            raise FormatError("the meta page's checksum is wrong")
        return Meta(page_size, root, pages, transaction)


_SIZES = (1024, 2048, 4096, 8192, 16384, 32768, 65536)


def fnv(data: bytes) -> int:
    """FNV-1a, 64 bits."""
    result = 0xCBF29CE484222325
    for byte in data:
        result = ((result ^ byte) * 0x100000001B3) & 0xFFFFFFFFFFFFFFFF
    return result


def revision(file: File) -> int:
    """The store's revision as etcd finds it at its start; 1 for a fresh one.

    It is the greatest of the last row and the compaction marks: a compaction may have removed
    the last row.
    """
    newest = compacted(file)
    last = file.last(file.bucket(b"key"))
    if last is not None and len(last[0]) >= 8:
        newest = max(newest, int.from_bytes(last[0][:8], "big"))
    return newest


def auth_revision(file: File) -> int:
    """What moves with every change of users and roles; 0 before the first."""
    return int.from_bytes(file.get(file.bucket(b"auth"), b"authRevision") or b"", "big")


def compacted(file: File) -> int:
    """The oldest revision that the store still has whole; 1 where nothing was compacted."""
    newest = 1
    meta = file.bucket(b"meta")
    for name in (b"finishedCompactRev", b"scheduledCompactRev"):
        mark = file.get(meta, name)
        if mark is not None and len(mark) >= 8:
            newest = max(newest, int.from_bytes(mark[:8], "big"))
    return newest


def is_leaf(page: bytes) -> bool:
    """Whether a page is a leaf; otherwise it is a branch."""
    return _unpack(PAGE, page, 0)[1] == LEAF


def read_branch(page: bytes) -> list[tuple[bytes, int]]:
    """Of each child of a branch, its first key and its page's number.

    Raises:
        FormatError: it is no branch, or is too short for its elements.
    """
    _, kind, count, _ = _unpack(PAGE, page, 0)
    if kind != BRANCH:
        raise FormatError(f"unexpected page type {kind:#x}")
    found: list[tuple[bytes, int]] = []
    for at in range(PAGE.size, PAGE.size + count * BRANCH_ELEMENT.size, BRANCH_ELEMENT.size):
        position, size, child = _unpack(BRANCH_ELEMENT, page, at)
        found.append((page[at + position : at + position + size], child))
    return found


def read_leaf(page: bytes) -> list[Element]:
    """The elements of a leaf, which together are no longer than it is.

    Raises:
        FormatError: they are, or one of them is outside.
    """
    _, kind, count, _ = _unpack(PAGE, page, 0)
    end = PAGE.size + count * LEAF_ELEMENT.size
    if kind != LEAF or end > len(page):
        raise FormatError("a page is no leaf, or is too short for its elements")
    found: list[Element] = []
    at, left = PAGE.size, len(page) - end
    for flags, position, key, value in LEAF_ELEMENT.iter_unpack(page[PAGE.size : end]):
        start = at + position
        middle = start + key
        left -= key + value
        if left < 0 or middle + value > len(page):
            raise FormatError("the elements of a page are longer than the page")
        found.append(Element(flags, page[start:middle], page[middle : middle + value]))
        at += LEAF_ELEMENT.size
    return found
