"""Each verb once: what it does, and what it answers people, programs and actions.

`actions` and `etcd_admin` are two shells around these: they differ in how parameters come and how
an answer is shown, never in what is guarded or told.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import math
import pathlib
import shlex
import time
from typing import TYPE_CHECKING, Any

from backup import archiver_status, create, keeper_files
from backup.admin import diff, operations, restore_target
from backup.admin.diff import Told
from backup.admin.operations import BackupError, Operations
from backup.catalog import manifest
from backup.pitr.history import Change
from backup.pitr.recovery_points import Window
from cluster.model import upgrade_record
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Member, Unit, View
from cluster.upgrade import preflight, rollout
from etcd.admin import compact_defrag, formatting, membership
from etcd.admin import health as admin_health
from etcd.client.api import Client
from etcd.datadir.root import Root
from etcd.offline.snapshot import SnapshotInfo
from etcd.server import service
from hook.backups import restore
from tls import certificate, client_archive, inventory, store

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping


_LONG_JSON = 100_000  # characters; Juju accepts about 128 KiB in one result


@dataclasses.dataclass(frozen=True)
class Answer:
    """What a verb answers.

    Attributes:
        words: for people: a table or a sentence.
        data: for programs: what JSON has.
        results: keys of the action's results.
        shown: key of the action's results that holds the table, or JSON where that is asked for;
            "" where the action has keys alone.
        well: False where the answer is that something is not: a script on the unit sees it by the
            exit code.
    """

    words: str
    data: Any
    results: Mapping[str, Any] = dataclasses.field(default_factory=dict[str, Any])
    shown: str = ""
    well: bool = True

    def as_results(self, form: str = "table") -> dict[str, Any]:
        """The results of an action, in the `format` that was asked for."""
        text = formatting.to_json(self.data) if form == "json" else self.words
        if form == "json" and len(text) > _LONG_JSON:
            text = json.dumps(self.data, separators=(",", ":"), sort_keys=True)
        return {**({self.shown: text} if self.shown else {}), **self.results}


def _with_summary(
    records: list[dict[str, Any]], summary: Mapping[str, Any]
) -> list[dict[str, Any]]:
    """Add facts about a whole list to its first record.

    Existing programs expect the JSON to be a list of records, so there is no other place for them.
    """
    return [{**records[0], **summary}, *records[1:]] if records else records


# The cluster.


def health(online: Client, quota: int, ends: Mapping[str, float]) -> Answer:
    """How the cluster is, and its backups, as the keeper of this unit last told.

    Args:
        online: a connection.
        quota: bytes of the database that arm NOSPACE.
        ends: when each certificate and authority ends, seconds since the epoch.
    """
    now = time.time()
    kept = keeper_files.Status.read()
    archived = archiver_status.Status.read().words(now, kept.window_since, kept.archive_proven_at)
    words = "; ".join(filter(None, (keeper_files.silence(now) or kept.words(now), archived)))
    days = {name: int((end - now) // certificate.DAY) for name, end in ends.items()}
    free = None
    with contextlib.suppress(ValueError):  # the keeper was told nothing yet
        free = keeper_files.Config.read().free_bytes
    found = admin_health.look(online, quota, days, {"backups": words}, free)
    keys = {**found.keys(), "reason": found.reason(keeper_files.reason())}
    results = {**keys, "summary": found.words()}
    return Answer(found.words(), keys, results, well=found.healthy)


def member_list(online: Client) -> Answer:
    """The members that etcd knows."""
    found = online.observe().members
    return Answer(
        formatting.member_table(found), formatting.member_records(found), shown="members"
    )


def endpoint_status(online: Client) -> Answer:
    """Version, size, leader and raft of every member."""
    found = formatting.endpoints(online)
    version = {"cluster-version": found.cluster_version}
    return Answer(found.table(), found.records(), version, "endpoints")


def member_remove(online: Client, wanted: str, units: Iterable[Unit]) -> Answer:
    """Remove a member, unless it costs the quorum or a living unit.

    Raises:
        errors.EtcdError: it stays, and why.
    """
    member = membership.remove(online, wanted, units)
    words = f"removed {member.name} ({member.id:x})"
    return Answer(words, formatting.member_records([member]), {"removed": _named(member)})


def move_leader(online: Client, wanted: str) -> Answer:
    """Hand raft leadership to another voter, "" for any.

    Raises:
        errors.EtcdError: it was not moved, and why.
    """
    member = membership.move_leader(online, wanted)
    words = f"{member.name} ({member.id:x}) leads"
    return Answer(words, formatting.member_records([member]), {"leader": _named(member)})


def _named(member: Member) -> dict[str, str]:
    return {"name": member.name, "id": f"{member.id:x}"}


def alarm_list(online: Client) -> Answer:
    """Armed alarms."""
    alarms = online.alarms()
    records = [{"member": f"{alarm.member_id:x}", "alarm": alarm.kind} for alarm in alarms]
    words = formatting.alarm_words(alarms)
    return Answer(words, records, {"alarms": words})


def alarm_disarm(online: Client) -> Answer:
    """Disarm all alarms, unless a database is still full."""
    count = compact_defrag.disarm(online)
    return Answer(f"{count} alarms disarmed", {"disarmed": count}, {"disarmed": str(count)})


def compact(online: Client, revision: int, physical: bool) -> Answer:
    """Forget the history before a revision, 0 for the newest."""
    done = compact_defrag.compact(online, revision, physical)
    return Answer(f"compacted revision {done}", {"compacted": done}, {"compacted": str(done)})


def defrag(online: Client, wanted: str, own: str, say: Callable[[str], None]) -> Answer:
    """Defragment one member after another, the leader last.

    Args:
        online: a connection.
        wanted: one member's name or hexadecimal ID, "" for all.
        own: name of this unit's member: nobody defragments it beside a backup.
        say: is told of each member.
    """
    root = service.unit_root()
    free = {own: Root(root).free_bytes()} if root else {}
    done = compact_defrag.defragment(online, wanted, create.alone_on(own), say, free)
    reclaimed = {"reclaimed": str(sum(each.reclaimed for each in done))}
    return Answer(
        formatting.defrag_table(done), formatting.defrag_records(done), reclaimed, "members"
    )


def snapshot_saved(info: SnapshotInfo, unit: str) -> Answer:
    """Describe a snapshot that was saved on `unit`, with a command that fetches it."""
    if restore.can_be_copied(info.path):
        command = client_archive.copy_command(unit, info.path)
    else:  # a pseudo-terminal would change the bytes
        read = shlex.quote(shlex.join(("sudo", "cat", str(info.path))))
        command = (
            f"(umask 077; juju ssh --pty=false {unit} {read} > {shlex.quote(info.path.name)})"
        )
    snapshot = {
        "path": str(info.path),
        "size": str(info.size),
        "sha256": info.sha256,
        "revision": str(info.revision),
    }
    results = {"snapshot": snapshot, "copy": {"cmd": command}}
    words = f"saved {info.path}, revision {info.revision}, {formatting.size(info.size)}"
    return Answer(f"{words}\nTo fetch it, run: {command}", results, results)


def check_release(view: View) -> Answer:
    """What speaks for and against having all units run the release that they have staged."""
    found, asked = preflight.of(view), rollout.asked(view)
    rows = [(gate.name, gate.problem or "yes") for gate in found]
    data = [{"gate": gate.name, "problem": gate.problem} for gate in found]
    results = {"from": upgrade_record.shown(asked.before), "to": upgrade_record.shown(asked.to)}
    if not any(gate.problem for gate in found):
        application = view.me.rpartition("/")[0]
        results["run"] = f"juju run {application}/leader {asked.verb} confirm=true"
    return Answer(formatting.table(("GATE", "HOLDS"), rows), data, results, "gates")


def other_release(view: View, verb: str) -> Upgrade:
    """The record by which all units get the release that they have staged.

    Args:
        view: what the leader sees.
        verb: the way that the operator expects, `upgrade` or `downgrade`.

    Raises:
        membership.OperatorError: it cannot be now, and why.
    """
    if doing := rollout.doing(view):
        raise membership.OperatorError(f"nothing was changed, it is under way already: {doing}")
    problems = [gate.problem for gate in preflight.of(view) if gate.problem]
    if problems:
        raise membership.OperatorError(f"nothing was changed: {'; '.join(problems)}")
    asked = rollout.asked(view)
    if asked.verb != verb:
        way = f"{upgrade_record.shown(asked.before)} to {upgrade_record.shown(asked.to)}"
        raise membership.OperatorError(
            f"nothing was changed: the way from {way} is the action {asked.verb}"
        )
    return asked


# Certificates.


def certificates(held: store.Store) -> Answer:
    """This unit's certificates and the authorities that it knows."""
    found, now = inventory.read(held), time.time()
    words = formatting.table(inventory.COLUMNS, inventory.rows(found, now))
    return Answer(words, inventory.records(found, now), shown="certificates")


