"""The `history` action: the archived changes to some keys."""

from __future__ import annotations

import time

from backup.admin import restore_target
from backup.admin.restore_target import RecentChanges
from backup.catalog import listing
from commands.backups import tables
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from values import plurals


@registry.shared("history", "history PREFIX")
def history(host: Host, prefix: str, since: str, count: int, cluster_name: str) -> CommandResult:
    """List the most recent archived changes to keys with a prefix."""
    found = restore_target.history(host.backups(), prefix, since, count + 1, cluster_name)
    truncated = len(found.changes) > count
    changes = found.changes[-count:]
    text = f"Changes to keys with prefix {prefix!r} (since={since}): {len(changes)}"
    if truncated:
        text += (
            ". Earlier changes are left out. To see them, increase count or give a longer prefix"
        )
    results = {"truncated": str(truncated).lower()}
    if found.later_revisions is not None:
        results["unarchived-revisions"] = str(found.later_revisions)
    if found.later_revisions != 0:
        text += f". {_describe_end(found)}"
    return tables.changes_result(changes, text, results)


def _describe_end(found: RecentChanges) -> str:
    """Return the message about the newest changes, which the archive lacks or may lack."""
    if found.last is None:
        return "The archive has no changes of this cluster"
    age = listing.format_duration(max(time.time() - found.last.ended, 0))
    end = f"The archive ends at revision {found.last.last}, {age} ago"
    if found.later_revisions is None:
        return f"{end}, so any later changes are not shown"
    return f"{end}. Not shown: {plurals.count(found.later_revisions, 'later revision')}"
