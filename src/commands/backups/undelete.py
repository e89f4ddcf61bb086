"""The `undelete` action: its parameters and output, which `etcd-admin` shares."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, Any

import msgspec

from backup.admin.undelete import procedure
from backup.admin.undelete.plan import SkipReason
from backup.admin.undelete.planner import PlanFindings, Terminating
from backup.admin.undelete.procedure import Site, UndeleteOutcome
from backup.admin.undelete.selection import Selection
from backup.catalog import manifest
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import formatting
from machine import untrusted
from values import juju_run
from values.action_params import format_params

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from commands.framework.action_base import ActionHost

_LIST_BYTES = 12_000  # limit for each list of skipped keys; a Juju result holds about 128 KiB
_MAX_KEY_LENGTH = 500  # characters of a key in a table
_MAX_NAMESPACES = 5  # the most namespaces that one warning names
_MAX_OBJECTS = 20  # the most Services or cluster-scoped objects that one warning names
_EXPLANATIONS = {
    SkipReason.EXISTS: "with another value now",
    SkipReason.LEASE_EXPIRED: "whose lease has expired",
    SkipReason.EXCLUDED: "matching an exclude pattern",
    SkipReason.TRANSIENT: "of Kubernetes events or leader elections",
    SkipReason.TERMINATING: "that Kubernetes would delete again",
    SkipReason.TOO_LARGE: "too large to write. Raise the option max-request-bytes, and try again",
}


@registry.action("undelete")
def _undelete(host: ActionHost, time: str = "", **params: Any) -> dict[str, Any]:
    request = UndeleteRequest(time_text=time, **params)
    results = run(site_of(host), request).as_results()
    if not request.confirm:
        selection = " ".join(format_params(request.selection_params()))
        action = f"undelete revision={results['revision']} {selection} confirm=true"
        results["run"] = juju_run.command(host.node.unit, action)
    return results


class UndeleteRequest(msgspec.Struct, frozen=True):
    """The parameters of the command. `actions.yaml` describes them."""

    prefix: str = ""
    namespace: str = ""
    include: Sequence[str] = ()
    exclude: Sequence[str] = ()
    revision: int = 0
    time_text: str = ""
    save_to: str = ""
    confirm: bool = False

    def selection(self) -> Selection:
        """Return the selected keys.

        Raises:
            BackupError: the selection is invalid or empty.
        """
        return Selection.parse(self.prefix, self.namespace, self.include, self.exclude)

    def selection_params(self) -> dict[str, str]:
        """Return the non-empty parameters that select keys, such as `prefix`.

        They are repeated in the command that the output suggests to the operator.
        """
        params = {
            "prefix": self.prefix,
            "namespace": self.namespace,
            "include": ",".join(self.include),
            "exclude": ",".join(self.exclude),
        }
        return {name: value for name, value in params.items() if value}


def site_of(host: Host) -> Site:
    """Return the cluster and the backups that the command works on."""
    return Site(host.client, host.backups, host.root.path / "backup", host.config.quota)


def run(site: Site, request: UndeleteRequest) -> CommandResult:
    """Restore deleted keys, or only list them without `confirm`.

    The errors are those of `procedure.undelete`.
    """
    selection = request.selection()
    outcome = procedure.undelete(
        site,
        selection,
        request.revision,
        request.time_text,
        confirm=request.confirm,
        save_to=request.save_to,
    )
    keys = [_decode(key) for key in outcome.first_keys]
    skipped = [
        (key, reason.value)
        for reason, found in outcome.first_skipped.items()
        for key in _first_that_fit(found)
    ]
    message = _summary(outcome, request, truncated=len(skipped) < sum(outcome.skipped.values()))
    results = {"message": message, "revision": str(outcome.revision)}
    if warning := ". ".join(_warnings(outcome, selection)):
        results["warning"] = warning
    if better := _better_revision(_first_deletion(outcome.findings, selection)):
        results["better-revision"] = str(better)
    data: dict[str, Any] = {
        **results,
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
    parts = (
        results["keys"],
        f"Skipped:\n{results['skipped']}" if skipped else "",
        warning and f"Warning: {warning}",
        message,
    )
    return CommandResult("\n".join(part for part in parts if part), data, results)


def _summary(outcome: UndeleteOutcome, request: UndeleteRequest, *, truncated: bool) -> str:
    keys = "1 deleted key" if outcome.restored == 1 else f"{outcome.restored} deleted keys"
    verb = ("was" if outcome.restored == 1 else "were") if request.confirm else "would be"
    sentences = [f"{keys} {verb} restored from revision {outcome.revision}"]
    if outcome.found and (deletes := outcome.found.deletes):
        sentences[0] += ", the last revision before the most recent deletion"
        if deletes.first < deletes.last:
            sentences.append(f"That deletion spans revisions {deletes.first} to {deletes.last}")
    elif request.namespace and not request.revision and not request.time_text:
        sentences[0] += ", the last revision before the deletion of the namespace began"
    if outcome.findings.existed and not outcome.restored and not outcome.skipped:
        sentences.append("All selected keys exist now, with the same values")
    elif outcome.backup:
        sentences.append(f"The keys come from backup {outcome.backup}")
    sentences += [
        f"Skipped {_count_keys(count)} {_EXPLANATIONS[reason]}"
        for reason, count in outcome.skipped.items()
    ]
    if request.save_to:
        sentences.append(f"The full list is in {request.save_to}")
    elif truncated:
        sentences.append("Not all skipped keys are shown. Use save-to for the full list")
    if not request.confirm:
        sentences.append("Nothing was changed yet")
    return ". ".join(sentences)


def _warnings(outcome: UndeleteOutcome, selection: Selection) -> Iterator[str]:
    findings = outcome.findings
    yield from _search_warnings(outcome)
    if not findings.existed:
        yield (
            f"No selected key existed at revision {outcome.revision}. Check the selection, or "
            "choose an earlier point in time"
        )
    if first := _first_deletion(findings, selection):
        if first.began:
            better = f"revision {_better_revision(first)}"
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
    if earlier := outcome.found.earlier:
        when = "After you have restored the keys above, preview" if outcome.restored else "Preview"
        yield (
            f"An earlier deletion of {_count_keys(earlier.keys)} is not included. {when} "
            f"revision={earlier.first - 1} if you want to undo it"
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


def _first_deletion(findings: PlanFindings, selection: Selection) -> Terminating | None:
    """Return the terminating Kubernetes object to name in a warning, or None if there is none.

    Namespaces are preferred. After that, the object whose deletion began earliest is chosen.
    """

    def rank(each: Terminating) -> tuple[bool, int, int]:
        is_namespace = each.key.startswith(selection.root + b"namespaces/")
        return not is_namespace, each.began, each.requested_at

    return min(findings.terminating, key=rank, default=None)


def _better_revision(first: Terminating | None) -> int:
    """Return the revision just before Kubernetes began to delete `first`, or 0 if unknown."""
    return first.began - 1 if first and first.began else 0


def _first_that_fit(keys: Sequence[bytes]) -> list[str]:
    names = [_decode(key) for key in keys]
    sizes = itertools.accumulate(len(_shorten(name).encode()) for name in names)
    return [name for name, size in zip(names, sizes, strict=True) if size <= _LIST_BYTES]


def _decode(key: bytes) -> str:
    return key.decode(errors="backslashreplace")


def _shorten(key: str) -> str:
    return untrusted.printable(key, _MAX_KEY_LENGTH)
