"""Values that must be one of a few words."""

from __future__ import annotations

from typing import TYPE_CHECKING

from values import durations
from values.invalid import InvalidValueError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


def parse(text: str, choices: Mapping[str, Sequence[str]]) -> str:
    """Return the canonical spelling of a choice. Letter case and spaces are ignored.

    `choices` maps each canonical spelling to its aliases. `off` stands for every word that turns
    a feature off.

    Raises:
        InvalidValueError: the text matches no choice.
    """
    wanted = "".join(text.split()).lower()
    for choice, aliases in choices.items():
        spellings = [spelling.lower() for spelling in (choice, *aliases)]
        if wanted in spellings or ("off" in spellings and durations.is_off(wanted)):
            return choice
    *others, last = (choice or "an empty value" for choice in choices)
    raise InvalidValueError(f"Use {', '.join(others)} or {last}")
