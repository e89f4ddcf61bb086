"""Copy a snapshot without its free pages. This shrinks it like `defrag`, with no load on etcd.

bbolt never shrinks its file, so a database that was once large produces large snapshots. This
module copies the reachable pages consecutively and changes only their page numbers. Every key,
revision and lease is preserved. Memory use does not depend on the file size. See the `bbolt`
module for the layout.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

from etcd.storage import bbolt, bbolt_writer
from etcd.storage.bbolt import FormatError

if TYPE_CHECKING:
    import pathlib
    from typing import BinaryIO

_PAGE_NUMBER = struct.Struct("<Q")  # a page number: the first field of page and bucket headers
_BLOCK = 1 << 20


def copy_live_pages(source: pathlib.Path, target: pathlib.Path) -> tuple[int, str]:
    """Copy only the live pages of a snapshot; return the copy's size in bytes and its SHA-256.

    `source` must be a snapshot as etcd streamed it.

    Raises:
        FormatError: the snapshot is damaged or has a structure that etcd does not use.
        OSError: reading or writing failed.
    """
    with bbolt.File(source) as file:
        if len(file) < file.meta.size:
            raise FormatError("the file is shorter than its meta page says")
        with target.open("wb", buffering=_BLOCK) as out:
            copying = _Copy(file, out)
            try:
                copying.finish(copying.root())
            except struct.error as error:
                raise FormatError("a page ends before one of its elements") from error
    return bbolt_writer.append_hash(target)


class _Copy:
    """A copy in progress. Children are written before the branch that refers to them."""

    def __init__(self, file: bbolt.File, out: BinaryIO) -> None:
        self._file = file
        self._meta = file.meta
        self._out = out
        self._next = 2  # after the two meta pages
        out.seek(2 * file.meta.page_size)

    def root(self) -> int:
        """Copy every bucket, then the root bucket; return the new root page number."""
        page = bytearray(self._read(self._meta.root))
        _, kind, count, _ = bbolt.PAGE.unpack_from(page)
        if kind != bbolt.LEAF:
            raise FormatError("the file has more buckets than etcd creates")
        for index in range(count):
            at = bbolt.PAGE.size + index * bbolt.LEAF_ELEMENT.size
            flags, position, key, value = bbolt.LEAF_ELEMENT.unpack_from(page, at)
            start = at + position
            name = bytes(page[start : start + key])
            if (
                not flags & bbolt.BUCKET
                or name not in bbolt.ETCD_BUCKETS
                or value < bbolt.HEADER.size
            ):
                raise FormatError(f"{name[:40]!r} is not a known etcd bucket")
            (number,) = _PAGE_NUMBER.unpack_from(page, start + key)
            if number:  # 0 is an inline bucket, which needs no change
                _PAGE_NUMBER.pack_into(page, start + key, self._tree(number, 0))
        return self._write(page)

    def finish(self, root: int) -> None:
        """Write both meta pages, with the transaction IDs that bbolt uses for a file copy."""
        newest = self._meta.transaction
        size = self._meta.page_size
        transactions = (newest, newest - 1)
        bbolt_writer.write_metas(self._out, size, root, self._next, transactions)

    def _tree(self, number: int, depth: int) -> int:
        """Copy a page and all its descendants; return its new page number."""
        if depth > bbolt.MAX_DEPTH:
            raise FormatError("the database's page tree is too deep")
        page = self._read(number)
        if bbolt.is_leaf(page):
            return self._write(page)
        changed = bytearray(page)
        for index in range(bbolt.PAGE.unpack_from(page)[2]):
            at = bbolt.PAGE.size + index * bbolt.BRANCH_ELEMENT.size
            position, size, child = bbolt.BRANCH_ELEMENT.unpack_from(changed, at)
            copied = self._tree(child, depth + 1)
            bbolt.BRANCH_ELEMENT.pack_into(changed, at, position, size, copied)
        return self._write(changed)

    def _read(self, number: int) -> bytes:
        page = self._file.page(number)
        if _PAGE_NUMBER.unpack_from(page)[0] != number:
            raise FormatError(f"page {number} has the wrong number in its header")
        return page

    def _write(self, page: bytes | bytearray) -> int:
        number = self._next
        self._next += len(page) // self._meta.page_size
        if self._next > self._meta.pages:
            raise FormatError("the file refers to a page twice")
        self._out.write(_PAGE_NUMBER.pack(number))
        self._out.write(memoryview(page)[_PAGE_NUMBER.size :])
        return number
