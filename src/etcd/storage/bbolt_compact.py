"""A snapshot without its free pages: what `defrag` gains, with no load on a member.

bbolt never gives a page back to the disk: a database that was large once stays so, and each of its
snapshots is. Here the pages that its trees lead to are copied one behind the other, as they are,
and only the numbers by which they name each other change: every key, revision and lease stays.
Memory does not depend on the size. Layout of bbolt as in `etcd.bolt`.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

from etcd.storage import bbolt, bbolt_writer
from etcd.storage.bbolt import FormatError

if TYPE_CHECKING:
    import pathlib
    from typing import BinaryIO

_NUMBER = struct.Struct("<Q")  # of a page: the first of its head, and of a bucket's
_DEPTH = 40
_BLOCK = 1 << 20


def copy(source: pathlib.Path, target: pathlib.Path) -> tuple[int, str]:
    """Write a snapshot anew with nothing but its live pages; its size in bytes, and its sha256.

    Args:
        source: as etcd streamed it.
        target: the file to write.

    Raises:
        bolt.FormatError: it has something that is not known here.
        OSError: it cannot be read or written.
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
    return bbolt_writer.seal(target)


class _Copy:
    """One copy under way: children are written before the branch that names them."""

    def __init__(self, file: bbolt.File, out: BinaryIO) -> None:
        self._file = file
        self._meta = file.meta
        self._out = out
        self._next = 2  # behind the metas
        out.seek(2 * file.meta.page_size)

    def root(self) -> int:
        """Copy all buckets, and the one that names them."""
        page = bytearray(self._read(self._meta.root))
        _, kind, count, _ = bbolt.PAGE.unpack_from(page)
        if kind != bbolt.LEAF:
            raise FormatError("it has more buckets than etcd makes")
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
                raise FormatError(f"{name[:40]!r} is no bucket that is known here")
            (number,) = _NUMBER.unpack_from(page, start + key)
            if number:  # a small one stands in the value itself
                _NUMBER.pack_into(page, start + key, self._tree(number, 0))
        return self._write(page)

    def finish(self, root: int) -> None:
        """Write both metas, as bbolt's own copy has them."""
        newest = self._meta.transaction
        size, transactions = self._meta.page_size, (newest, newest - 1)
        bbolt_writer.write_metas(self._out, size, root, self._next, transactions)

    def _tree(self, number: int, depth: int) -> int:
        """Copy a page and all below it; its new number."""
        if depth > _DEPTH:
            raise FormatError("the tree is too deep")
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
        if _NUMBER.unpack_from(page)[0] != number:
            raise FormatError(f"page {number} is not what it should be")
        return page

    def _write(self, page: bytes | bytearray) -> int:
        number = self._next
        self._next += len(page) // self._meta.page_size
        if self._next > self._meta.pages:
            raise FormatError("a page is named twice")
        self._out.write(_NUMBER.pack(number))
        self._out.write(memoryview(page)[_NUMBER.size :])
        return number
