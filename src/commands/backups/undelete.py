"""The `undelete` action: its parameters and output, which `etcd-admin` shares."""

from __future__ import annotations

import functools
import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import msgspec
from msgspec import structs

from backup.admin.undelete import procedure
from backup.admin.undelete.plan import KeyAction, SkipReason
from backup.admin.undelete.planner import PlanFindings
from backup.admin.undelete.procedure import Site, UndeleteOutcome
from backup.admin.undelete.search import Deletion
from backup.admin.undelete.selection import Selection
from backup.catalog import manifest
from cluster.model import generation
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from errors import BackupError
from etcd.admin import formatting
from machine import untrusted
from values import juju_run, plurals
from values.juju_run import format_params

_LIST_BYTES = 12_000  # limit for each list of skipped keys; a Juju result holds about 128 KiB
_TABLE_BYTES = 100_000  # limit for the table of keys to restore in an action's result
_MAX_KEY_LENGTH = 500  # characters of a key in a table
_MAX_NAMESPACES = 5  # the most namespaces that one warning names
_MAX_OBJECTS = 20  # the most Services or cluster-scoped objects that one warning names
_EXPLANATIONS = {
    SkipReason.EXISTS: "with another value now, which overwrite would revert",
    SkipReason.WRITTEN_LATER: "that a client wrote after the revision in until",
    SkipReason.CREATED: "created since then",
    SkipReason.LEASE_EXPIRED: "whose lease has expired",
    SkipReason.LOCK: "of locks or elections",
    SkipReason.IN_USE: "of a running client. To revert such a key, give its whole name in include",
    SkipReason.EXCLUDED: "matching an exclude pattern",
    SkipReason.TRANSIENT: "of events or leader elections",
    SkipReason.TERMINATING: "that Kubernetes was already deleting",
    SkipReason.TOO_LARGE: "too large to write. Raise the option max-request-bytes, and try again",
}
_WAS = {  # the first column of the table of keys
    KeyAction.CREATE: "deleted",
    KeyAction.REPLACE: "overwritten",
    KeyAction.DELETE: "undeleted",
}


class UndeleteRequest(msgspec.Struct, frozen=True):
    """The parameters of the command. `actions.yaml` describes them."""

    prefix: str = ""
    namespace: str = ""
    include: Sequence[str] = ()
    exclude: Sequence[str] = ()
    revision: int = 0
    time_text: str = ""
    until: int = 0
    overwrite: bool = False
    undo: bool = False
    save_to: str = ""
    confirm: bool = False

    def selection(self) -> Selection:
        """Return the selected keys.

        Raises:
            BackupError: the selection is invalid or empty.
        """
        return Selection.parse(self.prefix, self.namespace, self.include, self.exclude)

    def to_params(self) -> dict[str, str | int]:
        """Return the parameters that select keys and revisions, for a command in the output."""
        params = {
            "revision": self.revision,
            "until": self.until,
            "prefix": self.prefix,
            "namespace": self.namespace,
            "include": ",".join(self.include),
            "exclude": ",".join(self.exclude),
            "overwrite": self.overwrite,
            "undo": self.undo,
        }
        return {name: value for name, value in params.items() if value}


@registry.shared("undelete", "undelete PREFIX")
def _undelete(host: Host, time: str = "", **params: Any) -> CommandResult:
    """Restore the most recently deleted keys, or undo changes since a point in time."""
    site = Site(host.client, host.backups, host.root.path / "backup", host.config.quota)
    in_juju = functools.partial(format_action, generation.unit_name(host.config.member))
    request = UndeleteRequest(time_text=time, **params)
    return run(site, request, in_juju if host.in_action else format_admin_command)


def format_action(unit: str, request: UndeleteRequest) -> str:
    """Return the `juju run` command for a request."""
    params = " ".join(format_params(request.to_params()))
    action = f"undelete {params} confirm=true" if request.confirm else f"undelete {params}"
    return juju_run.command(unit, action)


