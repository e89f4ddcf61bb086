"""The `undelete` action: its parameters and output, which `etcd-admin` shares."""

from __future__ import annotations

import functools
import itertools
import shlex
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import structs

from backup.admin.undelete import procedure
from backup.admin.undelete.plan import SkipReason
from backup.admin.undelete.planner import PlanFindings
from backup.admin.undelete.procedure import Site, UndeleteOutcome
from backup.admin.undelete.search import Deletion
from backup.admin.undelete.selection import Selection
from backup.catalog import manifest
from cluster.model import generation
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import formatting
from machine import untrusted
from values import juju_run
from values.action_params import format_params

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

_LIST_BYTES = 12_000  # limit for each list of skipped keys; a Juju result holds about 128 KiB
_MAX_KEY_LENGTH = 500  # characters of a key in a table
_MAX_NAMESPACES = 5  # the most namespaces that one warning names
_MAX_OBJECTS = 20  # the most Services or cluster-scoped objects that one warning names
_EXPLANATIONS = {
    SkipReason.EXISTS: "with another value now",
    SkipReason.LEASE_EXPIRED: "whose lease has expired",
    SkipReason.LOCK: "of locks or elections",
    SkipReason.EXCLUDED: "matching an exclude pattern",
    SkipReason.TRANSIENT: "of Kubernetes events or leader elections",
    SkipReason.TERMINATING: "that Kubernetes would delete again",
    SkipReason.TOO_LARGE: "too large to write. Raise the option max-request-bytes, and try again",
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
        }
        return {name: value for name, value in params.items() if value}


@registry.shared("undelete", "undelete PREFIX")
def _undelete(host: Host, time: str = "", **params: Any) -> CommandResult:
    """Restore the most recently deleted keys, or all since a point in time."""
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
    words = [f"--{name}={value}" for name, value in params.items()]
    words += ["--confirm"] * request.confirm
    if request.prefix.startswith("-"):
        words += ["--", request.prefix]
    elif request.prefix:
        words.insert(0, request.prefix)
    return shlex.join(("sudo", "etcd-admin", "undelete", *words))


def run(
    site: Site,
    request: UndeleteRequest,
    format_command: Callable[[UndeleteRequest], str] = format_admin_command,
) -> CommandResult:
    """Restore deleted keys, or only list them without `confirm`.

    The errors are those of `procedure.undelete`.
    """
    selection = request.selection()
    outcome = procedure.undelete(
        site,
        selection,
        request.revision,
        request.time_text,
        until=request.until,
        confirm=request.confirm,
        save_to=request.save_to,
    )
    keys = [_decode(key) for key in outcome.first_keys]
    skipped = [
        (key, reason.value)
        for reason, found in outcome.first_skipped.items()
        for key in _first_that_fit(found)
    ]

    def command(revision: int, until: int, *, confirm: bool = False) -> str:
        # Name revisions, because an age such as 10m would mean a later point by then.
        return format_command(
            structs.replace(request, revision=revision, until=until, confirm=confirm)
        )

    results = {"revision": str(outcome.revision)}
    warnings = list(_warnings(outcome, selection))
    lines = list(
        _summary(outcome, request, truncated=len(skipped) < sum(outcome.skipped.values()))
    )
    if not request.confirm:
        results["run"] = command(outcome.revision, outcome.until, confirm=True)
        lines.append(
            f"Nothing was changed yet. To continue, run `{results['run']}`"
            if outcome.restored
            else "Nothing was changed."
        )
    results["message"] = "\n".join([*(f"Warning: {each}." for each in warnings), *lines])
    if warnings:
        results["warning"] = ". ".join(warnings)
    if (first := outcome.findings.first_deletion(selection.root)) and first.began:
        results["better-revision"] = str(first.began - 1)
    earlier = [
        (_describe(each), command(each.deletes.first - 1, each.deletes.last))
        for each in (outcome.found.earlier if outcome.found else ())
    ]
    data: dict[str, Any] = {
        **results,
        "earlier": [{"deletion": text, "preview": preview} for text, preview in earlier],
        "keys": keys,
        "restored": outcome.restored,
        "conflicts": [
            {"service": each.service, "address": each.address, "taken-by": each.taken_by}
            for each in outcome.findings.conflicts
        ],
        "collected": [_decode(key) for key in outcome.findings.collected],
        "skipped": [{"key": key, "reason": reason} for key, reason in skipped],
        "skipped-counts": {reason.value: count for reason, count in outcome.skipped.items()},
    }
    results["keys"] = formatting.format_table(("KEY",), [(_shorten(key),) for key in keys])
    results["restored"] = str(outcome.restored)
    if skipped:
        results["skipped"] = "\n".join(f"{reason}: {_shorten(key)}" for key, reason in skipped)
    if earlier:
        results["earlier"] = "\n".join(
            f"{text}. Preview:\n  {preview}" for text, preview in earlier
        )
    parts = (
        *(f"Warning: {each}." for each in warnings),
        results["keys"],
        f"Skipped:\n{results['skipped']}" if skipped else "",
        f"Earlier deletions:\n{results['earlier']}" if earlier else "",
        *lines,
    )
    return CommandResult("\n".join(part for part in parts if part), data, results)


