"""A small export, whose secrets are easy to search for."""

from __future__ import annotations

from backup.catalog.signing import Keys
from hook.standby.export import Export

EXPORT = Export(
    "prod/etcd", 10.0, Keys().rotated(1.0), {"client-key": "PRIVATE"}, "", "", {"web": "PASSWORD"},
    0.0, {}, "operator",
)  # fmt: skip
