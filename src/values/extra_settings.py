"""Parses the option `extra-settings`: etcd settings that have no charm option of their own.

A setting is a name and a text. The name is etcd's, in lower case with hyphens and without the
prefix `experimental-`. Only the etcd binary knows whether it has the setting, under which of the
two spellings, and of which type. `etcd.server.known_settings` asks it.

The option's text may be flags, YAML, or lines from an environment file, a systemd unit, a pod
manifest or kubeadm's `extraArgs`. A text that a released charm accepted must keep its meaning,
because other values would restart etcd at a refresh.
"""

from __future__ import annotations

import fnmatch
import re
import shlex
import textwrap
from collections.abc import Collection, Iterable
from typing import NamedTuple, cast

import yaml

from values import shell_words
from values.invalid import InvalidValueError, quote

type ExtraSettings = tuple[tuple[str, str], ...]
"""Names and values, sorted by name."""

MAX_SETTINGS = 32
_MAX_NAMED = 5  # causes in a message, and settings in a cause
EXPERIMENTAL = "experimental-"
FEATURE_GATES = "feature-gates"
_NAME = re.compile(r"(?!.{61})[a-z][a-z0-9]*(?:-[a-z0-9]+)*")
_OTHER_NAMES = {
    "enable-lease-checkpoint": "lease-checkpoints",
    "enable-lease-checkpoint-persist": "lease-checkpoints",
    "LeaseCheckpoint": "lease-checkpoints",
    "LeaseCheckpointPersist": "lease-checkpoints",
    "listen-client-http-urls": "http-port",
    "listen-metrics-urls": "metrics-port",
    "debug": "log-level",
}
"""Settings and feature gates for which the charm has an option with another name."""
REFUSED = {
    "a change could lose or corrupt data": (
        *("force-new-cluster*", "unsafe-*", "v2-deprecation", "next-cluster-version-compatible"),
    ),
    "the charm supports only the v3 API": ("enable-v2*", "proxy*"),
    "the charm forms the cluster": ("name", "initial-cluster*", "discovery*"),
    "the charm manages TLS": (
        *("*tls*", "*cert*", "*key-file", "*ca-file", "*crl-file", "*transport-security"),
        *("cipher-suites", "*san-verification", "peer-allowed-*", "client-allowed-*"),
    ),
    "the charm manages addresses and sockets": ("*urls", "socket-*"),
    "the charm keeps all data in one directory, on the storage `data` if attached": ("*-dir",),
    "set by the charm": (
        *("config-file", "strict-reconfig-check", "pre-vote", "initial-corrupt-check"),
        *("enable-grpc-gateway", "compact-hash-check-enabled", "stop-grpc-service-on-defrag"),
        *("InitialCorruptCheck", "CompactHashCheck", "StopGRPCServiceOnDefrag"),
    ),
    "the charm supports only etcd's default": ("initial-election-tick-advance",),
    "available only as a flag, and the charm uses a configuration file": (
        *("raft-read-timeout", "raft-write-timeout"),
    ),
    "the charm reads etcd's log to detect faults": (
        *("logger", "log-output*", "log-format", "log-package-levels", "*log-rotation*"),
    ),
}
"""Why a setting or a feature gate is refused, with the patterns of the names."""
_ALLOWED = {
    "metrics": ("|basic|extensive", "basic or extensive"),
    "backend-bbolt-freelist-type": ("array|map", "array or map"),
    "bcrypt-cost": ("[4-9]|[12][0-9]|3[01]", "from 4 to 31"),
    "max-learners": ("[1-9][0-9]*", "at least 1, because each new unit joins as a learner"),
    "downgrade-check-time": (".*[1-9].*", "above 0, or a downgrade never ends"),
    "auth-token": (
        "|simple|jwt(,(sign-method|pub-key|priv-key)=[^,=]+|,ttl=[^,=]+[hms])+",
        "simple, or jwt with the parts sign-method, pub-key, priv-key and ttl (such as 10m)",
    ),
}
"""The pattern of a setting's values, and its description."""
_MISTAKES = {
    "[\u2018-\u201f]": "has curly quotes: use straight quotes",
    r"\$[\w{(]|\{\{|%[Hilmn]\b": "has a variable, which the charm does not expand",
    "^-[0-9]": "must not be negative",
    ";$": "must not end with a semicolon",
}
_SECOND_SETTING = re.compile(r"[,;\s](?:--\w|[\w-]+=)")
_HAVE_PARTS = ("auth-token", "feature-gates")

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


