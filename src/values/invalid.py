"""The errors that the parsers raise."""

from __future__ import annotations

_LONGEST_QUOTE = 60  # characters


class InvalidValueError(ValueError):
    """A value cannot be parsed.

    The message gives the cause and what to type. The caller adds the option's name and the value.
    """


class AmbiguousValueError(InvalidValueError):
    """A value has several plausible meanings, so the operator must choose."""


def quote(text: str) -> str:
    """Return an operator's input in quotes, escaped and shortened to fit in a message."""
    return repr(text if len(text) <= _LONGEST_QUOTE else f"{text[:_LONGEST_QUOTE]}...")
