"""Damage the database of a stopped etcd. Runs as a script too, with the standard library only."""

from __future__ import annotations

import pathlib
import sys

_KEY = b"consistent_index"


def raise_consistent_index(database: pathlib.Path, count: int) -> None:
    """Add `count` to the index of the last applied raft entry, so that etcd skips that many.

    A bbolt page stores a value directly after its key. Stale copies in free pages are changed
    too, which does no harm.
    """
    content = database.read_bytes()
    at = content.index(_KEY)
    with database.open("r+b") as file:
        while at >= 0:
            start = at + len(_KEY)
            index = int.from_bytes(content[start : start + 8], "big")
            file.seek(start)
            file.write(((index + count) % 2**64).to_bytes(8, "big"))
            at = content.find(_KEY, start)


if __name__ == "__main__":
    raise_consistent_index(pathlib.Path(sys.argv[1]), int(sys.argv[2]))
