"""Runs an undelete: checks the request, makes a plan, and writes it if that is confirmed."""

from __future__ import annotations

import contextlib
import itertools
import json
import pathlib
from collections.abc import Callable, Generator

import msgspec
from msgspec import structs

import errors
from backup import create
from backup.admin import diff
from backup.admin.operations import Operations
from backup.admin.undelete import kubernetes, undo
from backup.admin.undelete.journal import MAX_JOURNALS, Journal
from backup.admin.undelete.past import ClusterHistory, UndeletePoint
from backup.admin.undelete.plan import KeyAction, SkipReason, UndeletePlan, create_plan
from backup.admin.undelete.planner import PastState, PlanFindings, Planner
from backup.admin.undelete.search import FoundDeletion, Search
from backup.admin.undelete.selection import Selection
from backup.admin.undelete.writer import PlanWriter
from errors import BackupError
from etcd.admin import formatting
from etcd.client import bulk
from etcd.client.api import Client
from etcd.usage import trend

_MAX_NAMED = 20  # the most restored keys that an `UndeleteOutcome` lists, without overwrite
_MAX_NAMED_SKIPPED = 1000  # the most skipped keys that it lists by name, per reason
_ROW_OVERHEAD = 50  # minimum bytes per key in etcd's database, in addition to name and value


class Site(msgspec.Struct, frozen=True):
    """The cluster in which keys are undeleted, and this unit's access to it.

    Attributes:
        connect: returns a client of the cluster.
        open_backups: returns the cluster's backups, or raises `BackupError`.
        workdir: a directory on a disk with room for the keys to restore.
        quota: the database quota in bytes, or 0 if it is unknown.
        trend_file: the keeper's readings of the cluster's revision.
    """

    connect: Callable[[], contextlib.AbstractContextManager[Client]]
    open_backups: Callable[[], Operations]
    workdir: pathlib.Path
    quota: int = 0
    trend_file: pathlib.Path = trend.FILE.path


class UndeleteOutcome(msgspec.Struct, frozen=True):
    """What an undelete did, or would do.

    Attributes:
        revision: the revision that the keys come from.
        until: the last revision whose changes are undone, or 0 for no limit.
        restored: the number of keys that are restored.
        first_keys: the first few restored keys, or all for a revert or its undo. Each comes with
            how it is changed.
        skipped: the number of skipped keys, for each reason that occurred.
        first_skipped: maps each reason to the names of the first keys skipped for that reason.
        findings: facts that may need the operator's attention.
        space_problem: why the keys do not fit in the database, or "".
        backup: the backup that the keys come from, or "" for the cluster's own history.
        found: the result of the search for the most recent deletion, if one was needed.
        can_undo: whether this run of a revert, or an earlier one, has written keys.
    """

    revision: int
    until: int
    restored: int
    first_keys: list[tuple[bytes, KeyAction]]
    skipped: dict[SkipReason, int]
    first_skipped: dict[SkipReason, list[bytes]]
    findings: PlanFindings
    space_problem: str = ""
    backup: str = ""
    found: FoundDeletion | None = None
    can_undo: bool = False


def undelete(
    site: Site,
    selection: Selection,
    revision: int = 0,
    time_text: str = "",
    *,
    until: int = 0,
    overwrite: bool = False,
    confirm: bool = False,
    save_to: str = "",
) -> UndeleteOutcome:
    """Restore the selected keys that were deleted since a point in time.

    The point is `revision`, or `time_text` as the operator typed it. The default is the last
    revision before the most recent deletion began. With `overwrite`, also restore the keys that
    have another value now. Changes after the revision `until` are not undone, unless it is 0.
    Without `confirm`, only report what would be written. `save_to` names a new file that lists
    every restored and skipped key, or is "".

    Raises:
        BackupError: the request cannot be carried out, or the cluster failed part-way through.
        RemoteError: a backup or the archive cannot be read.
        errors.EtcdError: the cluster or the temporary etcd cannot be read.
    """
    if overwrite:
        _check_overwrite(has_point=bool(revision or time_text), is_blind=confirm and not until)
    with _prepare(site, save_to) as (client, plan):
        _check_not_terminating(client, selection)
        past = ClusterHistory(client, site.open_backups)

        def search(before: int) -> Search:
            return Search(client, past, selection, before, site.trend_file)

        found = None
        if revision or time_text or selection.namespace:
            point = past.resolve(revision, time_text, selection)
            newest = client.revision()
            _check_until(until, 0 if point.replaced_at else point.revision, newest)
            until = until or (newest if overwrite else 0)
        else:
            newest = client.revision()
            _check_until(until, 0, newest)
            found = search(until or newest).find()
            if confirm:
                _check_certain(found)
            point = UndeletePoint(found.revision)
            until = found.latest.deletes.last if found.latest else until
        findings, backup = _fill_plan(
            plan, client, past, point, until, selection, overwrite=overwrite
        )
        if found and (first := findings.first_deletion(selection.root)) and first.began:
            # Kubernetes deletes with long pauses, but its objects show when the deletion began.
            point = UndeletePoint(first.began - 1)
            findings, backup = _fill_plan(plan, client, past, point, until, selection)
            earlier = tuple(each for each in found.earlier if each.deletes.first < first.began)
            found = structs.replace(found, earlier=earlier)
        if found and not found.earlier and not plan.count():  # Look further back.
            found = structs.replace(found, earlier=search(point.revision).list_deletions())
        problem = _space_problem(client, site.quota, plan, findings)
        journal = Journal(client, selection, point.revision, until) if overwrite else None
        if confirm:
            _write(client, plan, problem, journal)
        if save_to:
            _save(plan, save_to)
        return UndeleteOutcome(
            point.revision,
            until,
            plan.count(),
            list(itertools.islice(plan.iter_changes(), None if overwrite else _MAX_NAMED)),
            *_summarise_skipped(plan),
            findings,
            problem,
            backup,
            found,
            can_undo=bool(journal and journal.read_revisions()),
        )


