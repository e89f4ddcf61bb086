"""The commands on backups and on the change archive."""

from __future__ import annotations

import contextlib
import math
import pathlib
from typing import TYPE_CHECKING, Any

from msgspec import structs

import progress
from backup.admin import backup_table, diff, output, restore_target
from backup.admin.diff import DiffSummary
from backup.catalog import manifest
from backup.catalog.listing import Listing
from backup.pitr.history import Change
from backup.pitr.recovery_points import RecoveryPoints, Window
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from errors import BackupError
from etcd.admin import formatting
from etcd.client.api import Client
from etcd.client.responses import KeyValue

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

_NO_BACKUPS = (
    "no backups. No unit has a local snapshot yet, and there is no remote for backups.\n"
    "To add a remote, integrate s3-credentials with an S3 provider, or set backup-remote."
)


@registry.action("create-backup")
def backup_create(host: Host, take_over: bool, start_over: bool) -> CommandResult:
    """Take a backup now."""
    taken = host.backups().create(host.say, take_over=take_over, start_over=start_over)
    backup = output.backup_results(taken)
    return CommandResult(
        f"{backup['id']}, revision {backup['revision']}", backup, {"backup": backup}
    )


@registry.shared("list-backups", "backup list")
def backup_list(host: Host, cluster_name: str) -> CommandResult:
    """List the backups, local snapshots and points in time that can be restored."""
    backups = host.backups()
    local = Listing(()) if cluster_name else backups.local.read()
    # The JSON list has either the remote's backups or this unit's snapshots, so that no script
    # takes a local snapshot for a backup. The result `local-snapshots` has the other snapshots.
    if backups.is_local_only and not cluster_name:
        found = RecoveryPoints(backups.local.read_own())
        table = backup_table.format_backups(local) if local.manifests else _NO_BACKUPS
    else:
        with backups.suggesting_snapshots(cluster_name):
            found = backups.recovery_points(cluster_name)
        table = backup_table.format_backups(found.listing, local)
    result = _list_result(host, found, table)
    others = local.without(found.listing.local)
    if not others.manifests:
        return result
    return structs.replace(
        result,
        results={**result.results, "local-snapshots": ", ".join(m.id for m in others.manifests)},
        json_results={"local-snapshots": backup_table.format_local_files(others)},
    )


def _list_result(host: Host, found: RecoveryPoints, table: str) -> CommandResult:
    listing = found.listing
    summary = {
        "recoverable": [_window_record(each) for each in found.windows] if found.segments else [],
        "gaps": list(found.gaps) if found.segments else [],
        "owner": listing.owner.description if listing.owner else None,
        "problems": list(listing.problems),
    }
    records = _with_summary(output.records(listing), summary)
    results = {"problems": "; ".join(listing.problems)} if listing.problems else {}
    if results and not records and not host.in_action:
        host.say(results["problems"])  # The JSON output has no record that could hold them.
    notes = listing.problems
    if found.segments:
        results |= {"recoverable": found.summary, "gaps": "; ".join(found.gaps)}
        notes = (found.summary, *found.gaps, *notes)
    if not host.in_action:  # An action has these notes as results of their own.
        table = "\n".join([table, *map(formatting.wrap, notes)])
    return CommandResult(table, records, results, "backups")


def _window_record(window: Window) -> dict[str, Any]:
    return {
        "cluster-id": f"{window.cluster_id:x}",
        "first-revision": window.first,
        "last-revision": window.last,
        "from": manifest.format_time(math.ceil(window.began)),
        "to": manifest.format_time(window.ended),
    }


@registry.shared("preview", "preview")
def preview(
    host: Host, count: int, cluster_name: str, revision: int = 0, time: str = ""
) -> CommandResult:
    """Show the changes around a point in time."""
    newest, changes = restore_target.preview(host.backups(), revision, time, count, cluster_name)
    text = f"The newest revision at that point in time is {newest}"
    return _changes_result(changes, text, {"moment": text}, {"moment-revision": newest})


