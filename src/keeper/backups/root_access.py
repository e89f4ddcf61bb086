"""Notices that the data root has another owner, which locks the keeper out of it.

Hardening guides give `/var/lib/etcd` to the etcd user. The keeper's sandbox can neither enter such
a directory nor change its owner, but every hook changes the owner back.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pathlib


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
