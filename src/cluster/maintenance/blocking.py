"""Decide when the charm may block a serving member for a time that grows with its database.

These calls and settings of etcd can do that:

- `HashKV` and `Defragment`. `etcd.admin.blocking_calls` has the only calls to a serving member.
- `InitialCorruptCheck` makes all other members run HashKV when a member starts. The systemd unit
  turns it off above `SMALL_DATABASE`, and a planned restart never uses it.
- `CompactHashCheck` makes a member run HashKV if it has restarted since a compaction, or has not
  finished it. It is off, and so is the periodic check, `corrupt-check-time`.
- A watch that starts in the past loads all later changes under a lock that writes need. The
  archiver measures them first (`keeper.archiver.process`).
- A `Range` over many keys counts them under a lock that writes need. The charm sends one only
  under NOSPACE, or for an action that reads those keys.

`Status` blocks nothing, and `Compact` blocks for one small batch at a time. `Snapshot` blocks a
member whose file outgrows its quota meanwhile, which `room.choose_pace` guards against.
"""

from __future__ import annotations

SMALL_DATABASE = 32 << 20
"""The bytes that a member may scan in routine work. This bounds the pause that clients see."""


def is_allowed(size: int, *, alarm: bool = False, asked: bool = False) -> bool:
    """Return whether a serving member may be blocked while it reads `size` bytes.

    Args:
        size: the bytes that the member has to read.
        alarm: an alarm already rejects writes, and this work helps to clear it.
        asked: the operator asked for this work, with an action or an option.
    """
    return size <= SMALL_DATABASE or alarm or asked
