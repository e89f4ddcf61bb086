"""Read a database from a stream, and keep only what is needed to hash its keys.

The *outline* of a database has the same tree, but each leaf page is replaced with a short summary.
So a snapshot can be hashed without storing it. Storing it would compete with etcd for the disk,
and hashing it would then need a random read for each page.

Pages arrive in file order, and a free page looks like any other. So everything that looks like a
page is recorded. Walking the tree afterwards reaches only the pages that are in use.
"""

from __future__ import annotations

import array
import contextlib
import errno
import pathlib
import tempfile
from collections.abc import Callable, Iterable, Iterator
from typing import Self

from etcd.storage import bbolt
from etcd.storage.bbolt import FormatError
from machine import files

FOLDER = pathlib.Path("/var/tmp")  # noqa: S108 - for unnamed files; /tmp may be in memory
_HEAD_SIZE = 128 << 10  # bytes that include both meta pages
_SPACE_CHECK_INTERVAL = 4096  # pages


class Outline(bbolt.Tree):
    """The outline of one database, in a temporary file. Use it as a context manager."""

    def __init__(
        self, stream: Iterable[bytes | memoryview], summarize: Callable[[bytes], bytes]
    ) -> None:
        """Read a whole database or snapshot. `summarize` returns the summary of a leaf page.

        Raises:
            FormatError: the stream is not a complete bbolt file.
            OSError: the temporary file cannot be written.
        """
        chunks = iter(stream)
        buffer = bytearray()
        _fill(buffer, chunks, _HEAD_SIZE)
        self.meta = bbolt.read_meta(bytes(buffer))
        # Page n is stored from offset n to offset n + 1.
        self._offsets = array.array("Q", [0])
        with contextlib.ExitStack() as stack:
            self._file = stack.enter_context(tempfile.TemporaryFile(dir=FOLDER))
            for number, page in enumerate(_split_pages(buffer, chunks, self.meta)):
                # Leave as much space again for the temporary files of the hash.
                if not number % _SPACE_CHECK_INTERVAL and (
                    problem := files.space_problem(FOLDER, self._offsets[-1])
                ):
                    raise OSError(errno.ENOSPC, problem)
                written = self._file.write(_shorten(page, summarize))
                self._offsets.append(self._offsets[-1] + written)
            for _ in chunks:  # etcd counts a stream that is not read to its end as failed.
                pass
            stack.pop_all()

    def __enter__(self) -> Self:
        """Return the outline."""
        return self

    def __exit__(self, *_: object) -> None:
        """Delete the temporary file."""
        self._file.close()

    def page(self, number: int) -> bytes:
        """Return a branch page, or the summary of a leaf page."""
        if not 0 < number < self.meta.pages:
            raise FormatError(f"database page {number} is outside the file")
        start, end = self._offsets[number : number + 2]
        if start == end:
            raise FormatError(f"database page {number} is not a valid branch or leaf")
        self._file.seek(start)
        return self._file.read(end - start)


def _fill(buffer: bytearray, chunks: Iterator[bytes | memoryview], size: int) -> bool:
    """Read until the buffer holds `size` bytes. Return False if the stream ends first."""
    while len(buffer) < size:
        if (chunk := next(chunks, None)) is None:
            return False
        buffer += chunk
    return True


def _split_pages(
    buffer: bytearray, chunks: Iterator[bytes | memoryview], meta: bbolt.Meta
) -> Iterator[bytes]:
    """Yield, for each page number, the branch or leaf that seems to start there, or b"".

    Overflow pages are examined too, because those of a free page may be in use again.
    """
    for number in range(meta.pages):
        if not _fill(buffer, chunks, meta.page_size):
            raise FormatError("the database file ends before its last page")
        stated, kind, _, overflow = bbolt.PAGE.unpack_from(buffer)
        size = (overflow + 1) * meta.page_size
        plausible = (
            stated == number
            and kind in (bbolt.BRANCH, bbolt.LEAF)
            and number + overflow < meta.pages
        )
        yield bytes(buffer[:size]) if plausible and _fill(buffer, chunks, size) else b""
        del buffer[: meta.page_size]


def _shorten(page: bytes, summarize: Callable[[bytes], bytes]) -> bytes:
    """Return a page as the outline stores it, or b"" if it is malformed."""
    if not page or not bbolt.is_leaf(page):
        return page
    try:
        return summarize(page)
    except FormatError:
        return b""
