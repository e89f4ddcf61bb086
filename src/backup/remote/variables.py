"""Parse the field `environment` of the `rclone-config` secret.

It may be written like a shell file, with `export`, quotes and comments. Nothing is executed or
expanded. Without `export` or quotes, characters such as `$` are part of the value.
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
_NEEDS_SHELL = "needs a shell, which the charm does not run. Write the value in single quotes"


def parse(text: str) -> tuple[tuple[str, str], ...]:
    """Return the name and the value of each variable.

    Raises:
        RemoteError: of kind CONFIG. It never quotes the line, which may hold a password.
    """
    found: list[tuple[str, str]] = []
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        if not line or line.startswith("#"):
            continue
        match = _ASSIGNMENT.fullmatch(line)
        value = _read_value(match[3], exported=bool(match[1])) if match else ""
        if not match or not value or "\0" in value:
            problem = _NEEDS_SHELL if value is None else f"must be {FORM}"
            raise RemoteError(
                Kind.CONFIG, f"line {number} of the environment field of rclone-config {problem}"
            )
        found.append((match[2], value))
    return tuple(found)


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
