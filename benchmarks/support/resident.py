"""Keeps the members' databases in memory, as a machine of the recommended size does.

Some virtual machines evict idle pages although memory is free. etcd's own compaction then reads
the whole database from the disk while it blocks writes, which would hide the charm's effect.
"""

import contextlib
import mmap
import os
import pathlib
from typing import TYPE_CHECKING

import background

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

_DATABASE = "root/var/lib/etcd/current/etcd/member/snap/db"  # under /proc/PID
_MAP_LOCKED = 0x2000  # see mmap(2)
_INTERVAL = 5.0  # seconds between searches for files that are new or have grown


@contextlib.contextmanager
def databases() -> Generator[None]:
    """Lock the database of each member on this host into memory during the block."""
    locked: dict[tuple[int, int], list[mmap.mmap]] = {}  # by device and inode

    def refresh() -> None:
        replaced = set(locked)
        for path in _find_databases():
            with (
                contextlib.suppress(FileNotFoundError, ProcessLookupError),
                path.open("rb") as file,
            ):
                found = os.fstat(file.fileno())
                parts = locked.setdefault((found.st_dev, found.st_ino), [])
                replaced.discard((found.st_dev, found.st_ino))
                if (offset := sum(map(len, parts))) < found.st_size:
                    flags = mmap.MAP_SHARED | _MAP_LOCKED
                    parts.append(mmap.mmap(file.fileno(), 0, flags, mmap.PROT_READ, offset=offset))
        for key in replaced:
            del locked[key]

    refresh()
    with background.repeating("resident", refresh, _INTERVAL):
        yield


def _find_databases() -> Iterator[pathlib.Path]:
    """Yield the database's path on each machine, through the machine's init process."""
    for name in pathlib.Path("/proc").glob("[0-9]*/comm"):
        with contextlib.suppress(OSError):
            if name.read_text() == "systemd\n" and not name.with_name("root").samefile("/"):
                yield name.parent / _DATABASE
