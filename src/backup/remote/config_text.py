"""Read and write the text of an rclone configuration. No other module knows its syntax.

rclone gets only text from `write`, so it cannot read a line differently than the charm did.
`configparser` would: it joins indented lines, changes the case of names, and knows neither of
rclone's quotes. No message quotes a line, because any line may be part of a secret.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

import msgspec

from backup.remote.error_map import Kind, RemoteError

type Sections = Mapping[str, Mapping[str, str]]
"""The options of each remote, by the remote's name."""

NO_SECTION = "DEFAULT"
"""rclone's name for the lines above the first heading. It applies them to no remote."""
_HEADING = re.compile(r"\[([^\]]+)\](?:\s*[#;].*)?")
_OPTION = re.compile(r"([^=:]+)[=:](.*)")
_RCLONE_QUOTES = ("`", '"""')


class ConfigLine(msgspec.Struct, frozen=True):
    """One `name = value` of a configuration.

    Attributes:
        line: the line's number, from 1.
        literal: the value was in rclone's own quotes, such as backticks, so it is meant exactly.
    """

    line: int
    section: str
    name: str
    value: str
    literal: bool


def read_options(text: str) -> list[ConfigLine]:
    """Return the options in their order.

    Raises:
        RemoteError: of kind CONFIG.
    """
    options: list[ConfigLine] = []
    section = NO_SECTION
    for number, typed in enumerate(re.split(r"\r\n?|\n", text), 1):
        line = typed.removeprefix("\ufeff").strip()  # Joined files have several byte order marks.
        if not line or line.startswith(("#", ";")):
            continue
        if heading := _HEADING.fullmatch(line):
            section = heading[1].strip()
        elif option := _read_option(line, number, section):
            options.append(option)
        else:
            raise RemoteError(
                Kind.CONFIG,
                f"line {number} of rclone-config is neither [NAME] nor NAME = VALUE. Each value "
                r"must be on one line: write the line breaks of a PEM key as \n",
            )
    return options


def _read_option(line: str, number: int, section: str) -> ConfigLine | None:
    match = _OPTION.fullmatch(line)
    if not match or not (name := match[1].strip().strip('"`')):
        return None
    value = match[2].strip()
    for quote in _RCLONE_QUOTES:
        if value.startswith(quote):
            value, closed, _ = value.removeprefix(quote).rpartition(quote)
            return ConfigLine(number, section, name, value, literal=True) if closed else None
    return ConfigLine(number, section, name, value, literal=False)


def group(options: Iterable[ConfigLine]) -> Sections:
    """Return the options by section. As in rclone, `[a.b]` inherits the options of `[a]`."""
    sections: dict[str, dict[str, str]] = {}
    for option in options:
        sections.setdefault(option.section, {})[option.name] = option.value
    for name in sorted(sections, key=len):
        sections[name] = sections.get(name.rpartition(".")[0], {}) | sections[name]
    return sections


def read(text: str) -> Sections:
    """Return the sections of a configuration. Raise RemoteError like `read_options`."""
    return group(read_options(text))


def write(sections: Sections) -> str:
    """Return the text of a configuration. No value may contain a line break."""
    return "\n".join(
        f"[{section}]\n" + "".join(f"{name} = {_quote(value)}\n" for name, value in each.items())
        for section, each in sections.items()
    )


def _quote(value: str) -> str:
    return f"`{value}`" if value.startswith(_RCLONE_QUOTES) or value != value.strip() else value
