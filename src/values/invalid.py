"""The errors that the parsers raise."""

from __future__ import annotations

import re

_LONGEST_QUOTE = 60  # characters
_SECRET = re.compile(
    r"-----BEGIN|LS0tLS1CRUdJT"  # PEM, also in base64
    r"|:[^\s/@]*@"  # a password in a URL
    r"|(key|pass|password|secret|token|sas_url)\w*[\"']?\s*[=:]",
    re.IGNORECASE,
)


class InvalidValueError(ValueError):
    """A value cannot be parsed.

    The message gives the cause and what to type. The caller adds the option's name and the value.
    """


class AmbiguousValueError(InvalidValueError):
    """A value has several plausible meanings, so the operator must choose."""


def quote(text: str) -> str:
    """Return an operator's input in quotes, escaped and shortened to fit in a message.

    Messages go to the status and the logs, so credentials that were pasted in the wrong place are
    left out. The search reaches past the quoted part, which may end within a password.
    """
    if _SECRET.search(text, 0, 10 * _LONGEST_QUOTE):
        return "(not shown)"
    return repr(text if len(text) <= _LONGEST_QUOTE else f"{text[:_LONGEST_QUOTE]}...")
