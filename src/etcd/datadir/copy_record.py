"""What is known about the copies of the raft leader's database that a member has received.

etcd counts these *transfers* in its metrics, from 0 at each start. So they are identified by the
start time and the count together. The record stays with the data, and only the keeper writes it.
"""

from __future__ import annotations

import msgspec

from machine import codec, state_file
from machine.state_file import StateFile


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


FILE = StateFile(
    state_file.DATA_DIR / "current/copies.json",
    state_file.record(codec.Codec(CopyRecord)),
    about="The last copy of the raft leader's database that was compared with the other members.",
    if_lost="Any copy that etcd reports counts as not compared.",
    default=CopyRecord(),
    mode=0o600,
)