def _summary(
    outcome: UndeleteOutcome, request: UndeleteRequest, *, truncated: bool
) -> Iterator[str]:
    """Yield the lines that say what was restored and what was not."""
    keys = "1 deleted key" if outcome.restored == 1 else f"{outcome.restored} deleted keys"
    verb = ("was" if outcome.restored == 1 else "were") if request.confirm else "would be"
    yield f"{keys} {verb} restored from revision {outcome.revision}."
    if outcome.found and (latest := outcome.found.latest):
        when = f", at {manifest.format_time(latest.at)}" if latest.at else ""
        yield f"That is just before the most recent deletion{when}."
        if outcome.found.earlier:
            yield "Earlier deletions are listed, but not included."
    elif request.namespace and not request.revision and not request.time_text:
        yield "That is just before the deletion of the namespace began."
    if outcome.findings.existed and not outcome.restored and not outcome.skipped:
        yield "No selected key is missing."
    elif outcome.backup:
        yield f"The keys come from backup {outcome.backup}."
    for reason, count in outcome.skipped.items():
        yield f"Skipped {_count_keys(count)} {_EXPLANATIONS[reason]}."
    if request.save_to:
        yield f"The full list is in {request.save_to}."
    elif truncated or outcome.restored > len(outcome.first_keys):
        yield "Not all keys are shown. Use save-to for the full list."


def _describe(deletion: Deletion) -> str:
    deletes = deletion.deletes
    keys = _shorten(_decode(deletes.example))
    if deletes.keys > 1:
        keys += f" and {deletes.keys - 1} more"
    when = manifest.format_time(deletion.at) if deletion.at else f"revision {deletes.first}"
    return f"{keys}, deleted at {when}"


def _warnings(outcome: UndeleteOutcome, selection: Selection) -> Iterator[str]:
    findings = outcome.findings
    yield from _search_warnings(outcome)
    if not findings.existed:
        yield (
            f"No selected key existed at revision {outcome.revision}. Check the selection, or "
            "choose an earlier point in time"
        )
    if first := findings.first_deletion(selection.root):
        if first.began:
            better = f"revision {first.began - 1}"
        else:
            better = f"the time {manifest.format_time(first.requested_at - 1)}"
        yield (
            f"{len(findings.terminating)} objects already had a deletion timestamp at revision "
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
    if key := outcome.found.expired:
        yield (
            f"{_shorten(_decode(key))} vanished after this deletion, and cannot be restored "
            "because its lease has expired. If that is the key you lost, its client must write it "
            "again"
        )


def _count_keys(count: int) -> str:
    return "1 key" if count == 1 else f"{count} keys"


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


def _first_that_fit(keys: Sequence[bytes]) -> list[str]:
    names = [_decode(key) for key in keys]
    sizes = itertools.accumulate(len(_shorten(name).encode()) for name in names)
    return [name for name, size in zip(names, sizes, strict=True) if size <= _LIST_BYTES]


def _decode(key: bytes) -> str:
    return key.decode(errors="backslashreplace")


def _shorten(key: str) -> str:
    return untrusted.printable(key, _MAX_KEY_LENGTH)
