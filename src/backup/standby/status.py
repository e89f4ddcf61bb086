"""The state of a standby unit, as its keeper reports it to hooks, actions and metrics."""

from __future__ import annotations

import math

import msgspec

from backup.catalog import listing, manifest
from machine import codec, state_file
from machine.state_file import Durability, StateFile

PROOF_INTERVAL = 3600.0  # seconds between two proofs, unless a new backup arrives earlier
LATE_AFTER = 300.0
"""Seconds of lag, in addition to three archive intervals, that count as a problem.

An idle primary uploads only once a minute, and a copy on a second remote is later still.
"""


class StandbyStatus(msgspec.Struct, frozen=True):
    """The keeper's last findings. Times are Unix times, with 0 for never.

    Attributes:
        interval: the seconds between the primary's uploads to the archive.
        backup: the ID of the verified backup on this unit's disk, or "".
        revision: the newest revision that this unit can restore.
        restorable_at: the time up to which it has every write.
        proven_at: when it last rebuilt its newest state and started etcd on it.
        primary_seen_at: when it last saw a new write by the primary, by this machine's clock.
        remote_error: why the remote cannot be read, or "".
        shortfall: see `PrimarySurvey.shortfall` and `Primary.lacks_update`.
        backup_error: why the primary's newest backup is not on this unit's disk, or "".
        proof_error: why the last proof failed, or "".
        export_outdated: see `Primary.needs_export`.
        key_warning: see `Primary.key_warning`.
        etcd_version: the oldest that can read the primary's newest backup, or "".
    """

    interval: float = 0.0
    backup: str = ""
    revision: int = 0
    restorable_at: float = 0.0
    proven_at: float = 0.0
    primary_seen_at: float = 0.0
    remote_error: str = ""
    shortfall: str = ""
    backup_error: str = ""
    proof_error: str = ""
    export_outdated: bool = False
    key_warning: str = ""
    etcd_version: str = ""

    def to_json(self) -> str:
        """Return the content of the status file."""
        return _STATUS.to_json(self, indent=1)

    def lag(self, now: float) -> float:
        """Return the seconds of the primary's writes that this unit may lack."""
        return max(now - self.restorable_at, 0.0) if self.backup else math.inf

    def problem(self, now: float) -> str:
        """Return what keeps this unit from being a good standby, or ""."""
        if self.remote_error:
            return f"cannot read the primary's backups: {self.remote_error}"
        if self.proof_error:
            return f"cannot rebuild the newest state: {self.proof_error}"
        if found := self.backup_error or self.shortfall:
            return found
        if self.backup and self.lag(now) > LATE_AFTER + 3 * self.interval:
            silence = listing.format_duration(self.lag(now))
            return f"no changes have arrived from the primary for {silence}"
        return ""

    def summary(self, now: float) -> str:
        """Return what this unit can restore, and when it last proved that."""
        if not self.backup:
            return "no verified backup yet"
        proven = f"proven at {manifest.format_time(self.proven_at)}"
        return (
            f"restorable to {manifest.format_time(self.restorable_at)}, "
            f"lag {listing.format_duration(self.lag(now))}, "
            f"{proven if self.proven_at else 'not proven yet'}"
        )


_MESSAGES = ("remote_error", "shortfall", "backup_error", "proof_error")
_STATUS = codec.Codec(StandbyStatus, dict.fromkeys(_MESSAGES, codec.Form(sanitize=True)))
FILE = StateFile(
    state_file.KEEPER_DIR / "standby.json",
    state_file.json_text(_STATUS.read_json, StandbyStatus.to_json),
    default=StandbyStatus(),
    durability=Durability.ATOMIC,
    folder_mode=0o755,
)
