"""Look up status messages in the table of reasons."""

from __future__ import annotations

import functools
import re

import status_reasons

from cluster.status import messages

SEPARATOR = "; "


@functools.cache
def pattern(message: str) -> re.Pattern[str]:
    return re.compile(".*".join(map(re.escape, message.split("…"))), re.DOTALL)


def is_listed(state: messages.State, message: str) -> bool:
    """Return whether the table lists the message, or each of its parts, under this state."""
    listed = [pattern(each) for each in status_reasons.REASONS[state.value].messages]
    return any(each.fullmatch(message) for each in listed) or all(
        any(each.fullmatch(part) for each in listed) for part in message.split(SEPARATOR)
    )
