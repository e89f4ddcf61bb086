"""The files in which automatic maintenance records what it has done and seen."""

from __future__ import annotations

import logging

from cluster.maintenance.model import MaintenanceReport
from cluster.maintenance.retention import Timeline
from machine import codec, state_file
from machine.state_file import StateFile

log = logging.getLogger("etcd-keeper")

REPORT = StateFile(
    state_file.KEEPER_DIR / "maintenance.json",
    state_file.record(
        codec.Codec(MaintenanceReport, {"error": codec.Form(sanitize=True)}), indent=1
    ),
    default=MaintenanceReport(),
    mode=0o600,
)
TIMELINE = StateFile(
    state_file.KEEPER_DIR / "revisions.json",
    state_file.record(codec.Codec(Timeline, {"samples": codec.Form(max_items=10_000)})),
    default=Timeline(),
    mode=0o600,
)


def try_write[RecordT](file: StateFile[RecordT, RecordT], record: RecordT) -> None:
    """Write a file if possible. A full root disk must not stop the keeper from freeing space."""
    try:
        file.write(record)
    except OSError as error:
        log.warning("Cannot write %s: %s", file, error.strerror)