def format_admin_command(request: UndeleteRequest) -> str:
    """Return the `etcd-admin` command for a request."""
    params = request.to_params()
    params.pop("prefix", "")
    words = [
        f"--{name}" if value is True else f"--{name}={value}" for name, value in params.items()
    ]
    words += ["--confirm"] * request.confirm
    if request.prefix.startswith("-"):
        words += ["--", request.prefix]
    elif request.prefix:
        words.insert(0, request.prefix)
    return " ".join(("sudo etcd-admin undelete", *map(juju_run.quote_word, words)))


def run(
    site: Site,
    request: UndeleteRequest,
    format_command: Callable[[UndeleteRequest], str] = format_admin_command,
) -> CommandResult:
    """Restore deleted or overwritten keys, or only list them without `confirm`.

    The errors are those of `procedure.undelete`.
    """
    outcome = _execute(site, request)

    def command(revision: int, until: int, **changes: bool) -> str:
        # Name revisions, because an age such as 10m would mean a later point by then.
        preview = structs.replace(request, revision=revision, until=until, confirm=False)
        return format_command(structs.replace(preview, **changes))

    results = {"revision": str(outcome.revision)}
    lines = list(_summary(outcome, request))
    if not request.confirm:
        results["run"] = command(outcome.revision, outcome.until, confirm=True)
        advice = f" yet. To continue, run `{results['run']}`" if outcome.restored else "."
        lines.append(f"Nothing was changed{advice}")
    elif outcome.can_undo:
        results["undo"] = command(outcome.revision, outcome.until, undo=True)
        lines.append(f"To take the revert back, preview `{results['undo']}`")
    if warnings := list(_warnings(outcome, request)):
        results["warning"] = ". ".join(warnings)
    if (first := outcome.findings.first_deletion(request.selection().root)) and first.began:
        results["better-revision"] = str(first.began - 1)
    earlier = {
        _describe(each): command(each.deletes.first - 1, each.deletes.last)
        for each in (outcome.found.earlier if outcome.found else ())
    }
    return _build_result(
        outcome, results, [f"Warning: {each}." for each in warnings], lines, earlier
    )


def _execute(site: Site, request: UndeleteRequest) -> UndeleteOutcome:
    if not request.undo:
        return procedure.undelete(
            site,
            request.selection(),
            request.revision,
            request.time_text,
            until=request.until,
            overwrite=request.overwrite,
            confirm=request.confirm,
            save_to=request.save_to,
        )
    if not (request.revision and request.until) or request.time_text:
        raise BackupError(
            "undo needs the revision and until of the revert, and no time. Nothing was changed. "
            "Run the command in the revert's result undo, or add undo to the revert's own command"
        )
    return procedure.undo_revert(
        site,
        request.selection(),
        request.revision,
        request.until,
        confirm=request.confirm,
        save_to=request.save_to,
    )


def _build_result(
    outcome: UndeleteOutcome,
    results: dict[str, str],
    warnings: list[str],
    summary: list[str],
    earlier: dict[str, str],
) -> CommandResult:
    """Add the lists of keys to the results. `earlier` maps deletions to their commands."""
    results = {**results, "message": "\n".join([*warnings, *summary])}
    changes = [(_decode(key), action) for key, action in outcome.first_keys]
    skipped = _list_skipped(outcome)
    data: dict[str, Any] = {
        **results,
        "earlier": [{"deletion": text, "preview": preview} for text, preview in earlier.items()],
        "keys": [key for key, _ in changes],
        "overwritten": [key for key, action in changes if action is KeyAction.REPLACE],
        "undeleted": [key for key, action in changes if action is KeyAction.DELETE],
        "restored": outcome.restored,
        "conflicts": [
            {"service": each.service, "address": each.address, "taken-by": each.taken_by}
            for each in outcome.findings.conflicts
        ],
        "collected": [_decode(key) for key in outcome.findings.collected],
        "skipped": [{"key": key, "reason": reason} for key, reason in skipped],
        "skipped-counts": {reason.value: count for reason, count in outcome.skipped.items()},
    }
    lists = {
        "skipped": "\n".join(f"{reason}: {_shorten(key)}" for key, reason in skipped)
        + _mention_rest(sum(outcome.skipped.values()) - len(skipped)),
        "earlier": "\n".join(f"{text}. Preview:\n  {line}" for text, line in earlier.items()),
    }
    lists = {name: text for name, text in lists.items() if text}
    parts = (
        *warnings,
        _format_keys(changes, outcome.restored),
        *(f"{name.capitalize()}:\n{text}" for name, text in lists.items()),
        *summary,
    )
    # A row of the table may be padded to the full width.
    fitting = _count_fitting((key for key, _ in changes), _TABLE_BYTES, formatting.WIDTH)
    results |= lists | {
        "restored": str(outcome.restored),
        "keys": _format_keys(changes[:fitting], outcome.restored),
    }
    return CommandResult("\n".join(parts), data, results)


