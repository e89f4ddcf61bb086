"""Translates the classic etcd charm's option names into this charm's.

Juju does not tell a charm whether an option was set or only has its default, and an exported
bundle may list the defaults too. So an option that has its default counts as unset, under either
name. The classic names are never recorded and never part of a fingerprint: moving a value from
one name to the other restarts nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from msgspec import structs

from values import durations
from values.invalid import InvalidValueError
from values.options import Option, Raw, Value

CHANNEL = "channel"
"""The classic charm's snap channel. It selects nothing, and only `health` reads it."""
ALIASES = {
    "peer-port": "management_port",
    "heartbeat-interval": "heartbeat_interval",
    "election-timeout": "election_timeout",
    "snapshot-count": "snapshot_count",
}
"""The classic name of each option that has one."""


def translate(raw: Raw, option: Option) -> Raw:
    """Return the options with an option's classic value, if any, under this charm's name for it.

    Raises:
        InvalidValueError: the classic value is invalid, or the two names have different values.
    """
    if (value := _read_alias(raw, option)) is None:
        return raw
    alias = ALIASES[option.name]
    own = raw.get(option.name, option.default)
    structs.replace(option, name=alias).check(value, option.parse)
    if own not in (option.default, value):
        raise InvalidValueError(
            f"{alias}={value} conflicts with {option.name}={own}. They are two names for one "
            "setting, so reset one of them"
        )
    return {**raw, option.name: value}


def list_names_in_use(raw: Raw, option: Option) -> list[str]:
    """Return the names that the operator must set to change an option, for use in messages."""
    if _read_alias(raw, option) is None:
        return [option.name]
    both = raw.get(option.name, option.default) != option.default
    return [ALIASES[option.name], *([option.name] if both else [])]


def rename_in_advice(advice: str, raw: Raw, declared: Iterable[Option]) -> str:
    """Rewrite each `name=number` in a message with the names that the operator uses."""
    for option in declared:
        assignments = " ".join(rf"{name}=\1" for name in list_names_in_use(raw, option))
        advice = re.sub(rf"\b{option.name}=(\d+)", assignments, advice)
    return advice


def _read_alias(raw: Raw, option: Option) -> Value | None:
    """Return the unchecked value under an option's classic name, or None if it is unset."""
    value = raw.get(ALIASES.get(option.name, ""))
    if not isinstance(value, str):
        return None if value == option.default else value
    # Only snapshot_count is a text. Its default is auto.
    if value.strip().lower() in ("auto", ""):
        return None
    return durations.whole_number(value) or value
