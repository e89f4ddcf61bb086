"""Split text into words as a shell does. Nothing is executed or expanded."""

from __future__ import annotations

import re

_QUOTED = r"""'([^']*)'|"((?:\\.|[^"\\])*)\""""
_WORD = re.compile(rf"""(?<!\S)(?P<comment>#[^\n]*)|(?:[^\s'"\\]|\\.|{_QUOTED})+|\S|\n""")
_PART = re.compile(rf"""{_QUOTED}|\\(.)|['"\\]""")
_ESCAPE = re.compile(r'\\([$`"\\])')


def scan(text: str) -> list[re.Match[str]]:
    """Return the words as they were typed, without comments.

    A line break is a word too, and so is a quotation mark that is not closed.
    """
    return [word for word in _WORD.finditer(text) if not word["comment"]]


def unquote(word: str) -> str:
    """Return a word without its quotes and escapes. Raise ValueError if a quote is not closed."""

    def replace(part: re.Match[str]) -> str:
        single, double, escaped = part.groups()
        if part.lastindex is None:
            raise ValueError("a quotation mark is not closed")
        return single or escaped or _ESCAPE.sub(r"\1", double or "")

    return _PART.sub(replace, word)


def is_quoted(word: str) -> bool:
    """Return whether one pair of quotes encloses the whole word."""
    return re.fullmatch(_QUOTED, word) is not None


def needs_shell(word: str) -> bool:
    """Return whether a shell would expand a part of the word, or read it as more than one word."""

    def keep_active(part: re.Match[str]) -> str:
        if part.lastindex is None:
            return part[0]
        return "".join(re.findall("[$`]", _ESCAPE.sub("", part[2] or "")))

    return re.search(r"""[\s$`'"\\;&|<>()]""", _PART.sub(keep_active, word)) is not None
