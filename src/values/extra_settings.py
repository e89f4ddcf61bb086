"""Parses the option `extra-settings`: etcd settings that have no charm option of their own.

A setting is a name and a text. The name is etcd's, in lower case with hyphens and without the
prefix `experimental-`. Only the etcd binary knows whether it has the setting, under which of the
two spellings, and of which type. `etcd.server.known_settings` asks it.
"""

from __future__ import annotations

import fnmatch
import re
import shlex
from typing import TYPE_CHECKING, TypeAlias, cast

import yaml

from values.invalid import InvalidValueError, quote

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

ExtraSettings: TypeAlias = "tuple[tuple[str, str], ...]"
"""Names and values, sorted by name."""

MAX_SETTINGS = 32
EXPERIMENTAL = "experimental-"
FEATURE_GATES = "feature-gates"
_EXAMPLE = 'Give flags such as "--max-wals=10", or YAML such as "max-wals: 10"'
_NAME = re.compile(r"[a-z][a-z0-9]*(?:-[a-z0-9]+)*")
_YAML = re.compile(r"\A\s*(?:[{]|---\s|[\"']?[\w-]+[\"']?\s*:)")
_COMMENT = re.compile(r"^\s*#.*$", re.MULTILINE)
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
    "It could lose or corrupt data": (
        *("force-new-cluster*", "unsafe-*", "v2-deprecation", "next-cluster-version-compatible"),
        *("enable-v2*", "strict-reconfig-check", "pre-vote"),
    ),
    "The charm manages TLS": (
        *("*tls*", "*cert*", "*key-file", "*ca-file", "*crl-file", "*transport-security"),
        *("cipher-suites", "*san-verification", "peer-allowed-*", "client-allowed-*"),
    ),
    "The charm sets it": (
        *("name", "config-file", "*-dir", "*urls", "initial-*", "discovery*", "proxy*"),
        *("enable-grpc-gateway", "compact-hash-check-enabled", "stop-grpc-service-on-defrag"),
        *("InitialCorruptCheck", "CompactHashCheck", "StopGRPCServiceOnDefrag"),
    ),
    "The charm reads etcd's log to detect faults": (
        *("logger", "log-output*", "log-format", "log-package-levels", "*log-rotation*"),
    ),
}
"""Why a setting or a feature gate is refused, with the patterns of the names."""


def parse(text: str, charm_options: Collection[str] = ()) -> ExtraSettings:
    """Return the settings in a text of flags, `NAME=VALUE` words or YAML.

    `charm_options` are the names of the settings that have a charm option.

    Raises:
        InvalidValueError: the text is malformed, or has a setting that is refused.
    """
    text = _COMMENT.sub("", text.removeprefix("\ufeff").replace("\r\n", "\n"))
    found: dict[str, str] = {}
    for typed_name, typed in _read_yaml(text) if _YAML.match(text) else _read_flags(text):
        name, value = _canonical_name(typed_name), typed.rstrip(", ")
        value = value.lower() if value.lower() in ("true", "false") else value
        if not value.isprintable():
            raise InvalidValueError(f"The value of {name} must be on one line")
        if found.setdefault(name, value) != value:
            raise InvalidValueError(f"{name} is given twice, with different values")
        for each in (name, *(gate_names(value) if name == FEATURE_GATES else ())):
            _check_allowed(each, charm_options)
    if len(found) > MAX_SETTINGS:
        raise InvalidValueError(f"Give at most {MAX_SETTINGS} settings")
    return tuple(sorted(found.items()))


def to_text(settings: ExtraSettings) -> str:
    """Return the canonical spelling, which `parse` reads back."""
    return " ".join(f"{name}={shlex.quote(value)}" for name, value in settings)


def gate_names(value: str) -> list[str]:
    """Return the names in a value of `feature-gates`, such as `A=true,B=false`."""
    return [gate.partition("=")[0].strip() for gate in value.split(",") if gate.strip()]


def _read_yaml(text: str) -> Iterator[tuple[str, str]]:
    """Yield each name and value. Values stay text, so that YAML cannot turn `010` into 8."""
    try:
        root = cast("object", yaml.compose(text, yaml.BaseLoader))  # pyright: ignore[reportUnknownMemberType]
    except (yaml.YAMLError, RecursionError) as error:
        raise InvalidValueError(f"It is not valid YAML. {_EXAMPLE}") from error
    if not isinstance(root, yaml.MappingNode):
        raise InvalidValueError(_EXAMPLE)
    for key, value in root.value:
        name = str(key.value)
        items = value.value if isinstance(value, yaml.SequenceNode) else [value]
        if not all(isinstance(item, yaml.ScalarNode) for item in items):
            _check_allowed(_canonical_name(name), ())
            raise InvalidValueError(f"Give {name} a single value or a list")
        yield name, ",".join(item.value.strip() for item in items)


def _read_flags(text: str) -> Iterator[tuple[str, str]]:
    """Yield each name and value of `--name=value`, `--name value`, `--name` and `NAME=value`."""
    try:
        words = shlex.split(text.replace("\\\n", " "))
    except ValueError as error:
        raise InvalidValueError(f"A quotation mark is not closed. {_EXAMPLE}") from error
    while words:
        name, equals, value = words.pop(0).partition("=")
        if not equals and not name.startswith("-"):
            raise InvalidValueError(f"{quote(name)} has no value. {_EXAMPLE}")
        if not equals:
            is_value = words and not re.match(r"--?[A-Za-z]", words[0])
            value = words.pop(0) if is_value else "true"
        yield name, value


def _canonical_name(typed: str) -> str:
    name = typed.lstrip("-").lower().removeprefix("etcd_").replace("_", "-")
    if not _NAME.fullmatch(name):
        raise InvalidValueError(f"{quote(typed)} is not the name of a setting. {_EXAMPLE}")
    return name.removeprefix(EXPERIMENTAL)


def _check_allowed(name: str, charm_options: Collection[str]) -> None:
    if name in charm_options or name in _OTHER_NAMES:
        option = _OTHER_NAMES.get(name, name)
        raise InvalidValueError(f"Remove {name}, and set the option {option} instead")
    for reason, patterns in REFUSED.items():
        if any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns):
            raise InvalidValueError(f"Remove {name}. {reason}")
