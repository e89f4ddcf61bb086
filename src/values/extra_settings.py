"""Parses the option `extra-settings`: etcd settings that have no charm option of their own.

A setting is a name and a text. The name is etcd's, in lower case with hyphens and without the
prefix `experimental-`. Only the etcd binary knows whether it has the setting, under which of the
two spellings, and of which type. `etcd.server.known_settings` asks it.
"""

from __future__ import annotations

import fnmatch
import re
import shlex
from typing import TYPE_CHECKING, TypeAlias

from values import settings_text
from values.invalid import InvalidValueError, quote

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

ExtraSettings: TypeAlias = "tuple[tuple[str, str], ...]"
"""Names and values, sorted by name."""

MAX_SETTINGS = 32
_MAX_NAMED = 5  # causes in a message, and settings in a cause
EXPERIMENTAL = "experimental-"
FEATURE_GATES = "feature-gates"
_NAME = re.compile(r"(?!.{61})[a-z][a-z0-9]*(?:-[a-z0-9]+)*")
_OTHER_NAMES = {
    "enable-lease-checkpoint": "lease-checkpoints",
    "enable-lease-checkpoint-persist": "lease-checkpoints",
    "LeaseCheckpoint": "lease-checkpoints",
    "LeaseCheckpointPersist": "lease-checkpoints",
    "listen-metrics-urls": "metrics-port",
    "debug": "log-level",
}
"""Settings and feature gates for which the charm has an option with another name."""
REFUSED = {
    "a change could lose or corrupt data": (
        *("force-new-cluster*", "unsafe-*", "v2-deprecation", "next-cluster-version-compatible"),
    ),
    "the charm supports only the v3 API": ("enable-v2*", "proxy*"),
    "the charm forms the cluster": ("name", "initial-cluster*", "discovery*"),
    "the charm manages TLS": (
        *("*tls*", "*cert*", "*key-file", "*ca-file", "*crl-file", "*transport-security"),
        *("cipher-suites", "*san-verification", "peer-allowed-*", "client-allowed-*"),
    ),
    "the charm manages addresses and sockets": ("*urls", "socket-*"),
    "the charm keeps all data in one directory, on the storage `data` if attached": ("*-dir",),
    "set by the charm": (
        *("config-file", "strict-reconfig-check", "pre-vote", "initial-corrupt-check"),
        *("enable-grpc-gateway", "compact-hash-check-enabled", "stop-grpc-service-on-defrag"),
        *("InitialCorruptCheck", "CompactHashCheck", "StopGRPCServiceOnDefrag"),
    ),
    "the charm supports only etcd's default": ("initial-election-tick-advance",),
    "available only as a flag, and the charm uses a configuration file": (
        *("raft-read-timeout", "raft-write-timeout"),
    ),
    "the charm reads etcd's log to detect faults": (
        *("logger", "log-output*", "log-format", "log-package-levels", "*log-rotation*"),
    ),
}
"""Why a setting or a feature gate is refused, with the patterns of the names."""
_ALLOWED = {
    "metrics": ("|basic|extensive", "basic or extensive"),
    "backend-bbolt-freelist-type": ("array|map", "array or map"),
    "bcrypt-cost": ("[4-9]|[12][0-9]|3[01]", "from 4 to 31"),
    "max-learners": ("[1-9][0-9]*", "at least 1, because each new unit joins as a learner"),
    "downgrade-check-time": (".*[1-9].*", "above 0, or a downgrade never ends"),
    "auth-token": (
        "|simple|jwt(,(sign-method|pub-key|priv-key)=[^,=]+|,ttl=[^,=]+[hms])+",
        "simple, or jwt with the parts sign-method, pub-key, priv-key and ttl (such as 10m)",
    ),
}
"""The pattern of a setting's values, and its description."""
_MISTAKES = {
    "[\u2018-\u201f]": "has curly quotes: use straight quotes",
    r"\$[\w{(]|\{\{|%[Hilmn]\b": "has a variable, which the charm does not expand",
    "^-[0-9]": "must not be negative",
    ";$": "must not end with a semicolon",
}
_SECOND_SETTING = re.compile(r"[,;\s](?:--\w|[\w-]+=)")
_HAVE_PARTS = ("auth-token", "feature-gates")


