"""Parse untrusted text, with limits on its size and depth.

Such text comes from a backup remote, a relation, a peer or a tool. A size limit counts bytes, or
characters if the text is already decoded.
"""

from __future__ import annotations

import json
import logging
import math
import re
from typing import Any, cast

MAX_BYTES = 1 << 20  # the default size limit of a document
MAX_DEPTH = 16  # nesting levels; none of the charm's formats has more than six
# Matches brackets. It also matches whole strings, so that brackets inside a string are skipped.
# The pattern never backtracks.
_BRACKETS = re.compile(r'[\[\]{}]|"(?:[^"\\]|\\.?)*(?:"|\Z)', re.DOTALL)
_MAX_LOG_MESSAGE = 20_000  # characters
_MAX_DIGITS = 20  # enough for an unsigned 64-bit integer


class InputError(ValueError):
    """The input is malformed. The message is a clause, meant to be part of a longer message."""


def json_value(text: str | bytes, limit: int = MAX_BYTES, depth: int = MAX_DEPTH) -> Any:
    """Parse JSON of at most `limit` bytes and `depth` nesting levels.

    Raises:
        InputError: the text is too long, too deep or not JSON, or has a number out of range.
    """
    if len(text) > limit:
        raise InputError(f"it has more than {limit} bytes")
    if isinstance(text, bytes):
        text = text.decode(errors="replace")
    _check_depth(text, depth)
    try:
        return json.loads(text, parse_constant=_float, parse_int=_int, parse_float=_float)
    except InputError:
        raise
    except (ValueError, RecursionError) as error:
        raise InputError("it is not JSON") from error


def json_object(
    text: str | bytes, limit: int = MAX_BYTES, depth: int = MAX_DEPTH
) -> dict[str, Any]:
    """Parse JSON like `json_value`, and raise `InputError` unless it is an object."""
    found = json_value(text, limit, depth)
    if not isinstance(found, dict):
        raise InputError("it is not a JSON object")
    return cast("dict[str, Any]", found)


def json_list(text: str | bytes, count: int, limit: int = MAX_BYTES) -> list[Any]:
    """Parse JSON like `json_value`, and require a list of at most `count` entries."""
    found = json_value(text, limit)
    if not isinstance(found, list):
        raise InputError("it is not a JSON list")
    entries = cast("list[Any]", found)
    if len(entries) > count:
        raise InputError(f"it has more than {count} entries")
    return entries


def printable(text: str, limit: int = 2000, lines: bool = False) -> str:
    """Replace characters that could control a terminal, and truncate to `limit` characters.

    With `lines`, newlines and tabs are kept.
    """
    kept = "\n\t" if lines else ""
    cut = text if len(text) <= limit else f"{text[: limit - 1]}…"
    if cut.isprintable():
        return cut
    return "".join(c if c.isprintable() or c in kept else "\N{REPLACEMENT CHARACTER}" for c in cut)


def _sanitize_record(record: logging.LogRecord) -> bool:
    """Replace terminal control characters. As a log filter, this drops no record."""
    record.msg = printable(record.getMessage(), _MAX_LOG_MESSAGE, lines=True)
    record.args = ()
    return True


def sanitize_logs() -> None:
    """Keep untrusted text in log messages from controlling the reader's terminal."""
    for handler in logging.getLogger().handlers:
        handler.addFilter(_sanitize_record)  # Adding the same filter again has no effect.


def _check_depth(text: str, depth: int) -> None:
    """Check the nesting depth before parsing, because the parser is recursive."""
    level = 0
    for match in _BRACKETS.finditer(text):
        character = text[match.start()]
        if character in "[{":
            level += 1
            if level > depth:
                raise InputError(f"it is nested more than {depth} levels deep")
        elif character in "]}":
            level -= 1


def _int(digits: str) -> int:
    if len(digits.lstrip("-")) > _MAX_DIGITS:
        raise InputError("it has a number that is too large")
    return int(digits)


def _float(digits: str) -> float:
    number = float(digits)
    if not math.isfinite(number):
        raise InputError("it has a value that is too large, or not a finite number")
    return number
