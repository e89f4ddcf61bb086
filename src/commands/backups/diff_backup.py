"""The `diff-backup` action: compare the cluster with a point in time or a snapshot."""

from __future__ import annotations

import contextlib
import pathlib
from collections.abc import Callable, Iterable

import errors
import progress
from backup.admin import diff, restore_target
from backup.admin.diff import DiffSummary
from backup.admin.operations import Operations
from commands.backups import tables
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from errors import BackupError
from etcd.admin import formatting
from etcd.client import bulk
from etcd.client.api import Client


@registry.shared("diff-backup", "backup diff PREFIX")
def diff_backup(
    host: Host, prefix: str, count: int, path: str, save_to: str, revision: int = 0, time: str = ""
) -> CommandResult:
    """Show which keys were added, changed or deleted since a point in time or a snapshot."""
    if bool(path) == bool(revision or time):
        raise BackupError(
            "Give one thing to compare the cluster with: a time, a revision, or the path of a "
            "snapshot file. To write the differences to a new file, use save-to"
        )
    if path:  # Comparing with a snapshot file needs no backup remote.
        return file_diff(host.client, host.root.path / "backup", path, prefix, count, save_to)
    backups = host.backups().listing_once()
    at = restore_target.parse_point(revision, time)
    with backups.cluster.client() as now:
        if own := _find_in_cluster(backups, now, revision, at):
            try:
                outcome = _compare(_read_rows(now, prefix, own), now, prefix, count, save_to)
                return _diff_result(outcome, "the cluster's own history", own, save_to)
            except errors.CompactedError:
                if save_to:
                    pathlib.Path(save_to).unlink()
        with diff.serve_point(backups, revision, at) as (past, target):
            then = _read_rows(past, prefix, target.plan.revision)
            outcome = _compare(then, now, prefix, count, save_to)
    source = "; ".join(filter(None, (f"backup {target.plan.description}", target.fallback)))
    return _diff_result(outcome, source, target.plan.revision, save_to)


def _find_in_cluster(backups: Operations, client: Client, revision: int, at: float | None) -> int:
    """Return the revision of a point in time if the running cluster still has it, or else 0."""
    if at is not None:
        point = restore_target.point_at(backups, at)
        if point.cluster_id != client.status().cluster_id:
            return 0
        revision = point.revision
    return revision if revision <= client.revision() and client.has_revision(revision) else 0


def _read_rows(client: Client, prefix: str, revision: int = 0) -> Iterable[bytes]:
    return bulk.iter_rows(client.transport, prefix.encode(), revision)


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
    then: Iterable[bytes], now: Client, prefix: str, count: int, save_to: str
) -> DiffSummary:
    with progress.phase("Comparing keys", now.count(prefix=prefix), "keys") as phase:
        found = diff.row_differences(then, phase.track(_read_rows(now, prefix)))
        return diff.summarise(found, count, save_to)


def _diff_result(outcome: DiffSummary, source: str, revision: int, saved_to: str) -> CommandResult:
    rows = [(each.change, tables.decode_key(each.key)) for each in outcome.first]
    counts = {what: outcome.counts[what] for what in ("added", "changed", "deleted")}
    text = ", ".join(f"{number} {what}" for what, number in counts.items())
    text = f"Since revision {revision}: {text}. That revision was read from {source}"
    text += f". The full list is in {saved_to}" if saved_to else ""
    truncated = len(rows) < sum(counts.values())
    records = [{"what": what, "key": key} for what, key in rows]
    results = {what: str(number) for what, number in counts.items()}
    results |= {"moment": text, "revision": str(revision), "truncated": str(truncated).lower()}
    table = formatting.format_table(("CHANGE", "KEY"), rows)
    return CommandResult(f"{table}\n{formatting.wrap(text)}", records, results, "differences")
