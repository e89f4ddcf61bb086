"""Notices that the data root has another owner, which locks the keeper out of it.

Hardening guides give `/var/lib/etcd` to the etcd user. The keeper's sandbox can neither enter such
a directory nor change its owner, but every hook changes the owner back.
"""

from __future__ import annotations

import logging
import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable

log = logging.getLogger("etcd-keeper")


class RootWatch:
    """Triggers one hook when the keeper has been locked out.

    Attributes:
        problem: the result of `describe_problem` at the last check.
    """

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self.problem = ""

    def check(self, data_root: pathlib.Path | None) -> None:
        """Check the data root, if the keeper has one."""
        problem = describe_problem(data_root) if data_root else ""
        if problem and not self.problem:
            log.warning("%s", problem)
            self._trigger_hook()
        self.problem = problem


def describe_problem(data_root: pathlib.Path) -> str:
    """Return a message if another user owns the data root, or else ""."""
    try:
        if data_root.stat().st_uid == os.geteuid():
            return ""
    except OSError:
        return ""
    return (
        f"{data_root} must belong to root, and the next hook changes it back. Apply hardening "
        f"rules to etcd's data directory instead, which is {data_root}/current/etcd"
    )
