"""Parse the field `environment` of the `rclone-config` secret.

It may be written like a shell file, with `export`, quotes and comments. Nothing is executed or
expanded. Without `export` or quotes, characters such as `$` are part of the value. So are
spaces, unless another variable follows them.
"""

from __future__ import annotations

import re

from backup.remote.error_map import Kind, RemoteError
from values import shell_words

NAME = re.compile(r"(?:AWS|AZURE|GOOGLE|OS)_[A-Z0-9_]+")
"""Matches the variables that rclone's backends read."""
FORM = "NAME=value, where NAME starts with AWS_, AZURE_, GOOGLE_ or OS_"
_ASSIGNMENT = re.compile(rf"(export\s+)?({NAME.pattern})\s*=(.*)")
_NEXT = re.compile(r"(?<=\s)(?:export\s+)?[A-Z]+_[A-Z0-9_]+=")
_NEEDS_SHELL = "needs a shell, which the charm does not run. Write the value in single quotes"


def parse(text: str) -> tuple[tuple[str, str], ...]:
    """Return the name and the value of each variable.

    Raises:
        RemoteError: of kind CONFIG. It never quotes the line, which may hold a password.
    """
    found: list[tuple[str, str]] = []
    for number, text_line in enumerate(text.splitlines(), 1):
        # Files that were joined can have a byte order mark on any line.
        line = text_line.removeprefix("\ufeff").strip()
        if not line or line.startswith("#"):
            continue
        try:
            exported = line.startswith("export")
            found += [_read_assignment(each, exported=exported) for each in _split(line)]
        except ValueError as error:
            raise RemoteError(
                Kind.CONFIG, f"line {number} of the environment field of rclone-config {error}"
            ) from error
    return tuple(found)


def _split(line: str) -> list[str]:
    """Return the assignments in a line, without a comment. It is never split inside quotes."""
    parts: list[str] = []
    start = end = 0
    for word in shell_words.scan(line):
        if _NEXT.match(line, word.start()) and line[start:end] != "export":
            parts.append(re.sub("[;,]$", "", line[start:end]))
            start = word.start()
        end = word.end()
    return [*parts, line[start:end]]


def _read_assignment(text: str, *, exported: bool) -> tuple[str, str]:
    """Return the name and the value. Raise ValueError with the end of a sentence."""
    match = _ASSIGNMENT.fullmatch(text)
    if not match or "\0" in text:
        raise ValueError(f"must be {FORM}")
    value = match[3].strip()
    if exported or match[1] or shell_words.is_quoted(value):
        if shell_words.needs_shell(value):
            raise ValueError(_NEEDS_SHELL)
        value = shell_words.unquote(value)
    if not value:
        raise ValueError(f"gives {match[2]} an empty value. Set a value, or remove the variable")
    return match[2], value