def undo_revert(
    site: Site,
    selection: Selection,
    revision: int,
    until: int,
    *,
    confirm: bool = False,
    save_to: str = "",
) -> UndeleteOutcome:
    """Take back all that a revert wrote, except the keys that a client has written since.

    `selection`, `revision` and `until` are those of the revert. The other arguments and the errors
    are as for `undelete`.
    """
    with _prepare(site, save_to) as (client, plan):
        reverted = Journal(client, selection, revision, until).read_revisions()
        if not reverted:
            raise BackupError(
                "Found no revert to undo. Nothing was changed. Give the same revision, until and "
                "selection of keys as in the revert. If you did, that revert wrote no key, is "
                f"not among the last {MAX_JOURNALS}, or was discarded by a restore"
            )
        past = ClusterHistory(client, site.open_backups)

        def fill() -> tuple[PlanFindings, str]:
            plan.clear()
            with past.serve(UndeletePoint(until)) as (source, backup):
                before = PastState(source, until)
                return undo.plan_undo(plan, selection, before, client, reverted), backup

        findings, backup = _retry_after_compaction(fill)
        problem = _space_problem(client, site.quota, plan, findings)
        if confirm:
            _write(client, plan, problem, None)
        if save_to:
            _save(plan, save_to)
        return UndeleteOutcome(
            revision,
            until,
            plan.count(),
            list(plan.iter_changes()),
            *_summarise_skipped(plan),
            findings,
            problem,
            backup,
        )


@contextlib.contextmanager
def _prepare(site: Site, save_to: str) -> Generator[tuple[Client, UndeletePlan]]:
    """Yield a client of the cluster, and an empty plan."""
    # Check now that the file can be created, but remove it again. If this run is interrupted, a
    # leftover file would make the next run fail.
    if save_to:
        with diff.create_private(save_to):
            pathlib.Path(save_to).unlink()
    with (
        site.connect() as client,
        create.work_directory(site.workdir) as folder,
        create_plan(folder) as plan,
    ):
        # The result is not needed. The read blocks until etcd has finished applying any huge
        # delete that is in progress.
        bulk.get(client.transport, b"\0")
        yield client, plan


def _summarise_skipped(
    plan: UndeletePlan,
) -> tuple[dict[SkipReason, int], dict[SkipReason, list[bytes]]]:
    """Return `UndeleteOutcome.skipped` and `UndeleteOutcome.first_skipped`."""
    counts = {reason: count for reason in SkipReason if (count := plan.count(reason))}
    first = {r: list(itertools.islice(plan.iter_skipped(r), _MAX_NAMED_SKIPPED)) for r in counts}
    return counts, first


def _check_overwrite(*, has_point: bool, is_blind: bool) -> None:
    """Raise `BackupError` unless the revert has a point in time, and confirms a preview."""
    if not has_point:
        raise BackupError(
            "overwrite needs a time or a revision at which the values were right. Nothing was "
            "changed"
        )
    if is_blind:
        raise BackupError(
            "overwrite replaces only values that a preview has listed. Nothing was changed. Run "
            "the same command without confirm, and then the command that it prints"
        )


def _check_until(until: int, revision: int, newest: int) -> None:
    if until > newest:
        raise BackupError(
            f"until is {until}, but the cluster is only at revision {newest}. Nothing was changed"
        )
    if 0 < until < revision:
        raise BackupError(
            f"until is {until}, which is before the point in time, revision {revision}. Nothing "
            "was changed"
        )