def _format_keys(changes: Sequence[tuple[str, KeyAction]], total: int) -> str:
    if any(action is not KeyAction.CREATE for _, action in changes):
        rows = [(_WAS[action], _shorten(key)) for key, action in changes]
        table = formatting.format_table(("WAS", "KEY"), rows)
    else:
        table = formatting.format_table(("KEY",), [(_shorten(key),) for key, _ in changes])
    return table + _mention_rest(total - len(changes))


def _list_skipped(outcome: UndeleteOutcome) -> list[tuple[str, str]]:
    listed: list[tuple[str, str]] = []
    for reason, keys in outcome.first_skipped.items():
        names = [_decode(key) for key in keys]
        fitting = _count_fitting(names, _LIST_BYTES, len(f"{reason.value}: \n"))
        listed += [(name, reason.value) for name in names[:fitting]]
    return listed


def _mention_rest(count: int) -> str:
    return f"\n{count} more are not shown. save-to lists them all." if count else ""


def _summary(outcome: UndeleteOutcome, request: UndeleteRequest) -> Iterator[str]:
    """Yield the lines that say what was restored and what was not."""
    keys = plurals.count(outcome.restored, "key")
    verb = ("was" if outcome.restored == 1 else "were") if request.confirm else "would be"
    if request.undo:
        yield f"{keys} {verb} put back to the state before the revert."
        if count := sum(action is KeyAction.DELETE for _, action in outcome.first_keys):
            yield f"That deletes {plurals.count(count, 'key')} that the revert had undeleted."
    elif request.overwrite:
        yield f"{keys} {verb} reverted to revision {outcome.revision}."
    else:
        yield f"{keys.replace(' ', ' deleted ')} {verb} restored from revision {outcome.revision}."
    if outcome.found and (latest := outcome.found.latest):
        when = f", at {manifest.format_time(latest.at)}" if latest.at else ""
        undoable = " that can be undone" if outcome.found.unrestorable else ""
        yield f"That is just before the most recent deletion{undoable}{when}."
        if outcome.found.earlier:
            yield "Earlier deletions are listed, but not included."
    elif request.namespace and not request.revision and not request.time_text:
        yield "That is just before the deletion of the namespace began."
    if outcome.findings.existed and not outcome.restored and not outcome.skipped:
        yield (
            "No selected key has changed." if request.overwrite else "No selected key is missing."
        )
    elif outcome.backup:
        yield f"The keys come from backup {outcome.backup}."
    if outcome.restored and request.overwrite and not request.undo:
        yield (
            "Values and leases come back. A key's version, create_revision and mod_revision "
            "cannot: clients see a new write."
        )
    for reason, count in outcome.skipped.items():
        yield f"Skipped {plurals.count(count, 'key')} {_EXPLANATIONS[reason]}."
    if request.save_to:
        yield f"The full list is in {request.save_to}."


def _describe(deletion: Deletion) -> str:
    deletes = deletion.deletes
    keys = _shorten(_decode(deletes.example))
    if deletes.keys > 1:
        keys += f" and {deletes.keys - 1} more"
    when = manifest.format_time(deletion.at) if deletion.at else f"revision {deletes.first}"
    return f"{keys}, deleted at {when}"


