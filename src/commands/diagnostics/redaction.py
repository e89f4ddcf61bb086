"""Remove clients' keys and values, and all secrets, from the text of a support report.

etcd logs whole requests, for example the slow ones. Its log is therefore filtered by a list of the
fields that are known to be safe, so that a field of a future release is left out. In other text,
data from clients always appears in quotes, so quoted text is removed.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from backup import keeper_files
from backup.remote.credentials import REDACTED
from machine import untrusted
from machine.untrusted import InputError

_SAFE_FIELD = re.compile(
    r"level|ts|caller|logger|msg|error|reason|took|duration|timeout|stacktrace|path|address"
    r"|from|to|leader|name|signal|remote-addr|server-name|stream-(reader|writer)-type"
    r"|start time|time spent|remote|response type"
    r"|[a-z-]+-(ids?|urls?|version|size|size-in-use|duration|interval|timeout|dir|path)"
)
"""Fields of etcd's log that hold no text from clients. Numbers and booleans are always kept."""
_JOURNAL_PREFIX = re.compile(r"\d{4}-[\d:TZ+-]+ [\w.()-]+\[\d+\]: ")
_CRASH = re.compile(r"(panic: |fatal error: |goroutine \d+ \[).*|\s+\S+\.go:\d+( \+0x[0-9a-f]+)?")
_INLINE_OPTIONS = re.compile(r",[a-z0-9_]+=.*")  # of an rclone path, as in `:s3,key=...:bucket`
_FULL_DATABASE = re.compile(r"(Database is full): .*")  # this status lists key prefixes
_QUOTED = re.compile(r""""(?:[^"\\\n]|\\.)*"?|(?<!\w)b?'(?:[^'\\\n]|\\.)*'?""")
_SOURCE_LINE = re.compile(r'File "/[\w./-]+\.py", line \d+, in [\w<>]+$')
_HARMLESS = re.compile(r"|https://[\w.:\[\]-]+|[a-z-]*etcd[a-z-]*[-/]\d+")
_HOOK_NAME = re.compile(r'(?<= )"([a-z-]+)"(?= hook\b)')  # in the messages of the Juju agent
_HEX_DUMP = re.compile(r"(?<=\(hex\))[0-9a-f]+")  # bbolt's damage reports print keys in hex


def clean_message(text: str) -> str:
    """Return a status or a log without the parts that may come from clients."""
    return "\n".join(map(_clean_line, text.split("\n")))


def _clean_line(line: str) -> str:
    def replace(quoted: re.Match[str]) -> str:
        return quoted[0] if _HARMLESS.fullmatch(quoted[0].strip("\"'")) else REDACTED

    source = _SOURCE_LINE.search(line)  # a traceback's file names are worth keeping
    line, kept = (line[: source.start()], source[0]) if source else (line, "")
    line = _HOOK_NAME.sub(r"\1", line) if " juju.worker." in line else line
    line = _HEX_DUMP.sub(REDACTED, _FULL_DATABASE.sub(rf"\1: {REDACTED}", line))
    return untrusted.printable(_QUOTED.sub(replace, line), len(line) + 2000) + kept


def clean_record(value: Any) -> Any:
    """Return JSON data with `clean_message` applied to each string."""
    if isinstance(value, dict):
        return {name: clean_record(each) for name, each in value.items()}  # pyright: ignore
    if isinstance(value, (list, tuple)):
        return [clean_record(each) for each in value]  # pyright: ignore
    return clean_message(value) if isinstance(value, str) else value


def clean_etcd_log(text: str) -> str:
    """Return etcd's log, in which each entry has only its safe fields."""
    return "\n".join(map(_clean_etcd_line, text.split("\n")))


def _clean_etcd_line(line: str) -> str:
    source = _JOURNAL_PREFIX.match(line)
    start = source[0] if source else ""
    if start.endswith("systemd[1]: ") or _CRASH.fullmatch(line, len(start)):
        return _clean_line(line)
    try:
        entry = untrusted.json_object(line[len(start) :])
    except InputError:  # for example, a piece of an entry that was too long for the journal
        return line and start + REDACTED
    safe = {
        name: clean_record(value) if _is_safe(name, value) else REDACTED
        for name, value in entry.items()
    }
    return start + json.dumps(safe)


def _is_safe(name: str, value: Any) -> bool:
    return isinstance(value, (int, float)) or bool(_SAFE_FIELD.fullmatch(name))


def clean_option(value: Any) -> Any:
    """Return a charm option's value without any credentials in the path of a remote."""
    is_path = isinstance(value, str) and ":" in value
    return _INLINE_OPTIONS.sub(f",{REDACTED}", value) if is_path else value


def read_secrets() -> Iterator[str]:
    """Yield the credentials of the remotes and the backup signing keys that this unit holds."""
    stored = keeper_files.SECRETS.read()
    yield from (key.value for key in stored.keys.keys)
    for settings in filter(None, (stored.remote, stored.chosen, stored.copy)):
        yield from settings.secrets
