"""The tables and JSON lists that several commands on backups return."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from backup.catalog import manifest
from backup.pitr.history import ArchivedChange
from commands.framework.result import CommandResult
from etcd.admin import formatting

_USUAL_DELAY = 5.0  # seconds; a running archiver dates a write to about a second
_LATE_NOTE = (
    "A change with two times was written between them, while the archiver was not watching. To "
    "choose a point among such changes, give a revision instead of a time."
)


def changes_result(
    changes: Sequence[ArchivedChange], text: str, results: Mapping[str, str]
) -> CommandResult:
    """Return a table of archived changes, and then `text`."""
    rows = [
        (str(each.revision), _format_period(each), _describe_change(each), decode_key(each.key))
        for each in changes
    ]
    records = [
        {
            "revision": str(each.revision),
            "at": manifest.format_time(each.at),
            "not-before": manifest.format_time(each.at - each.delay),
            "what": _describe_change(each),
            "key": decode_key(each.key),
        }
        for each in changes
    ]
    lines = [formatting.format_table(("REVISION", "TIME", "CHANGE", "KEY"), rows)]
    lines += [formatting.wrap(_LATE_NOTE)] if any(map(_is_late, changes)) else []
    return CommandResult("\n".join([*lines, formatting.wrap(text)]), records, results, "changes")


def _is_late(change: ArchivedChange) -> bool:
    return change.delay > _USUAL_DELAY


def _format_period(change: ArchivedChange) -> str:
    until = manifest.format_time(change.at)
    since = manifest.format_time(change.at - change.delay)
    return f"{since}..{until}" if _is_late(change) else until


def _describe_change(change: ArchivedChange) -> str:
    return "delete" if change.deleted else "put"


def decode_key(key: bytes) -> str:
    """Return a key as text, with escapes for bytes that are not UTF-8."""
    return key.decode(errors="backslashreplace")
