"""Find the slips in an rclone configuration, and correct them where that is safe.

rclone ignores an option that it does not know, and takes ordinary quotes as part of a value. Both
end in an error from the store that does not mention the configuration.

A configuration with such a slip may also work, and have backups in the place that it really names.
So it is corrected only if rclone is certain to reject it (`is_unusable`). Otherwise it is used as
it was typed, and `find_slip` names the slip. No message quotes a value, which may be a secret.
"""

from __future__ import annotations

import difflib
import re
from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Sequence

_SECTION = re.compile(r"\[(.*)\]")
_OPTION = re.compile(r"(?:export\s+)?([\w-]+)\s*[=:]\s*(.*)")
_QUOTED = re.compile(r"""(?:"([^"]*)"|'([^']*)'|\u201c([^"]*)\u201d)[,;]?(?:\s+[#;].*)?""")
_COMMENT = re.compile(r"\s[#;].*")
_RARE_SYNTAX = re.compile(r'^[ \t]*"|"""|`|%\(', re.MULTILINE)
"""rclone's own quotes and substitutions, which this module does not interpret."""
_RCLONE_QUOTES = ("`", '"""')
_TYPE = re.compile(r"[a-z0-9 ]+")
_WRAPPERS = ("alias", "cache", "chunker", "compress", "crypt", "hasher")
_KEYS = ("access_key_id", "secret_access_key")
_PUBLIC = ("type", "provider", "endpoint", "region", "env_auth")
"""Options whose value has no spaces, so a comment that follows it can safely be removed."""
_REQUIRED = ("type", "account", "host", "url", "remote", "password")
"""Options without which their backend fails, so that correcting the name cannot break it."""
_UNQUOTED = (*_PUBLIC, *_REQUIRED, *_KEYS, "session_token", "pass", "password2")
"""Options whose value never starts and ends with a quote. rclone stores passwords in base64."""
_S3_NAMES = {
    "access_key_id": ("aws_access_key_id", "access_key"),
    "secret_access_key": ("aws_secret_access_key", "secret_key"),
    "session_token": ("aws_session_token",),
    "env_auth": (),
    "endpoint": ("endpoint_url", "aws_endpoint_url"),
    "region": ("aws_region", "aws_default_region", "region_name"),
}
"""rclone's options for S3, and their names in AWS's tools, s3cmd and the s3 relation."""
_SIMILAR = 0.85  # `sts_endpoint`, a real option, is 0.8 like `endpoint`


class _Option(msgspec.Struct):
    line: int
    name: str
    value: str


def is_unusable(text: str, remotes: Sequence[str]) -> bool:
    """Return True only if rclone is certain to reject a remote, whatever the store would accept.

    `remotes` is `RemoteSettings.remote_names`.
    """
    lines = (line.strip() for line in text.split("\n"))
    sections = _read_sections([line for line in lines if not line.startswith("export")])
    for remote in remotes:
        if not _is_understood(text, remote):
            return False
        values = _values(sections.get(remote, []))
        if _is_rejected(values):
            return True
        if values["type"] not in _WRAPPERS:  # Any other type ignores the option `remote`.
            return False
    return False


def correct(text: str) -> str:
    """Return a configuration without stray quotes, comments, indents and other tools' names."""
    lines = [line.strip() for line in re.split("[\r\n]", text)]
    for options in _read_sections(lines).values():
        missing = set(_REQUIRED) - _values(options).keys()
        for option in options:
            if option.name.lower() in missing:
                option.name = option.name.lower()
        _clean_values(options)
        if _values(options).get("type") == "s3":
            _rename_for_s3(options)
            _clean_values(options)
        for option in options:
            name, _, value = lines[option.line].partition("=")
            if (name.strip(), value.strip()) != (option.name, option.value):
                lines[option.line] = f"{option.name} = {option.value}"
    return "\n".join(lines)


