"""The longest text that the charm accepts from an operator or from another application.

Options, parameters and fields of relation data all pass `check` before they are parsed. So no
parser has to be fast on a huge text, and none needs a limit of its own.
"""

from __future__ import annotations

from values.invalid import InvalidValueError

VALUE = 4096
"""Characters in a single value, such as a name, a duration or a path."""
LIST = 16_384
"""Characters in an option that lists several values."""


def check(text: str, limit: int = VALUE) -> None:
    """Raise InvalidValueError if the text has more than `limit` characters."""
    if len(text) > limit:
        raise InvalidValueError(f"It has {len(text):,} characters. Use at most {limit:,}")
