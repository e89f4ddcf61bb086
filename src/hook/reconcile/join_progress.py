"""How much of the database this unit's learner has received.

A learner does not respond while it receives the database, so this is read from its disk. The
transfer can outlast many hooks. Its rate is therefore the average since the learner first started.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

import progress
from cluster.status.messages import CATCHING_UP

if TYPE_CHECKING:
    import pathlib

    from hook.context.unit import ObservedNode


def measure(data_dir: pathlib.Path, total: int) -> progress.PhaseReport | None:
    """Return the progress of a learner, or None if it has not started.

    etcd receives a snapshot into a temporary file next to the database. If the leader still has
    its whole raft log, it sends that instead, and the database itself grows. `total` is the bytes
    of the other members' database, or 0 if that is unknown.
    """
    with contextlib.suppress(OSError):
        # etcd changes the `member` directory only at its first start, so the directory's
        # modification time is when the learner started.
        elapsed = max(time.time() - (data_dir / "member").stat().st_mtime, 0.0)
        done = max((_written(each) for each in (data_dir / "member/snap").iterdir()), default=0)
        has_rate = total // 100 < done < total
        left = (total - done) * elapsed / done if has_rate else None
        return progress.PhaseReport(CATCHING_UP, done, total, elapsed=elapsed, left=left)
    return None


def _written(path: pathlib.Path) -> int:
    """Return how many bytes have been written to a file.

    The file's size alone would overstate this, because bbolt extends its file long before filling
    it.
    """
    details = path.lstat()
    return min(details.st_size, details.st_blocks * 512)


def add_to_message(node: ObservedNode, message: str) -> str:
    """Add the bytes received and the time left to a "catching up" status message."""
    total = max((member.size for member in node.members or ()), default=0)
    found = measure(node.root.etcd_dir, total) if message == CATCHING_UP else None
    return str(found) if found else message
