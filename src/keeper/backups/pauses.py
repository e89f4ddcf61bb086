"""The reasons for which backups pause. None of them is a failure of the backups."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from backup.keeper_files import Config

CLOSED = "backups are paused until the restored cluster is confirmed to be working"
DIVERGED = (
    "this unit's data differs from that of the other members, so another unit takes the backups"
)
OUTAGE = "backups are paused until this unit's etcd responds and the cluster has quorum"
NO_KEYS = "backups are paused until the Juju leader has shared the keys that sign them"
ALL = (CLOSED, DIVERGED, OUTAGE, NO_KEYS)
_KEYS_WAIT = 600.0  # seconds after which an unsigned backup is better than none


def awaits_keys(config: Config, uptime: float) -> bool:
    """Return whether a keeper that has run for `uptime` seconds should wait for signing keys.

    A single unit is the Juju leader, which creates the keys before it starts its keeper.
    """
    return config.units > 1 and not config.keys and uptime < _KEYS_WAIT
