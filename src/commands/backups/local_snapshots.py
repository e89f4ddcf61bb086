"""Local snapshots in `health`."""

from __future__ import annotations

from backup import keeper_files
from backup.catalog import listing
from backup.local.store import LocalStore


def describe_health(config: keeper_files.Config, status: keeper_files.Status, now: float) -> str:
    """Return the summary of local snapshots for `health`, or "" if there is nothing to say."""
    snapshots = LocalStore(config.data_root).read()
    enabled = config.takes_local_snapshots(status)
    if not snapshots and not enabled:
        return ""
    text = "None on this unit yet"
    if snapshots:
        age = listing.format_duration(max(now - snapshots[0].manifest.taken_at, 0.0))
        text = f"{len(snapshots)} on this unit, the newest {age} old"
    if not enabled:
        text += ". No more are taken"
    elif status.local_error:
        text += f". The last attempt failed: {status.local_error}"
    advice = "" if config.remote else ", so set up a remote"
    return f"{text}. They do not survive the loss of the machines{advice}"
