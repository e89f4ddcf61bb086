"""The table of charm options that are written into etcd's configuration file.

Each field of `EtcdOptions` describes one option. The settings parser, the fingerprint and the
renderer all read this table. To add an option, follow the recipe in `CONTRIBUTING.md`.

Units of different charm revisions compare fingerprints of these options, and any change to the
rendered file restarts etcd. So keep the order of the fields. For the same reason, pass a value on
exactly as the operator typed it if etcd understands that spelling.
"""

from __future__ import annotations

import dataclasses
import re
from typing import TYPE_CHECKING, Any, TypeVar

from values import durations
from values.invalid import InvalidValueError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

T = TypeVar("T")

MAX_REVISIONS = 2**63 - 1
MAX_HISTORY_SECONDS = (2**63 - 1) // 10**9  # etcd counts nanoseconds in 64 bits
WATCH_PROGRESS_LIMITS = (1, 3600)  # seconds
_ETCD_DURATION = re.compile(r"[0-9]+|(?:[0-9]+[hms])+")


@dataclasses.dataclass(frozen=True)
class Option:
    """How one charm option is parsed.

    Exactly one of `limits`, `choices`, `normalize` and `switch` is set.

    Attributes:
        name: the option's name in `config.yaml`, and usually also in etcd's configuration file.
        limits: the lowest and highest value of an integer.
        choices: each canonical word, with its aliases.
        normalize: validates a text, given all other options, and returns its canonical spelling.
        convert: turns the canonical spelling into the value of the field.
        switch: the option is a boolean that is off by default. While it is off, it is left out of
            the options' fingerprint and etcd's configuration file. A refresh from a charm revision
            without the option then changes neither of them, and so does not restart etcd.
    """

    name: str
    limits: tuple[int, int] | None = None
    choices: Mapping[str, Sequence[str]] | None = None
    normalize: Callable[[str, Mapping[str, object]], str] | None = None
    convert: Callable[[str], object] = str
    switch: bool = False


def history_seconds(text: str) -> float:
    """Parse a periodic `auto-compaction-retention`. As in etcd, a bare number means hours."""
    return durations.parse(text, bare_unit=durations.HOUR)


def _normalize_retention(text: str, options: Mapping[str, object]) -> str:
    if durations.is_off(text):
        return "0"
    if options["auto-compaction-mode"] == "revision":
        revisions = durations.whole_number(text)
        if revisions is None or revisions > MAX_REVISIONS:
            raise InvalidValueError(
                "With auto-compaction-mode=revision, use a number of revisions"
            )
        return text if _ETCD_DURATION.fullmatch(text) else str(revisions)
    seconds = history_seconds(text)
    if seconds > MAX_HISTORY_SECONDS:
        hours = MAX_HISTORY_SECONDS // durations.HOUR
        raise InvalidValueError(f"Use at most {hours}h, or 0 to turn it off")
    return _etcd_duration(text, seconds)


def _normalize_watch_progress(text: str, _: Mapping[str, object]) -> str:
    seconds, (low, high) = durations.parse(text), WATCH_PROGRESS_LIMITS
    if not low <= seconds <= high:
        raise InvalidValueError(f"Use a duration from {low}s to {durations.format_seconds(high)}")
    return _etcd_duration(text, seconds)


def _etcd_duration(text: str, seconds: float) -> str:
    """Return a duration in etcd's syntax, which has no days and no spaces."""
    if not seconds.is_integer():
        raise InvalidValueError("Use a whole number of seconds")
    if _ETCD_DURATION.fullmatch(text):
        return text
    return durations.format_seconds(seconds, days=False)


def _field(default: T, option: Option) -> T:
    return dataclasses.field(default=default, metadata={"option": option})


@dataclasses.dataclass(frozen=True, kw_only=True)
class EtcdOptions:
    """The values of the options that etcd reads. `config.yaml` explains each option."""

    heartbeat_ms: int = _field(100, Option("heartbeat-interval", (10, 10_000)))
    election_ms: int = _field(1000, Option("election-timeout", (50, 50_000)))
    quota_bytes: int = _field(8 << 30, Option("quota-backend-bytes", (64 << 20, 64 << 30)))
    auto_compaction_mode: str = _field(
        "periodic", Option("auto-compaction-mode", choices={"periodic": (), "revision": ()})
    )
    auto_compaction_retention: str = _field(
        "0", Option("auto-compaction-retention", normalize=_normalize_retention)
    )
    max_request_bytes: int = _field(1536 << 10, Option("max-request-bytes", (64 << 10, 10 << 20)))
    max_txn_ops: int = _field(128, Option("max-txn-ops", (1, 65536)))
    snapshot_count: int = _field(10_000, Option("snapshot-count", (1, 1_000_000)))
    watch_progress: int = _field(
        5,  # seconds
        Option(
            "watch-progress-notify-interval",
            normalize=_normalize_watch_progress,
            convert=lambda text: int(durations.parse(text)),
        ),
    )
    # Levels above `warn` are not offered. The charm reads etcd's log, in which a removed member
    # and diverged data appear only as warnings.
    log_level: str = _field(
        "info", Option("log-level", choices={"debug": (), "info": (), "warn": ("warning",)})
    )
    tls_min_version: str = _field(
        "TLS1.2",
        Option(
            "tls-min-version",
            choices={
                "TLS1.2": ("TLSv1.2", "1.2", "TLS12", "VersionTLS12"),
                "TLS1.3": ("TLSv1.3", "1.3", "TLS13", "VersionTLS13"),
            },
        ),
    )
    lease_checkpoints: bool = _field(False, Option("lease-checkpoints", switch=True))

    def etcd_values(self) -> dict[str, Any]:
        """Return a map from the name of each `EtcdOptions` field to its value.

        The result can be passed as keyword arguments to the constructor of a subclass.
        """
        return {field: getattr(self, field) for field in OPTIONS}


OPTIONS: Mapping[str, Option] = {
    field.name: field.metadata["option"] for field in dataclasses.fields(EtcdOptions)
}
"""Each option by the name of its field."""