def find_slip(text: str, remote: str) -> str:
    """Return what rclone probably reads differently than the operator meant it, or ""."""
    typed = _read_section(text, remote) or []
    meant = {option.line: option for option in _read_section(correct(text), remote) or []}
    where = f"the section [{remote}] of rclone-config"
    for option in typed:
        corrected = meant.get(option.line, option)
        if corrected.name != option.name:
            return f"{where} has the unknown option {option.name}. Write {corrected.name}"
        if corrected.value != option.value and not option.value.startswith(_RCLONE_QUOTES):
            return f"{where} has quotes or a comment in the value of {option.name}. Remove them"
    return find_problem(text, remote) if _is_understood(text, remote) else ""


def find_problem(text: str, remote: str) -> str:
    """Return a slip in a section that `correct` cannot correct, or ""."""
    options = _read_section(text, remote)
    if options is None:
        return ""
    values = _values(options)
    where = f"the section [{remote}] of rclone-config"
    if not values.get("type"):
        return f"{where} has no type. Add a line such as `type = s3`"
    if values["type"] != "s3":
        return ""
    keys = () if _uses_environment(values) else _KEYS
    for missing in (name for name in (*keys, "endpoint") if not values.get(name)):
        for name in values.keys() - {missing, *_S3_NAMES[missing]}:
            if difflib.get_close_matches(name, (missing, *_S3_NAMES[missing]), 1, _SIMILAR):
                return f"{where} has the unknown option {name}. Write {missing}"
        if missing in keys and any(map(values.get, keys)):
            return f"{where} has no {missing}. Give both access_key_id and secret_access_key"
    return ""


def _is_understood(text: str, remote: str) -> bool:
    """Return whether rclone reads the section as this module does. `[a.b]` inherits from `[a]`."""
    return "." not in remote and not _RARE_SYNTAX.search(text)


def _is_rejected(values: dict[str, str]) -> bool:
    """Return whether rclone rejects a remote with these options before it sends any request."""
    backend = values.get("type", "")
    if backend == "crypt":
        return not values.get("password")
    if backend == "s3":
        keys = [name for name in _KEYS if values.get(name)]
        lacks_key = len(keys) == 1 and values.get("env_auth", "") in ("", "false")
        return lacks_key or _QUOTED.fullmatch(values.get("endpoint", "")) is not None
    return not _TYPE.fullmatch(backend)


def _read_section(text: str, remote: str) -> list[_Option] | None:
    return _read_sections([line.strip() for line in re.split("[\r\n]", text)]).get(remote)


def _read_sections(lines: list[str]) -> dict[str, list[_Option]]:
    sections: dict[str, list[_Option]] = {}
    options: list[_Option] = []
    for number, line in enumerate(lines):
        if heading := _SECTION.fullmatch(line):
            options = sections.setdefault(heading[1].strip(), [])
        elif option := _OPTION.fullmatch(line):
            options.append(_Option(number, option[1], option[2]))
    return sections


def _values(options: list[_Option]) -> dict[str, str]:
    return {option.name: option.value for option in options}


def _uses_environment(values: dict[str, str]) -> bool:
    return values.get("env_auth", "").lower() in ("true", "t", "1")


def _clean_values(options: list[_Option]) -> None:
    for option in options:
        if option.name in _UNQUOTED and (quoted := _QUOTED.fullmatch(option.value)):
            option.value = "".join(filter(None, quoted.groups()))
        elif option.name in _PUBLIC:
            option.value = _COMMENT.sub("", option.value).strip()
        if option.name == "type":
            option.value = option.value.lower()


def _rename_for_s3(options: list[_Option]) -> None:
    """Give options rclone's names, unless that could change a configuration that works."""
    values = _values(options)
    for name, others in _S3_NAMES.items():
        is_credential = name not in _PUBLIC
        if values.get(name) or (is_credential and _uses_environment(values)):
            continue
        for option in options:
            if option.name.lower().replace("-", "_") in (name, *others):
                option.name = name
