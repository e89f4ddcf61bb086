"""Turns `extra-settings` into entries of the configuration file for one etcd binary.

etcd ignores an unknown name in its configuration file, so a test start cannot reveal one. But it
rejects a known name with a value of the wrong type, and its error names the right type. This
module uses that error to ask the binary about each setting, which works for any release.
"""

from __future__ import annotations

import functools
import pathlib
import re
import tempfile

import errors
from cluster.model import versions
from etcd.server import service
from etcd.server.config import Entries
from machine import processes
from values import extra_settings
from values.extra_settings import ExtraSettings

# etcd exits at the invalid URL if it has accepted the rest, so it never starts.
_PROBE = 'listen-peer-urls: "invalid"\n{name}: [[0]]\n'
_WRONG_TYPE = re.compile(r"Go struct field \S*\.([\w-]+) of type (\S+?)[.\"]*(?:\s|\}|$)")
_TERM = re.compile(r"([0-9]{1,18}(?:\.[0-9]{1,9})?)(ns|us|µs|ms|s|m|h)")
_NANOSECONDS = {"ns": 1, "us": 1e3, "µs": 1e3, "ms": 1e6, "s": 1e9, "m": 60e9, "h": 3600e9}
_BOOLEANS = {
    **dict.fromkeys(("true", "1", "yes", "on"), True),
    **dict.fromkeys(("false", "0", "no", "off"), False),
}


def resolve(program: pathlib.Path, settings: ExtraSettings) -> Entries:
    """Return each setting under the name that this binary reads, with a value of its type.

    Raises:
        errors.SettingError: the binary lacks a setting, or a value has the wrong type.
        errors.ToolError: the binary cannot be run.
    """
    problems: list[str] = []
    if unknown := ", ".join(find_unknown(program, settings)):
        version = versions.dotted(service.version(program))
        problems.append(f"etcd {version} has no setting {unknown} in its configuration file")
    entries: list[tuple[str, str | float | bool]] = []
    for name, value in settings:
        if found := _look_up(program, name):
            try:
                entries.append((found[0], _convert(*found, value)))
            except errors.SettingError as error:
                problems.append(str(error))
    if problems:
        raise errors.SettingError("; ".join(problems))
    return tuple(entries)


def find_unknown(program: pathlib.Path, settings: ExtraSettings) -> list[str]:
    """Return the names that this binary knows in neither spelling.

    Raises:
        errors.ToolError: the binary cannot be run.
    """
    return [name for name, _ in settings if _look_up(program, name) is None]


def _look_up(program: pathlib.Path, name: str) -> tuple[str, str] | None:
    """Return the spelling and the Go type of a setting, or None if the binary lacks it."""
    spellings = (name, extra_settings.EXPERIMENTAL + name)
    binary = program.resolve()  # Each release has its own folder, so this identifies it.
    return next(((each, kind) for each in spellings if (kind := _ask_type(binary, each))), None)


@functools.cache
def _ask_type(program: pathlib.Path, name: str) -> str:
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as probe:
        probe.write(_PROBE.format(name=name))
        probe.flush()
        command = [str(program), "--config-file", probe.name]
        done = processes.run_tool(command, environment=service.environment())
    output = done.stdout + done.stderr
    if found := _WRONG_TYPE.search(output):
        # Go also matches its own field names, such as ClientAutoTLS, in any case.
        return found[2] if found[1] == name else ""
    if "listen-peer-urls" not in output:
        raise errors.ToolError(f"Cannot ask etcd whether it has the setting {name}", output)
    return ""


def _convert(name: str, kind: str, text: str) -> str | float | bool:
    if kind == "time.Duration":
        return _nanoseconds(name, text)
    if kind == "bool":
        if text.lower() not in _BOOLEANS:
            raise errors.SettingError(f"{name} must be true or false")
        return _BOOLEANS[text.lower()]
    if re.fullmatch(r"u?int\d*", kind):
        if not re.fullmatch(r"-?[0-9]{1,20}", text):
            raise errors.SettingError(f"{name} must be a whole number")
        return int(text)
    if kind != "string":
        raise errors.SettingError(f"{name} is of the type {kind}, which the charm cannot set")
    return text


def _nanoseconds(name: str, text: str) -> int:
    """Return a duration as the file needs it. A small number is refused: it may mean seconds."""
    if re.fullmatch(r"0|[1-9][0-9]{6,18}", text):
        return int(text)
    compact = text.replace(" ", "")
    if not compact or _TERM.sub("", compact):
        raise errors.SettingError(f"{name} must be a duration with a unit, such as 500ms or 30s")
    return round(sum(float(count) * _NANOSECONDS[unit] for count, unit in _TERM.findall(compact)))
