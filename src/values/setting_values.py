"""Finds the values in `extra-settings` that etcd starts with, but ignores or cannot work with.

A value of the wrong type is found by `etcd.server.known_settings`. A value that etcd rejects is
found by the test start.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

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


def list_problems(settings: Iterable[tuple[str, str]]) -> list[str]:
    """Return a message for each setting whose value is unusable."""
    return [f"{name} {why}" for name, value in settings if (why := _find_problem(name, value))]


def _find_problem(name: str, value: str) -> str:
    if name not in _HAVE_PARTS and _SECOND_SETTING.search(value):
        return "has another setting in its value: separate settings with spaces"
    for pattern, message in _MISTAKES.items():
        if re.search(pattern, value):
            return message
    if name in _ALLOWED and not re.fullmatch(_ALLOWED[name][0], value):
        return f"must be {_ALLOWED[name][1]}"
    return ""
