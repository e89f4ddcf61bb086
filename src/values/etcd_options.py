"""The table of charm options that are written into etcd's configuration file.

Each field of `EtcdOptions` describes one option. The settings parser, the fingerprint and the
renderer all read this table. To add an option, follow the recipe in `CONTRIBUTING.md`.

Units of different charm revisions compare fingerprints of these options, and any change to the
rendered file restarts etcd. So keep the order of the fields. For the same reason, pass a value on
exactly as the operator typed it if etcd understands that spelling. An option that is added later
is left out of the fingerprint and the file while it has its default, which must be etcd's too.
"""

from __future__ import annotations

import re
from typing import Any

import msgspec

from values import durations, extra_settings, lengths, options
from values.invalid import AmbiguousValueError, InvalidValueError
from values.options import Raw

MAX_REVISIONS = 2**63 - 1
MAX_HISTORY_SECONDS = (2**63 - 1) // 10**9  # etcd counts nanoseconds in 64 bits
_MOST_BARE_HOURS = 999  # A larger number may be a count of revisions.
WATCH_PROGRESS_LIMITS = (1, 3600)  # seconds
LOG_LEVELS = {"debug": (), "info": (), "warn": ("warning",)}
"""There is no level above `warn`: a removed member and diverged data are logged as warnings."""
_ETCD_DURATION = re.compile(r"[0-9]+|(?:[0-9]+[hms])+")
_ALWAYS_WRITTEN = (
    *("heartbeat-interval", "election-timeout", "quota-backend-bytes", "auto-compaction-mode"),
    *("auto-compaction-retention", "max-request-bytes", "max-txn-ops", "snapshot-count"),
    *("watch-progress-notify-interval", "log-level", "tls-min-version"),
)
"""The options that released charms put in the fingerprint and the file even at their defaults."""


def history_seconds(text: str) -> float:
    """Parse a periodic `auto-compaction-retention`. As in etcd, a bare number means hours."""
    return durations.parse(text, bare_unit=durations.HOUR)


def _check_bare_hours(text: str) -> None:
    """Raise AmbiguousValueError if a periodic retention is too large a number to be hours."""
    number = durations.whole_number(text) or 0
    if number > _MOST_BARE_HOURS:
        seconds = f", {number}s for seconds" if number % durations.HOUR == 0 else ""
        raise AmbiguousValueError(
            f"It needs a unit. Write {number}h for hours{seconds}, or set "
            "auto-compaction-mode=revision for revisions"
        )


def _normalize_retention(text: str, raw: Raw) -> str:
    if durations.is_off(text):
        return "0"
    if "auto-compaction-mode" not in raw:
        return text  # The mode is refused, so this value cannot be judged.
    if raw["auto-compaction-mode"] == "revision":
        revisions = durations.whole_number(text)
        if revisions is None or revisions > MAX_REVISIONS:
            raise InvalidValueError(
                "With auto-compaction-mode=revision, use a number of revisions"
            )
        return text if _ETCD_DURATION.fullmatch(text) else str(revisions)
    _check_bare_hours(text)
    seconds = history_seconds(text)
    if seconds > MAX_HISTORY_SECONDS:
        hours = MAX_HISTORY_SECONDS // durations.HOUR
        raise InvalidValueError(f"Use at most {hours}h, or 0 to turn it off")
    return _etcd_duration(text, seconds)


def _normalize_watch_progress(text: str, _: Raw) -> str:
    text = durations.add_unit(text, ("min", "s"), WATCH_PROGRESS_LIMITS)
    seconds = durations.parse(text)
    (low, high) = WATCH_PROGRESS_LIMITS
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


def _normalize_extra(text: str, _: Raw) -> str:
    names = [option.name for option in OPTIONS.values()]
    return extra_settings.to_text(extra_settings.parse(text, names))


class EtcdOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The values of the options that etcd reads. `config.yaml` explains each option."""

    heartbeat_ms: int = options.integer("heartbeat-interval", 100, 10, 10_000)
    election_ms: int = options.integer("election-timeout", 1000, 50, 50_000)
    quota_bytes: int = options.integer("quota-backend-bytes", 8 << 30, 64 << 20, 64 << 30)
    auto_compaction_mode: str = options.choice(
        "auto-compaction-mode", "periodic", {"periodic": (), "revision": ()}
    )
    auto_compaction_retention: str = options.text(
        "auto-compaction-retention", "0", str, _normalize_retention
    )
    max_request_bytes: int = options.integer("max-request-bytes", 1536 << 10, 64 << 10, 10 << 20)
    max_txn_ops: int = options.integer("max-txn-ops", 128, 1, 65536)
    snapshot_count: int = options.integer("snapshot-count", 10_000, 1, 1_000_000)
    watch_progress: int = options.text(  # seconds
        "watch-progress-notify-interval",
        "5s",
        lambda text: int(durations.parse(text)),
        _normalize_watch_progress,
    )
    log_level: str = options.choice("log-level", "info", LOG_LEVELS)
    tls_min_version: str = options.choice(
        "tls-min-version",
        "TLS1.2",
        {
            "TLS1.2": ("TLSv1.2", "1.2", "TLS12", "VersionTLS12"),
            "TLS1.3": ("TLSv1.3", "1.3", "TLS13", "VersionTLS13"),
        },
    )
    lease_checkpoints: bool | None = options.plain("lease-checkpoints", None)
    extra: tuple[tuple[str, str], ...] = options.text(
        "extra-settings", "", extra_settings.from_text, _normalize_extra, max_length=lengths.LIST
    )

    def added_values(self) -> dict[str, Any]:
        """Return the later options that differ from their defaults, by their names."""
        return {
            option.name: getattr(self, field)
            for field, option in OPTIONS.items()
            if option.name not in _ALWAYS_WRITTEN and getattr(self, field) != option.read({})
        }

    def etcd_values(self) -> dict[str, Any]:
        """Return a map from the name of each `EtcdOptions` field to its value.

        The result can be passed as keyword arguments to the constructor of a subclass.
        """
        return {field: getattr(self, field) for field in OPTIONS}


OPTIONS = options.declared(EtcdOptions)
"""Each option by the name of its field."""


def has_etcd_default(option: options.Option, raw: Raw) -> bool:
    """Return whether an option has its default. To etcd, an unset boolean is false."""
    default = False if option.default is None else option.default
    return raw.get(option.name, default) == default


def fingerprinted(raw: Raw) -> dict[str, object]:
    """Return the options that count towards the fingerprint, in the order of the fields."""
    return {
        each.name: raw.get(each.name)
        for each in OPTIONS.values()
        if each.name in _ALWAYS_WRITTEN or not has_etcd_default(each, raw)
    }