# Backups.


def backup_create(own: Operations, say: Callable[[str], None], take_over: bool) -> Answer:
    """Take a backup now."""
    made = operations.backup_keys(own.create(say, take_over=take_over))
    return Answer(f"{made['id']}, revision {made['revision']}", made, {"backup": made})


def backup_list(own: Operations, cluster_name: str) -> Answer:
    """What can be restored, and the backups on the remote."""
    found = own.moments(cluster_name)
    listing = found.listing
    summary = {
        "recoverable": [_window_record(each) for each in found.windows] if found.segments else [],
        "gaps": list(found.gaps) if found.segments else [],
        "owner": listing.owner.words if listing.owner else None,
        "problems": list(listing.problems),
    }
    table, records = operations.table(listing), _with_summary(operations.records(listing), summary)
    results = {"problems": "; ".join(listing.problems)} if listing.problems else {}
    if not found.segments:
        return Answer(table, records, results, "backups")
    results |= {"recoverable": found.words, "gaps": "; ".join(found.gaps)}
    return Answer("\n".join([found.words, *found.gaps, table]), records, results, "backups")


def _window_record(window: Window) -> dict[str, Any]:
    return {
        "cluster-id": f"{window.cluster_id:x}",
        "first-revision": window.first,
        "last-revision": window.last,
        "from": manifest.stamp(math.ceil(window.began)),
        "to": manifest.stamp(window.ended),
    }


