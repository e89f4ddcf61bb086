"""A `commands.framework.host.Host` for tests that call a command's function directly."""

from __future__ import annotations

import contextlib
import pathlib
import types
from typing import Any

from cluster.model.mode import Mode
from etcd.datadir.root import DataRoot
from hook.lifecycle.admin_command import AdminConfig


def create(client: Any = None, backups: Any = None, **others: Any) -> Any:
    """Return a host with an open etcd client and backup operations. `others` are attributes."""
    attributes = {
        "client": lambda: contextlib.nullcontext(client),
        "backups": lambda: backups,
        "config": AdminConfig(()),
        "expiries": dict,
        "in_action": True,
        "mode": Mode(),
        "application": "etcd",
        "root": DataRoot(pathlib.Path("/nonexistent")),
        "say": print,
    }
    return types.SimpleNamespace(**attributes | others)