@registry.shared("history", "history PREFIX")
def history(host: Host, prefix: str, since: str, count: int, cluster_name: str) -> CommandResult:
    """List the most recent archived changes to keys with a prefix."""
    changes = restore_target.history(host.backups(), prefix, since, count + 1, cluster_name)
    truncated = len(changes) > count
    changes = changes[-count:]
    text = f"Changes to keys with prefix {prefix!r} (since={since}): {len(changes)}"
    if truncated:
        text += (
            ". Earlier changes are left out. To see them, increase count or give a longer prefix"
        )
    return _changes_result(
        changes, text, {"truncated": str(truncated).lower()}, {"truncated": truncated}
    )


def _changes_result(
    changes: Iterable[Change],
    text: str,
    results: Mapping[str, str],
    summary: Mapping[str, Any],
) -> CommandResult:
    rows = [
        (
            str(each.revision),
            manifest.format_time(each.at),
            "delete" if each.deleted else "put",
            _decode_key(each.key),
        )
        for each in changes
    ]
    columns = ("REVISION", "TIME", "CHANGE", "KEY")
    names = ("revision", "at", "what", "key")
    records = [dict[str, Any](zip(names, row, strict=True)) for row in rows]
    table = formatting.format_table(columns, rows)
    return CommandResult(
        f"{table}\n{formatting.wrap(text)}", _with_summary(records, summary), results, "changes"
    )


@registry.shared("diff-backup", "backup diff PREFIX")
def backup_diff(
    host: Host, prefix: str, count: int, path: str, save_to: str, revision: int = 0, time: str = ""
) -> CommandResult:
    """Show which keys were added, changed or deleted since a point in time or a snapshot."""
    path, save_to = resolve_diff_paths(revision, time, path, save_to)
    if path:  # Comparing with a snapshot file needs no backup remote.
        return file_diff(host.client, host.root.path / "backup", path, prefix, count, save_to)
    backups = host.backups()
    target = restore_target.choose(backups, revision, time)
    with diff.read_target(backups, target, prefix) as then, backups.cluster.client() as now:
        outcome = _compare(then, now, prefix, count, save_to)
    source = "; ".join(filter(None, (f"backup {target.plan.description}", target.fallback)))
    return _diff_result(outcome, source, target.plan.revision, save_to)


def file_diff(
    connect: Callable[[], contextlib.AbstractContextManager[Client]],
    workdir: pathlib.Path,
    path: str,
    prefix: str,
    count: int,
    save_to: str,
) -> CommandResult:
    """Compare a snapshot file, in any form that `restore` accepts, with the cluster."""
    with (
        connect() as now,
        diff.read_file(pathlib.Path(path), workdir, prefix) as (revision, then),
    ):
        outcome = _compare(then, now, prefix, count, save_to)
    return _diff_result(outcome, path, revision, save_to)


def _compare(
    then: Iterable[KeyValue], now: Client, prefix: str, count: int, save_to: str
) -> DiffSummary:
    with progress.phase("Comparing keys", now.count(prefix=prefix), "keys") as phase:
        found = diff.differences(then, phase.track(now.iter_prefix(prefix)))
        return diff.summarise(found, count, save_to)


def resolve_diff_paths(revision: int, time_text: str, path: str, save_to: str) -> tuple[str, str]:
    """Return the path of the snapshot to compare, and the path to save the differences to.

    Either path is "" if it does not apply. If a time or a revision is given, the `path` parameter
    is an alias of `save-to`. Otherwise `path` is the snapshot to compare.

    Raises:
        BackupError: the parameters contradict each other, or name nothing to compare.
    """
    if not revision and not time_text:
        if not path:
            raise BackupError("Nothing to compare. Give a time, a revision, or a snapshot's path")
        return path, save_to
    if path and (save_to or pathlib.Path(path).exists()):
        raise BackupError(
            "Give only one thing to compare the cluster with: the snapshot file in path, or a "
            "time or revision. To write the differences to a new file, use save-to. Nothing was "
            "changed"
        )
    return "", path or save_to


