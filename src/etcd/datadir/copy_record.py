"""What is known about the copies of the raft leader's database that a member has received.

etcd counts these *transfers* in its metrics, from 0 at each start. So they are identified by the
start time and the count together. The record stays with the data, and only the keeper writes it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from machine import codec, files

if TYPE_CHECKING:
    import pathlib

_FILE = "copies.json"


class CopyRecord(msgspec.Struct, frozen=True):
    """The keeper's last findings.

    Attributes:
        checked: the member's transfers when its data last matched that of every voter.
        started: etcd's start time at the last poll, in Unix seconds.
        inode: that of the database file at the last poll. A transfer replaces the file.
    """

    checked: str = ""
    started: float = 0.0
    inode: int = 0


_CODEC = codec.Codec(CopyRecord)


def read(current: pathlib.Path) -> CopyRecord:
    """Return the record of the data in `DataRoot.current`, which is empty if there is none."""
    return _CODEC.read_file(current / _FILE)


def write(current: pathlib.Path, record: CopyRecord) -> None:
    """Replace the record if it has changed."""
    if record != read(current):
        files.write(current / _FILE, _CODEC.to_json(record), 0o600)
