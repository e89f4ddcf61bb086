"""Parse the field `environment` of the `rclone-config` secret.

It may be written like a shell file, with `export`, quotes and comments. Nothing is executed or
expanded. Without `export` or quotes, characters such as `$` are part of the value. So are
spaces, unless another variable follows them.
"""

from __future__ import annotations

import re

from backup.remote.error_map import Kind, RemoteError

NAME = re.compile(r"(?:AWS|AZURE|GOOGLE|OS)_[A-Z0-9_]+")
"""Matches the variables that rclone's backends read."""
FORM = "NAME=value, where NAME starts with AWS_, AZURE_, GOOGLE_ or OS_"
_ASSIGNMENT = re.compile(rf"(export\s+)?({NAME.pattern})\s*=(.*)")
_QUOTED = re.compile(r"""(?:'([^']*)'|"((?:[^"\\]|\\.)*)")(?:\s+#.*)?""")
_ESCAPE = re.compile(r'\\([$`"\\])')
_NEXT_OR_COMMENT = re.compile(r"\s#|[;,]?\s(?=(?:export\s+)?[A-Z]+_[A-Z0-9_]+=)")
_FIRST_QUOTED = re.compile(rf"[^=]*=(?:\s*{_QUOTED.pattern})?")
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
    """Return the assignments in a line. It is never split inside quotes or a comment."""
    parts: list[str] = []
    start = 0
    while first := _FIRST_QUOTED.match(line, start):
        separator = _NEXT_OR_COMMENT.search(line, first.end())
        if not separator or separator[0].endswith("#"):
            break
        parts.append(line[start : separator.start()])
        start = separator.end()
    return [*parts, line[start:]]


def _read_assignment(text: str, *, exported: bool) -> tuple[str, str]:
    """Return the name and the value. Raise ValueError with the end of a sentence."""
    match = _ASSIGNMENT.fullmatch(text)
    if not match or "\0" in text:
        raise ValueError(f"must be {FORM}")
    value = _read_value(match[3], exported=exported or bool(match[1]))
    if value is None:
        raise ValueError(_NEEDS_SHELL)
    if not value:
        raise ValueError(f"gives {match[2]} an empty value. Set a value, or remove the variable")
    return match[2], value


def _read_value(text: str, *, exported: bool) -> str | None:
    """Return the value that the text after `=` stands for, or None if only a shell can tell."""
    quoted = _QUOTED.fullmatch(text.strip())
    if not quoted:
        value = re.split(r"\s#", text, maxsplit=1)[0].strip()
        return None if exported and re.search(r"""[\s$`'"\\;&|<>()]""", value) else value
    single, double = quoted.groups()
    if double is None:
        return single
    return None if re.search("[$`]", _ESCAPE.sub("", double)) else _ESCAPE.sub(r"\1", double)
