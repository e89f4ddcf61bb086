"""Compute the SHA-256 of a snapshot file, and check its trailing hash, in one pass.

A snapshot is etcd's database followed by the SHA-256 of that database.
"""

from __future__ import annotations

import hashlib
import pathlib

import progress

TRAILER = 32
"""Bytes of the trailing hash."""
BLOCK = 512
"""The size of the database is a multiple of this many bytes."""
_CHUNK = 1 << 20


def has_trailer(size: int) -> bool:
    """Return whether a snapshot file of `size` bytes has a trailing hash."""
    return size % BLOCK == TRAILER


class SnapshotHasher:
    """Hashes a file piece by piece. `size` counts the bytes so far."""

    def __init__(self) -> None:
        self.size = 0
        self._database = hashlib.sha256()
        self._rest = b""  # The bytes after the last whole block may be the trailing hash.

    def update(self, piece: bytes | bytearray | memoryview) -> None:
        """Add the next piece of the file."""
        self.size += len(piece)
        pending = memoryview(self._rest + piece if self._rest else piece)
        end = len(pending) - len(pending) % BLOCK
        self._database.update(pending[:end])
        self._rest = bytes(pending[end:])

    @property
    def trailer_matches(self) -> bool:
        """Whether the file ends with the correct trailing hash."""
        return self._rest == self._database.digest()

    @property
    def sha256(self) -> str:
        """The hexadecimal SHA-256 of the whole file."""
        whole = self._database.copy()
        whole.update(self._rest)
        return whole.hexdigest()


def digest(path: pathlib.Path, limit: int | None = None) -> SnapshotHasher:
    """Return the hasher of a file, or of its first `limit` bytes."""
    hasher = SnapshotHasher()
    size = path.stat().st_size if limit is None else limit
    with path.open("rb") as file, progress.phase("Checking the SHA-256", size) as phase:
        while block := file.read(min(_CHUNK, size - hasher.size)):
            hasher.update(block)
            phase.update(hasher.size)
    return hasher