def parse(text: str, charm_options: Collection[str] = ()) -> ExtraSettings:
    """Return the settings in a text, in any form that `settings_text` reads.

    `charm_options` are the names of the settings that have a charm option.

    Raises:
        InvalidValueError: the text is malformed, or has a setting or a value that is refused. The
            message names the first few causes.
    """
    pairs, problems = settings_text.split(text)
    found: dict[str, str] = {}
    for typed_name, typed in pairs:
        name = _canonical_name(typed_name)
        value = typed.rstrip(", ")
        value = value.lower() if value.lower() in ("true", "false") else value
        if not _NAME.fullmatch(name):
            hint = "" if name.isascii() else ": use plain hyphens and straight quotes"
            problems.append(f"{quote(typed_name)} is not the name of a setting{hint}")
        elif not value.isprintable():
            problems.append(f"The value of {name} must be printable text on one line")
        elif found.setdefault(name, value) != value:
            problems.append(f"{name} is given twice, with different values")
    gates = gate_names(found.get(FEATURE_GATES, ""))
    problems = [*_describe_refused([*found, *gates], charm_options), *problems]
    allowed = sorted(item for item in found.items() if not _refusal(item[0], charm_options))
    if len(allowed) > MAX_SETTINGS:
        problems.append(f"Give at most {MAX_SETTINGS} settings")
    problems += _list_value_problems(allowed)
    if problems:
        raise InvalidValueError(". ".join(list(dict.fromkeys(problems))[:_MAX_NAMED]))
    return tuple(allowed)


def to_text(settings: ExtraSettings) -> str:
    """Return the canonical spelling, which `parse` reads back."""
    return " ".join(f"{name}={shlex.quote(value)}" for name, value in settings)


def gate_names(value: str) -> list[str]:
    """Return the names in a value of `feature-gates`, such as `A=true,B=false`."""
    return [gate.partition("=")[0].strip() for gate in value.split(",") if gate.strip()]


def _canonical_name(typed: str) -> str:
    name = typed.lstrip("-").lower().removeprefix("etcd_").replace("_", "-")
    return name.removeprefix(EXPERIMENTAL)


def _describe_refused(names: Iterable[str], charm_options: Collection[str]) -> list[str]:
    """Return one message for each reason, with all the names that are refused for it."""
    by_reason: dict[str, list[str]] = {}
    for name in names:
        if reason := _refusal(name, charm_options):
            # The names of feature gates have not been checked.
            shown = name if _NAME.fullmatch(name.lower()) else quote(name)
            by_reason.setdefault(reason, []).append(shown)
    return [
        f"Remove {', '.join(group[:_MAX_NAMED])}: {reason}" for reason, group in by_reason.items()
    ]


def _refusal(name: str, charm_options: Collection[str]) -> str:
    """Return why a setting or a feature gate is refused, or "" if it is allowed."""
    if name in charm_options or name in _OTHER_NAMES:
        return f"set the option {_OTHER_NAMES.get(name, name)} instead"
    for reason, patterns in REFUSED.items():
        if any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns):
            return reason
    return ""


def _list_value_problems(settings: Iterable[tuple[str, str]]) -> list[str]:
    """Return a message for each setting whose value is unusable.

    A value of the wrong type is found by `etcd.server.known_settings`. A value that etcd rejects
    is found by the test start.
    """
    return [
        f"{name} {why}" for name, value in settings if (why := _find_value_problem(name, value))
    ]


def _find_value_problem(name: str, value: str) -> str:
    if name not in _HAVE_PARTS and _SECOND_SETTING.search(value):
        return "has another setting in its value: separate settings with spaces"
    for pattern, message in _MISTAKES.items():
        if re.search(pattern, value):
            return message
    if name in _ALLOWED and not re.fullmatch(_ALLOWED[name][0], value):
        return f"must be {_ALLOWED[name][1]}"
    return ""