def parse(text: str, charm_options: Collection[str] = ()) -> ExtraSettings:
    """Return the settings in a text, in any of the forms above.

    `charm_options` are the names of the settings that have a charm option.

    Raises:
        InvalidValueError: the text is malformed, or has a setting or a value that is refused. The
            message names the first few causes.
    """
    pairs, problems = split_entries(text)
    found: dict[str, str] = {}
    for typed_name, typed in pairs:
        name = _canonical_name(typed_name)
        value = typed.rstrip(", ")
        value = value.lower() if value.lower() in ("true", "false") else value
        if not _NAME.fullmatch(name):
            hint = "" if name.isascii() else ": use plain hyphens and straight quotes"
            problems.append(f"{quote(typed_name)} is not the name of a setting{hint}")
        elif not value.isprintable():
            problems.append(f"The value of {name} must be printable text on one line")
        elif found.setdefault(name, value) != value:
            problems.append(f"{name} is given twice, with different values")
    gates = gate_names(found.get(FEATURE_GATES, ""))
    problems = [*_describe_refused([*found, *gates], charm_options), *problems]
    allowed = sorted(item for item in found.items() if not _refusal(item[0], charm_options))
    if len(allowed) > MAX_SETTINGS:
        problems.append(f"Give at most {MAX_SETTINGS} settings")
    problems += _list_value_problems(allowed)
    if problems:
        raise InvalidValueError(". ".join(list(dict.fromkeys(problems))[:_MAX_NAMED]))
    return tuple(allowed)


def to_text(settings: ExtraSettings) -> str:
    """Return the canonical spelling, which `parse` and `from_text` read back."""
    return " ".join(f"{name}={shlex.quote(value)}" for name, value in settings)


def from_text(text: str) -> ExtraSettings:
    """Return the settings in a result of `to_text`, even if `parse` has since become stricter."""
    words = (word.partition("=") for word in shlex.split(text))
    return tuple((name, value) for name, _, value in words)


def gate_names(value: str) -> list[str]:
    """Return the names in a value of `feature-gates`, such as `A=true,B=false`."""
    return [gate.partition("=")[0].strip() for gate in value.split(",") if gate.strip()]


def _canonical_name(typed: str) -> str:
    name = typed.lstrip("-").lower().removeprefix("etcd_").replace("_", "-")
    return name.removeprefix(EXPERIMENTAL)


def _describe_refused(names: Iterable[str], charm_options: Collection[str]) -> list[str]:
    """Return one message for each reason, with all the names that are refused for it."""
    by_reason: dict[str, list[str]] = {}
    for name in names:
        if reason := _refusal(name, charm_options):
            # The names of feature gates have not been checked.
            shown = name if _NAME.fullmatch(name.lower()) else quote(name)
            by_reason.setdefault(reason, []).append(shown)
    return [
        f"Remove {', '.join(group[:_MAX_NAMED])}: {reason}" for reason, group in by_reason.items()
    ]


def _refusal(name: str, charm_options: Collection[str]) -> str:
    """Return why a setting or a feature gate is refused, or "" if it is allowed."""
    if name in charm_options or name in _OTHER_NAMES:
        return f"set the option {_OTHER_NAMES.get(name, name)} instead"
    for reason, patterns in REFUSED.items():
        if any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns):
            return reason
    return ""


def _list_value_problems(settings: Iterable[tuple[str, str]]) -> list[str]:
    """Return a message for each setting whose value is unusable.

    A value of the wrong type is found by `etcd.server.known_settings`. A value that etcd rejects
    is found by the test start.
    """
    return [
        f"{name} {why}" for name, value in settings if (why := _find_value_problem(name, value))
    ]


def _find_value_problem(name: str, value: str) -> str:
    if name not in _HAVE_PARTS and _SECOND_SETTING.search(value):
        return "has another setting in its value: separate settings with spaces"
    for pattern, message in _MISTAKES.items():
        if re.search(pattern, value):
            return message
    if name in _ALLOWED and not re.fullmatch(_ALLOWED[name][0], value):
        return f"must be {_ALLOWED[name][1]}"
    return ""


class Entries(NamedTuple):
    """The names and values as they were typed, and a message for each part that is no setting."""

    pairs: list[tuple[str, str]]
    problems: list[str]


def split_entries(text: str) -> Entries:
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