def _diff_result(outcome: DiffSummary, source: str, revision: int, saved_to: str) -> CommandResult:
    rows = [(each.change, _decode_key(each.key)) for each in outcome.first]
    counts = {what: outcome.counts[what] for what in ("added", "changed", "deleted")}
    text = ", ".join(f"{number} {what}" for what, number in counts.items())
    text = f"Since revision {revision}: {text}. That revision was read from {source}"
    text += f". The full list is in {saved_to}" if saved_to else ""
    truncated = len(rows) < sum(counts.values())
    summary = {"counts": counts, "moment-revision": revision, "truncated": truncated}
    records = _with_summary([{"what": what, "key": key} for what, key in rows], summary)
    results = {**{what: str(number) for what, number in counts.items()}, "moment": text}
    table = formatting.format_table(("CHANGE", "KEY"), rows)
    return CommandResult(f"{table}\n{formatting.wrap(text)}", records, results, "differences")


def _decode_key(key: bytes) -> str:
    return key.decode(errors="backslashreplace")


@registry.shared("verify-backup", "backup verify BACKUP-ID")
def backup_verify(host: Host, backup_id: str) -> CommandResult:
    """Verify a backup by restoring it into a temporary etcd on this unit."""
    manifest, found = host.backups().verify(backup_id)
    keys = {
        "backup": output.backup_results(manifest),
        "proof": output.verification_results(found),
    }
    proof = keys["proof"]
    text = f"Verified {manifest.id} in {proof['seconds']} s. Its hash is {proof['hash']}"
    if not found.matched:
        text = (
            f"{manifest.id} passed a test restore in {proof['seconds']} s. Its data was not "
            "compared with the cluster's, because the members gave no hash for its revision. That "
            "is normal after a compaction or a restore"
        )
    return CommandResult(text, keys, {**keys, "message": text})


@registry.shared("delete-backup", "backup delete BACKUP-ID")
def backup_delete(host: Host, backup_id: str) -> CommandResult:
    """Delete a backup, and its copy on the secondary remote."""
    manifest, lost, copy_problem = host.backups().delete(backup_id)
    deleted = {"deleted": manifest.id}
    text = f"Deleted {manifest.id}"
    if lost:
        deleted["unreachable"] = lost
        text += f". Revisions {lost} can no longer be restored"
    if copy_problem:
        deleted["copy-stays"] = copy_problem
        text += f". Its copy on the secondary remote was not deleted: {copy_problem}"
    return CommandResult(text, deleted, deleted)


@registry.shared("pin-backup", "backup pin BACKUP-ID LABEL")
def backup_pin(host: Host, backup_id: str, label: str) -> CommandResult:
    """Protect a backup from automatic deletion."""
    manifest, pin = host.backups().pin(backup_id, label, host.caller)
    pinned = {"pinned": manifest.id, "label": pin.label, "by": pin.by}
    return CommandResult(f"Pinned {manifest.id}: {pin.description}", pinned, pinned)


@registry.shared("unpin-backup", "backup unpin BACKUP-ID")
def backup_unpin(host: Host, backup_id: str) -> CommandResult:
    """Let a pinned backup be deleted automatically again."""
    unpinned = {"unpinned": host.backups().unpin(backup_id)}
    text = f"Unpinned {unpinned['unpinned']}. It can now be deleted by backup-retention"
    return CommandResult(text, unpinned, unpinned)


def _with_summary(
    records: list[dict[str, Any]], summary: Mapping[str, Any]
) -> list[dict[str, Any]]:
    """Return `records` with the fields of `summary` added to the first record.

    `summary` describes the whole list. It cannot go at the top level of the JSON output, because
    existing programs expect that output to be a list of records.
    """
    return [{**records[0], **summary}, *records[1:]] if records else records