def _check_certain(found: FoundDeletion) -> None:
    """Raise `BackupError` if the operator must see a preview before the keys are restored."""
    if found.may_be_stale:
        doubt = "Only a snapshot still has the deleted keys, so their values may be stale"
    elif found.unrestorable:
        doubt = (
            "The key that vanished last cannot be restored, because it is a lock or its lease has "
            "expired. The deletion before it may have been deliberate"
        )
    else:
        return
    raise BackupError(
        f"{doubt}. Nothing was changed. Run the same command as a preview, without confirm, and "
        "then the command that it prints"
    )


def _check_not_terminating(client: Client, selection: Selection) -> None:
    entry = bulk.get(client.transport, selection.namespace_key) if selection.namespace else None
    if entry and kubernetes.deleted_at(entry.value):
        name = selection.namespace.decode()
        raise BackupError(
            f"The namespace {name} is still terminating, so Kubernetes would delete its objects "
            "again. Nothing was changed. Wait until it is gone, then run this command again. "
            f"`kubectl describe namespace {name}` shows what its deletion is waiting for"
        )


def _fill_plan(
    plan: UndeletePlan,
    client: Client,
    past: ClusterHistory,
    point: UndeletePoint,
    until: int,
    selection: Selection,
    *,
    overwrite: bool = False,
) -> tuple[PlanFindings, str]:
    """Read the earlier keys from the cluster if possible, and otherwise from a backup.

    The second item of the result is `UndeleteOutcome.backup`.
    """

    def fill() -> tuple[PlanFindings, str]:
        plan.clear()
        with contextlib.ExitStack() as stack:
            source, backup = client, ""
            if until:
                try:
                    source, backup = stack.enter_context(past.serve(UndeletePoint(until)))
                except BackupError as error:
                    raise BackupError(f"{error}. Preview again without until") from error
            end = PastState(source, until) if until else None
            # A server that was built for `until` usually has the history before it too.
            has_point = past.is_in_cluster(point) or (
                source is not client
                and point.replaced_at is None
                and source.has_revision(point.revision)
            )
            if not has_point:
                source, backup = stack.enter_context(past.rebuild(point))
            planner = Planner(plan, selection, source, client, overwrite=overwrite)
            return planner.run(point.revision, end), backup

    return _retry_after_compaction(fill)


def _retry_after_compaction[T](read: Callable[[], T]) -> T:
    # Kubernetes compacts every five minutes, and so may discard first the point and then `until`.
    for _ in range(2):
        with contextlib.suppress(errors.CompactedError):
            return read()
    return read()


def _space_problem(client: Client, quota: int, plan: UndeletePlan, findings: PlanFindings) -> str:
    """Return a message if writing a plan would raise the NOSPACE alarm, or ""."""
    needed = findings.size + plan.count() * _ROW_OVERHEAD
    status = client.status()
    free = max(quota - (status.db_in_use or status.db_size), 0)
    if not quota or needed <= free:
        return ""
    return (
        f"The keys need {formatting.format_size(needed)}, but only {formatting.format_size(free)} "
        "of the database quota is free. Raise the option quota-backend-bytes first. Do not "
        "compact to free space: compaction discards the deleted keys, which can then be restored "
        "only from a backup or the archive"
    )


def _write(
    client: Client, plan: UndeletePlan, space_problem: str, journal: Journal | None
) -> None:
    """Write the keys unless there is a `space_problem`. Only a revert has a `journal`."""
    if space_problem:
        raise BackupError(f"{space_problem}. Nothing was changed")
    total = plan.count()
    if journal and total:
        journal.prune_others()
    writer = PlanWriter(client, plan, journal)
    try:
        writer.run()
    except errors.EtcdError as error:
        or_undo = ", or add undo to it to take back the part that was done" if journal else ""
        raise BackupError(
            f"Stopped after {writer.written} of {total} keys: {error}. Those changes stay. "
            f"Run the same command again to do the rest{or_undo}"
        ) from error


def _save(plan: UndeletePlan, path: str) -> None:
    """Write a new file with one JSON line per key: its name, and any reason for skipping it."""
    restored = ((key, None) for key, _ in plan.iter_changes())
    skipped = ((key, reason.value) for reason in SkipReason for key in plan.iter_skipped(reason))
    with diff.create_private(path) as file:
        for key, reason in itertools.chain(restored, skipped):
            name = key.decode(errors="backslashreplace")
            file.write(json.dumps({"key": name, "skipped": reason}) + "\n")
