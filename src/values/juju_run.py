"""Builds the `juju run` commands that messages and results advise.

`tests/unit/test_documented_commands.py` checks the calls with a literal action against
actions.yaml.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping
from typing import Any

SLOW = (
    *("compact", "create-backup", "debug", "defrag", "diff-backup", "promote", "report"),
    *("restore", "snapshot", "undelete", "usage", "verify-backup"),
)
"""The actions that can outlast the minute for which `juju run` waits by default."""
_YAML_KEYWORDS = "true|false|yes|no|on|off|null"
_PLAIN_STRING = re.compile(rf"(?!(?i:{_YAML_KEYWORDS})\Z)([0-9]{{8}}T|[A-Za-z/])[A-Za-z0-9_./-]+")
"""Paths, names and backup IDs that YAML reads as strings without quotes."""
_LAST_PLAIN = 0xFFFF  # the last code point that Juju prints without an escape
_BYTE = "\\x{:02x}".format


def is_slow(action: str) -> bool:
    """Return whether an action, followed by any parameters, needs `--wait`."""
    name, *params = action.split()
    return name in SLOW or (name == "take-over" and "confirm=true" in params)


def command(target: str, action: str) -> str:
    """Return the command that runs an action.

    Args:
        target: a unit, the placeholder `UNIT`, or an application, which stands for its leader.
        action: the action's name, followed by any parameters as shell words.
    """
    unit = target if "/" in target or target == "UNIT" else f"{target}/leader"
    return f"juju run {unit} {action.strip()}{' --wait=1h' if is_slow(action) else ''}"


def quoted(target: str, action: str) -> str:
    """Return `command` in backticks, for use in a sentence."""
    return f"`{command(target, action)}`"


def format_params(params: Mapping[str, Any]) -> list[str]:
    """Return action parameters as shell words for `juju run`, which parses each value as YAML."""

    def text(value: Any) -> str:
        plain = isinstance(value, str) and _PLAIN_STRING.fullmatch(value)
        return value if plain else escape(json.dumps(value, ensure_ascii=False))

    return [shlex.quote(f"{name}={text(value)}") for name, value in params.items()]


def escape(text: str) -> str:
    """Replace each character that cannot be pasted with the escape that YAML has for it."""

    def escape_character(character: str) -> str:
        code = ord(character)
        return f"\\u{code:04x}" if code <= _LAST_PLAIN else f"\\U{code:08x}"

    return "".join(each if _can_paste(each) else escape_character(each) for each in text)


def quote_word(word: str) -> str:
    """Return a word for a shell. Characters that cannot be pasted get bash's `$'...'` quoting."""
    if all(map(_can_paste, word)):
        return shlex.quote(word)
    parts = (
        each if _can_paste(each) and each not in "\\'" else "".join(map(_BYTE, each.encode()))
        for each in word
    )
    return f"$'{''.join(parts)}'"


def _can_paste(character: str) -> bool:
    """Return whether a character in a command comes out of a result unchanged.

    The charm replaces unprintable characters. For an emoji, Juju quotes and folds the whole
    result. A backtick would seem to end a command within a sentence.
    """
    return character.isprintable() and ord(character) <= _LAST_PLAIN and character != "`"
