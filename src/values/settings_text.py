"""Splits a text into the names and values of etcd settings.

The text may be flags, YAML, or lines from an environment file, a systemd unit, a pod manifest or
kubeadm's `extraArgs`. A text that a released charm accepted must keep its meaning, because other
values would restart etcd at a refresh.
"""

from __future__ import annotations

import re
import textwrap
from typing import NamedTuple, cast

import yaml

from values import shell_words
from values.invalid import InvalidValueError, quote

EXAMPLE = 'Give flags such as "--max-wals=10", or YAML such as "max-wals: 10"'
_COMMENT_LINE = re.compile(r"^[ \t]*(?:[#;]|```).*$", re.MULTILINE)
_CONTINUATION = re.compile(r"\\[ \t]*$\n?", re.MULTILINE)
_HEADING = re.compile(r"^[ \t-]*(?:command|args|env|extraArgs):[ \t]*$", re.MULTILINE)
_NAME_VALUE_ITEM = re.compile(r"^[ \t]*- name: *(\S+)[ \t]*(?:#.*)?\n[ \t]*value:", re.MULTILINE)
_YAML = re.compile(r"[{]|---\s|[\"']?[\w-]+[\"']?\s*:")
_SYSTEMD = re.compile(
    r"^[ \t]*(?:\[(?:Unit|Service|Install)\]|Environment *=|ExecStart *=)", re.MULTILINE
)
_OTHER_DIRECTIVE = re.compile(r"^[ \t]*([A-Z][A-Za-z]+) *=.*$", re.MULTILINE)
_FILLER = re.compile(r"\n|-|export|(?:/[^=]*/)?etcd")
"""Words that may come before a setting, such as the dash of a list item and the program."""
_FLAG = re.compile(r"--?[A-Za-z]")


class Entries(NamedTuple):
    """The names and values as they were typed, and a message for each part that is no setting."""

    pairs: list[tuple[str, str]]
    problems: list[str]


def split(text: str) -> Entries:
    """Return the entries of a text. Raise InvalidValueError if it cannot be read at all."""
    text = text.removeprefix("\ufeff").replace("\N{NO-BREAK SPACE}", " ")
    text = _COMMENT_LINE.sub("", re.sub(r"\r\n?", "\n", text))
    if re.search(r"^apiVersion:", text, re.MULTILINE):
        raise InvalidValueError("Give only the manifest's lines under command or extraArgs")
    text = _NAME_VALUE_ITEM.sub(r"\1:", _HEADING.sub("", text))
    return _split_yaml(text) if _YAML.match(text.lstrip()) else _split_flags(text)


def _split_yaml(text: str) -> Entries:
    # An option's value is stripped, so the first line of an indented block has lost its indent.
    first, _, rest = text.partition("\n")
    root = _compose(text) or _compose(f"{first}\n{textwrap.dedent(rest)}")
    if not isinstance(root, yaml.MappingNode):
        raise InvalidValueError(f"It is not valid YAML. {EXAMPLE}")
    found = Entries([], [])
    for key, value in root.value:
        name = str(key.value) if isinstance(key, yaml.ScalarNode) else ""
        items = value.value if isinstance(value, yaml.SequenceNode) else [value]
        if not all(isinstance(item, yaml.ScalarNode) for item in items):
            found.problems.append(f"{quote(name)} has nested settings, which are not supported")
            items = []
        found.pairs.append((name, ",".join(item.value.strip() for item in items)))
    return found


def _compose(text: str) -> object:
    """Return the YAML node, or None. Values stay text, so that YAML cannot turn `010` into 8."""
    try:
        return cast("object", yaml.compose(text, yaml.BaseLoader))  # pyright: ignore[reportUnknownMemberType]
    except (yaml.YAMLError, RecursionError):
        return None


def _split_flags(text: str) -> Entries:
    """Read `--name=value`, `--name value`, `--name`, `NAME=value` and `NAME = value`."""
    found = Entries([], [])
    text, is_unit = _SYSTEMD.subn("", _CONTINUATION.sub(" ", text))
    if is_unit and (directives := _OTHER_DIRECTIVE.findall(text)):
        names = ", ".join(dict.fromkeys(directives))
        found.problems.append(f"Remove {names}: the charm writes the systemd unit")
        text = _OTHER_DIRECTIVE.sub("", text)
    words = _split_words(text)
    stray: list[str] = []
    while words:
        word = words.pop(0)
        if _FILLER.fullmatch(word):
            continue
        if "=" not in word and words and words[0].startswith("="):
            word += words.pop(0)
            if word.endswith("=") and words and words[0] != "\n":
                word += words.pop(0)
        name, equals, value = word.partition("=")
        if equals:
            if not value and words and not re.search("^-|^export$|[=\n]", words[0]):
                value = words.pop(0)
            found.pairs.append((name, value))
        elif name.startswith("-"):
            found.pairs.append((name, _take_flag_value(words)))
        else:
            stray.append(f"{quote(name)} has no value")
    found.problems.extend([*stray, EXAMPLE] if stray else [])
    return found


def _split_words(text: str) -> list[str]:
    """Return the words as a shell reads them, without comments. A line break is a word too."""
    try:
        return [shell_words.unquote(word[0]) for word in shell_words.scan(text)]
    except ValueError as error:
        raise InvalidValueError(f"A quotation mark is not closed. {EXAMPLE}") from error


def _take_flag_value(words: list[str]) -> str:
    """Remove and return the value of a flag without `=`. It may be the next item of a list."""
    while words and words[0] in ("\n", "-", "export"):
        words.pop(0)
    is_value = words and not _FLAG.match(words[0]) and not words[0].startswith("ETCD_")
    return words.pop(0) if is_value else "true"