def _warnings(outcome: UndeleteOutcome, request: UndeleteRequest) -> Iterator[str]:
    findings = outcome.findings
    yield from _search_warnings(outcome)
    if not findings.existed and not request.undo:
        yield (
            f"No selected key existed at revision {outcome.revision}. Check the selection, or "
            "choose an earlier point in time"
        )
    if first := findings.first_deletion(request.selection().root):
        if first.began:
            better = f"revision {first.began - 1}"
        else:
            better = f"the time {manifest.format_time(first.requested_at - 1)}"
        objects = plurals.count(len(findings.terminating), "object")
        yield (
            f"{objects} already had a deletion timestamp at revision "
            f"{outcome.revision}, such as {_shorten(_decode(first.key))}. Where possible, each is "
            "restored as it was before it got that timestamp. Objects that were already deleted "
            f"at that revision are not restored. To restore them too, use {better}, which is "
            "before the deletion began"
        )
    if findings.encrypted_namespace:
        yield (
            "The namespace object is encrypted, so its deletion timestamp cannot be checked. Make "
            "sure that the point in time is before the deletion began"
        )
    if names := [_decode(name) for name in findings.unusable_namespaces[:_MAX_NAMESPACES]]:
        yield (
            f"Some objects belong to a namespace that is absent or terminating: {', '.join(names)}"
            ". Wait until Kubernetes has finished deleting the namespace, then undelete all of it"
        )
    yield from _side_effect_warnings(findings)
    if outcome.space_problem:
        yield outcome.space_problem


def _search_warnings(outcome: UndeleteOutcome) -> Iterator[str]:
    if outcome.found is None:
        return
    if outcome.found.may_be_stale:
        yield (
            "The values may be stale. The deletion is neither in etcd's history nor in the last "
            "day of the archive, so the keys come from an earlier snapshot. Later writes to them "
            "are missing, and keys that were deleted on purpose since then come back too"
        )
    yield from outcome.found.warnings
    if key := outcome.found.unrestorable:
        yield (
            f"{_shorten(_decode(key))} vanished after this deletion, and cannot be restored "
            "because it is a lock or its lease has expired. If that is the key you lost, do not "
            "continue: its client must write it again"
        )


def _side_effect_warnings(findings: PlanFindings) -> Iterator[str]:
    if taken := [f"{c.taken_by} has the {c.address} of {c.service}" for c in findings.conflicts]:
        yield (
            f"Other Services have taken addresses of the Services to restore: {_join(taken)}. "
            "Traffic can reach the wrong Service. Delete one Service of each pair, and create it "
            "again with a new address"
        )
    if findings.encrypted_services:
        yield (
            "The Services are encrypted. Check that no other Service has taken their cluster IPs "
            "or node ports"
        )
    if keys := [_decode(key) for key in findings.collected]:
        yield (
            "The namespace owned cluster-scoped objects that are gone and are not restored with "
            f"it: {_join(keys)}. After the namespace is back, undelete them from the same point "
            "in time, by giving their keys in include and no namespace"
        )


def _join(names: Sequence[str]) -> str:
    more = f" and {len(names) - _MAX_OBJECTS} more" if len(names) > _MAX_OBJECTS else ""
    return ", ".join(map(_shorten, names[:_MAX_OBJECTS])) + more


def _count_fitting(keys: Iterable[str], limit: int, overhead: int) -> int:
    """Return how many of the first keys fit in `limit` bytes, if each needs `overhead` more."""
    sizes = itertools.accumulate(len(_shorten(key).encode()) + overhead for key in keys)
    return sum(1 for _ in itertools.takewhile(lambda size: size <= limit, sizes))


def _decode(key: bytes) -> str:
    return key.decode(errors="backslashreplace")


def _shorten(key: str) -> str:
    """Return a key for people. Escapes keep it from garbling a command in the same result."""
    return untrusted.printable(juju_run.escape(key), _MAX_KEY_LENGTH)
