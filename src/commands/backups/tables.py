"""The tables and JSON lists that several commands on backups return."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from backup.catalog import manifest
from backup.pitr.history import ArchivedChange
from commands.framework.result import CommandResult
from etcd.admin import formatting


def changes_result(
    changes: Iterable[ArchivedChange], text: str, results: Mapping[str, str]
) -> CommandResult:
    """Return a table of archived changes, and then `text`."""
    rows = [
        (
            str(each.revision),
            manifest.format_time(each.at),
            "delete" if each.deleted else "put",
            decode_key(each.key),
        )
        for each in changes
    ]
    columns = ("REVISION", "TIME", "CHANGE", "KEY")
    names = ("revision", "at", "what", "key")
    records = [dict(zip(names, row, strict=True)) for row in rows]
    table = formatting.format_table(columns, rows)
    return CommandResult(f"{table}\n{formatting.wrap(text)}", records, results, "changes")


def decode_key(key: bytes) -> str:
    """Return a key as text, with escapes for bytes that are not UTF-8."""
    return key.decode(errors="backslashreplace")