def preview(own: Operations, revision: int, named: str, count: int, cluster_name: str) -> Answer:
    """The changes around a moment."""
    middle, changes = restore_target.preview(own, revision, named, count, cluster_name)
    words = f"revision {middle} is the newest of that moment"
    return _changes(changes, words, {"moment": words}, {"moment-revision": middle})


def history(own: Operations, prefix: str, since: str, count: int, cluster_name: str) -> Answer:
    """The last changes of keys."""
    changes = restore_target.history(own, prefix, since, count + 1, cluster_name)
    truncated, changes = len(changes) > count, changes[-count:]
    words = f"the last {len(changes)} changes of {prefix!r} since {since}"
    if truncated:
        words += "; earlier changes are left out: raise count, or give a longer prefix"
    return _changes(
        changes, words, {"truncated": str(truncated).lower()}, {"truncated": truncated}
    )


def _changes(
    changes: Iterable[Change],
    words: str,
    results: Mapping[str, str],
    summary: Mapping[str, Any],
) -> Answer:
    rows = [
        (
            str(each.revision),
            manifest.stamp(each.at),
            "delete" if each.deleted else "put",
            _text(each.key),
        )
        for each in changes
    ]
    columns = ("REVISION", "CAME AT", "WHAT", "KEY")
    names = ("revision", "at", "what", "key")
    records = [dict[str, Any](zip(names, row, strict=True)) for row in rows]
    table = formatting.table(columns, rows)
    return Answer(f"{table}\n{words}", _with_summary(records, summary), results, "changes")


def backup_diff(
    own: Operations, revision: int, named: str, prefix: str, count: int, path: str
) -> Answer:
    """Compare a point in time with the cluster. `path` is a new file for all differences."""
    moment = restore_target.choose(own, revision, named)
    with diff.opened(own, moment, prefix) as then, own.cluster.client() as now:
        told = diff.told(diff.differences(then, now.each(prefix)), count, path)
    return _differences(told, moment.words, moment.way.revision, path)


def file_diff(
    connect: Callable[[], contextlib.AbstractContextManager[Client]],
    workdir: pathlib.Path,
    path: str,
    prefix: str,
    count: int,
    save_to: str,
) -> Answer:
    """Compare a snapshot file, in any form that `restore` accepts, with the cluster."""
    with (
        connect() as now,
        diff.opened_file(pathlib.Path(path), workdir, prefix) as (revision, then),
    ):
        told = diff.told(diff.differences(then, now.each(prefix)), count, save_to)
    return _differences(told, f"revision {revision} in {path}", revision, save_to)


