"""Local snapshots in `list-backups`, `restore` and `health`."""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from backup import keeper_files
from backup.admin import output
from backup.admin.operations import BackupError
from backup.catalog import listing, manifest
from backup.local import store
from backup.local.store import LocalSnapshot, LocalStore
from commands.framework.result import CommandResult
from etcd.admin import formatting
from machine import files, untrusted

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Sequence

    from commands.framework.host import Host

_WARNING = "Local snapshots do not survive the loss of the machines"


def add_to_listing(host: Host, list_remote: Callable[[], CommandResult]) -> CommandResult:
    """Return the result of `list_remote`, with this unit's local snapshots.

    They are among the listed backups only if no remote is configured, so that a script never
    mistakes them for backups on the remote.
    """
    snapshots = LocalStore(host.root.path).read()
    if not snapshots:
        return list_remote()
    text = _format_table(snapshots, host.application)
    try:
        remote = list_remote()
    except BackupError as error:
        if str(error) != keeper_files.NO_REMOTE:
            raise
        plain = output.records(listing.Listing(tuple(each.manifest for each in snapshots)))
        records = [
            {**record, "id": each.id, "local": True, "path": str(each.path)}
            for record, each in zip(plain, snapshots, strict=True)
        ]
        return CommandResult(text, records, output_key="backups")
    if host.in_action:
        return dataclasses.replace(remote, results={**remote.results, "local-snapshots": text})
    return dataclasses.replace(remote, text=f"{remote.text}\n\n{text}")


def _format_table(snapshots: Sequence[LocalSnapshot], application: str) -> str:
    rows = [
        (
            each.id,
            manifest.format_time(each.manifest.taken_at),
            str(each.manifest.revision),
            formatting.format_size(each.manifest.size),
            str(each.path),
        )
        for each in snapshots
    ]
    table = formatting.format_table(("ID", "TAKEN AT", "REVISION", "DB SIZE", "LOCAL FILE"), rows)
    return (
        f"{table}\n{_WARNING}. Each unit has its own. To preview a restore from the leader's, run "
        f"`juju run {application}/leader restore backup-id=ID dry-run=true`"
    )


def select(root: pathlib.Path, wanted: str, *, has_remote: bool) -> LocalSnapshot | None:
    """Return the local snapshot that a `backup-id` names, or None if it names no local snapshot.

    `has_remote` must be true for any configured remote, even if that is unusable now.

    Raises:
        BackupError: `wanted` is the ID of a local snapshot that this unit does not have.
    """
    wanted, snapshots = wanted.strip(), LocalStore(root).read()
    if wanted.lower() == "latest" and not has_remote:
        return next(iter(snapshots), None)
    if not wanted.startswith(store.ID_PREFIX):
        return None
    if found := next((each for each in snapshots if each.id == wanted), None):
        return found
    raise BackupError(
        f"The leader has no snapshot {wanted}. Nothing was changed. Run list-backups on the "
        "leader for its snapshots. To restore another unit's snapshot, copy that file to the "
        "leader and give path="
    )


def describe_health(config: keeper_files.Config, status: keeper_files.Status, now: float) -> str:
    """Return the summary of local snapshots for `health`, or "" if there is nothing to say."""
    snapshots = LocalStore(config.data_root).read()
    enabled = config.local_snapshot_interval and (not config.remote or status.mismatch)
    if not snapshots and not enabled:
        return ""
    text = "None on this unit yet"
    if snapshots:
        age = listing.format_duration(max(now - snapshots[0].manifest.taken_at, 0.0))
        text = f"{len(snapshots)} on this unit. The newest, {snapshots[0].id}, is {age} old"
    if not enabled:
        text += ". No more are taken"
    elif error := files.read_or_empty(keeper_files.LOCAL_SNAPSHOT_ERROR):
        text += f". The last attempt failed: {untrusted.printable(error)}"
    advice = "" if config.remote else ". For that, set backup-remote or integrate s3-credentials"
    return f"{text}. {_WARNING}{advice}"