def diff_paths(revision: int, named: str, path: str, save_to: str) -> tuple[str, str]:
    """Return the snapshot to compare and the file to write, each "" if there is none.

    With a time or a revision, `path` is another name for `save-to`. Otherwise it is the snapshot.

    Raises:
        backups.BackupError: the parameters contradict each other, or name nothing to compare.
    """
    if not revision and not named:
        if not path:
            raise BackupError("give a time, a revision, or the path of a snapshot")
        return path, save_to
    if path and (save_to or pathlib.Path(path).exists()):
        raise BackupError(
            f"with a time or a revision, path names a new file for the differences, and {path} "
            "cannot be that. To compare a snapshot file, leave out the time and the revision"
        )
    return "", path or save_to


def _differences(told: Told, source: str, revision: int, saved_to: str) -> Answer:
    rows = [(each.what, _text(each.key)) for each in told.first]
    counts = {what: told.counts[what] for what in ("added", "changed", "deleted")}
    words = ", ".join(f"{number} {what}" for what, number in counts.items())
    words = f"since {source}: {words}" + (f"; all of them are in {saved_to}" if saved_to else "")
    truncated = len(rows) < sum(counts.values())
    summary = {"counts": counts, "moment-revision": revision, "truncated": truncated}
    records = _with_summary([{"what": what, "key": key} for what, key in rows], summary)
    results = {**{what: str(number) for what, number in counts.items()}, "moment": words}
    table = formatting.table(("SINCE THEN", "KEY"), rows)
    return Answer(f"{table}\n{words}", records, results, "differences")


def undelete(own: Operations, revision: int, named: str, prefix: str, *, confirm: bool) -> Answer:
    """Bring back the keys of a moment that were deleted since."""
    if not prefix:
        raise BackupError("name the keys by their prefix: nothing was changed")
    moment = restore_target.choose(own, revision, named)
    with diff.opened(own, moment, prefix) as then, own.cluster.client() as now:
        found = diff.differences(then, now.each(prefix))
        told = diff.undelete(found, now if confirm else None)
    keys = [_text(key) for key in told.named]
    words = (
        f"{told.deleted} deleted keys {'are back' if confirm else 'would come back'}, "
        f"{told.newer} were written since or never deleted and stay as they are, "
        f"{told.leased} ended with a lease and do not come back"
    )
    words += "" if confirm else "; nothing was changed: confirm it to bring them back"
    results = {"message": words, "revision": str(moment.way.revision)}
    table = formatting.table(("KEY",), [(key,) for key in keys])
    return Answer(f"{table}\n{words}", {**results, "keys": keys}, results, "keys")


def _text(key: bytes) -> str:
    return key.decode(errors="backslashreplace")


def backup_verify(own: Operations, wanted: str) -> Answer:
    """Verify a backup in a scratch etcd on this unit. An empty ID means the latest."""
    manifest, found = own.verify(wanted or "latest")
    keys = {"backup": operations.backup_keys(manifest), "proof": operations.proof_keys(found)}
    proof = keys["proof"]
    words = f"{manifest.id} is proven in {proof['seconds']} s: its hash is {proof['hash']}"
    return Answer(words, keys, keys)


def backup_delete(own: Operations, wanted: str) -> Answer:
    """Delete a backup. An empty ID means the latest."""
    manifest, lost, stays = own.delete(wanted or "latest")
    deleted = {"deleted": manifest.id}
    words = f"deleted {manifest.id}"
    if not wanted:
        deleted["warning"] = "backup-id was empty, which means the latest backup"
        words += f"; {deleted['warning']}"
    if lost:
        deleted["unreachable"] = lost
        words += f"; revisions {lost} cannot be restored any more"
    if stays:
        deleted["copy-stays"] = stays
        words += f"; its copy stays: {stays}"
    return Answer(words, deleted, deleted)


def backup_pin(own: Operations, wanted: str, label: str, by: str) -> Answer:
    """Keep a backup until it is unpinned."""
    manifest, pin = own.pin(wanted, label, by)
    pinned = {"pinned": manifest.id, "label": pin.label, "by": pin.by}
    return Answer(f"{manifest.id} stays until it is unpinned: {pin.words}", pinned, pinned)


def backup_unpin(own: Operations, wanted: str) -> Answer:
    """Let a pinned backup go."""
    unpinned = {"unpinned": own.unpin(wanted)}
    words = f"backup-retention decides on {unpinned['unpinned']} again"
    return Answer(words, unpinned, unpinned)
