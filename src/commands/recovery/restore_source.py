"""Chooses and checks the data that the parameters of `restore` name."""

from __future__ import annotations

import contextlib
import pathlib
from collections.abc import Callable, Generator, Mapping
from typing import Any

import msgspec
from msgspec import structs

import errors
from backup.admin.restore_target import RestoreTarget
from backup.catalog import manifest
from backup.local.store import ID_PREFIX
from backup.restore import client_keys, firewall
from backup.restore.snapshot_file import VerifiedFile
from cluster.access.model import CHARM_PREFIX
from cluster.model.generation import PointInTime, Snapshot, UnitSnapshot
from commands.framework import parameters
from commands.framework.action_base import ActionError, CharmInterface
from commands.recovery import restore_latest
from hook.backups import remotes
from hook.backups.manager import Backups
from hook.backups.sources import ChosenSource, RestoreSources
from hook.context.unit import Node
from hook.lifecycle import admin_command, install, installed_releases
from hook.restore import local_file, propose, sharing, space_checks
from values import juju_run
from values.juju_run import format_params

_SOURCES = ("path", "backup-id", "revision", "time")
_NO_HASH = (
    "the file has no integrity hash, so every page of the database was checked instead. It came "
    "without a write-ahead log, so it may lack its member's last writes. To include them, restore "
    "the member's whole data directory"
)
_NO_KEYS = "the snapshot holds no keys"
_NO_V2 = "Keys written with the etcd 2 API are never in a snapshot"


class RestoreSource(msgspec.Struct, frozen=True):
    """The backup, point in time or file that will be restored.

    Attributes:
        detail: the description of this source that is published to the other units.
        notes: sentences for the operator. The first names the source.
        unpacked: a temporary file to serve to the other units instead of `detail.path`.
        file: the verified file, if the source is one.
        warnings: sentences about data that the restore leaves out.
        left_out: for a plain backup, the number of later revisions, if that is known.
        follows_cluster: it is the running cluster's newest data, so clients may still add to it.
    """

    detail: Snapshot
    notes: tuple[str, ...]
    unpacked: pathlib.Path | None = None
    file: VerifiedFile | None = None
    warnings: tuple[str, ...] = ()
    left_out: int | None = None
    follows_cluster: bool = False

    @property
    def fingerprint(self) -> str:
        """Return a string that identifies the data to restore. Different data changes it."""
        detail = self.detail
        if self.follows_cluster:
            return f"latest:{detail.extra_state}"
        content = detail.cluster if isinstance(detail, PointInTime) else detail.sha256
        content = self.file.fingerprint if self.file else content
        return f"{content}:{detail.revision}:{detail.extra_state}"


@contextlib.contextmanager
def open_source(
    charm: CharmInterface, node: Node, params: Mapping[str, Any]
) -> Generator[RestoreSource]:
    """Yield the backup, point in time or file to restore."""
    given = [key for key in _SOURCES if params.get(key)]
    if len(given) > 1:
        raise ActionError(f"{' and '.join(given)} cannot be combined. Give only one of them")
    if given and given != ["path"]:
        yield _stored_source(charm, node, params)
        return
    path = params.get("path") or install.fetch_resource(charm.model, "snapshot")
    if not path:
        raise ActionError(
            "There is nothing to restore. For the newest backed-up data, give time=latest. "
            "Otherwise give path=, backup-id=, time= or revision=, or attach the snapshot resource"
        )
    allowed = params["allow-missing-hash"]
    known = remotes.read_passphrases(charm.model, node)
    with local_file.verified_file(node, str(path), known, allow_missing_hash=allowed) as file:
        if file.lacks_entries and not params.get("allow-incomplete-log"):
            raise ActionError(
                f"Nothing was changed. {file.warning}. If there is no better data, add "
                "`allow-incomplete-log=true`"
            )
        notes = _file_notes(file, params)
        if not client_keys.in_file(file.copy.path):
            if _guards_keys(node, params):
                raise _refuse_empty(node, params, str(path), _NO_V2)
            notes = (*notes, f"{_NO_KEYS}. {_NO_V2}")
        unpacked = file.copy.path if file.copy.unpacked else None
        yield RestoreSource(propose.file_detail(node, str(path), file.info), notes, unpacked, file)


def _stored_source(charm: CharmInterface, node: Node, params: Mapping[str, Any]) -> RestoreSource:
    """Return the backup or the point in time that the parameters name."""
    backups = charm.build_backups(node)
    sources = RestoreSources(backups)
    guarded = _guards_keys(node, params)
    backup_id = params.get("backup-id", "")

    def select() -> ChosenSource:
        point = params.get("revision", 0), params.get("time", "")
        return sources.select(
            backup_id, *point, params.get("cluster-name", ""), check_keys=guarded
        )

    chosen = select()
    wanted = chosen.target.running_revision
    is_preview = params.get("dry-run") or params.get(admin_command.PREVIEW_KEY)
    obstacle = restore_latest.find_obstacle(backups) if wanted else ""
    lacks_users = restore_latest.lacks_users(backups, chosen.target)
    must_save = (wanted > chosen.target.plan.revision or lacks_users) and not obstacle
    if must_save and not is_preview:
        chosen, obstacle = _save_last_writes(backups, chosen, select, needs_backup=lacks_users)
    detail, target, warnings, is_empty = chosen
    if lacks_users and obstacle:
        warnings += (f"WARNING: the last changes to users and roles are lost: {obstacle}",)
    if must_save and is_preview:
        target = structs.replace(target, later_revisions=None)
        is_empty = False
    else:
        if target.newer:
            raise _refuse_older(node, params, target)
        if is_empty and guarded:
            raise _refuse_empty(node, params, target.plan.description)
        _check_reach(node, params, target, min(wanted, target.running_revision), obstacle)
    space_checks.check_quota(node, detail.size)
    taken = f"that backup was taken at {backup_time(detail.id)}" if backup_id else ""
    current = node.peers.generation()
    # The count of later revisions covers only the cluster that the backup was taken from.
    superseded = current and current.is_restored and target.plan.base.token != current.token
    notes = [
        target.description,
        taken,
        _describe_saving(node, params, target) if must_save and is_preview else "",
        "also left out: every write since the last restore or recovery" if superseded else "",
        sources.ownership_note(detail),
        _NO_KEYS if is_empty else "",
    ]
    if isinstance(detail, UnitSnapshot):
        if detail.unit != node.unit:
            check_unit_is_up(node, detail)
            detail = structs.replace(detail, needs_keys="yes" if guarded else "")
            notes.append(f"the file is on {detail.unit}, so it is checked only later")
        detail = structs.replace(detail, url=sharing.choose_share_url(node, detail.unit))
    left_out = target.later_revisions if backup_id else None
    return RestoreSource(
        detail, tuple(notes), warnings=warnings, left_out=left_out, follows_cluster=bool(wanted)
    )


def _save_last_writes(
    backups: Backups,
    chosen: ChosenSource,
    select: Callable[[], ChosenSource],
    *,
    needs_backup: bool,
) -> tuple[ChosenSource, str]:
    """Store the writes that the running cluster has, through the archive or else in a backup.

    Return the newest data afterwards, and why it may still lack some of them, or "".
    """
    wanted = chosen.target.running_revision
    if not needs_backup and restore_latest.await_archive(backups, chosen.target):
        chosen = select()
        if chosen.target.plan.revision >= wanted and not chosen.target.unusable:
            return chosen, ""
    obstacle = restore_latest.back_up(backups)
    return select(), obstacle


def _describe_saving(node: Node, params: Mapping[str, Any], target: RestoreTarget) -> str:
    if target.running_revision <= target.plan.revision:
        return "users or roles have changed since that backup, so the restore first takes another"
    return (
        f"the cluster is at revision {target.running_revision}. The restore first saves those "
        f"writes, and includes them. To go back to revision {target.plan.revision} instead, start "
        f"with {_preview_plan(node, params, target)}"
    )


def _file_notes(file: VerifiedFile, params: Mapping[str, Any]) -> tuple[str, ...]:
    origin = params.get("path") or "the snapshot resource"
    notes = [f"verified {file.copy.name} in {origin}" if file.copy.name else f"verified {origin}"]
    if params.get("cluster-name"):
        notes.append("cluster-name is ignored, as it applies only to backup-id, time and revision")
    if file.note:
        notes.append(file.note)
    if not file.info.hashed:
        notes.append(_NO_HASH)
    return tuple(notes)


def backup_time(backup_id: str) -> str:
    """Return the time at the start of a backup's ID in RFC 3339 form."""
    with contextlib.suppress(ValueError):
        return manifest.parse_id(backup_id.removeprefix(ID_PREFIX)).time
    return ""


# These checks stop a restore, before it acts, that would lose data which the operator did not
# give up.


def _guards_keys(node: Node, params: Mapping[str, Any]) -> bool:
    """Return whether the cluster may have keys that an empty restore must not remove."""
    if params.get("allow-empty") or installed_releases.no_unit_has_data(node):
        return False
    with contextlib.suppress(errors.EtcdError), node.client() as client:
        return client.count() > client.count(prefix=CHARM_PREFIX)
    return True


def _refuse_empty(node: Node, params: Mapping[str, Any], name: str, hint: str = "") -> ActionError:
    """Return the error for data without keys. `name` is the file or the backup."""
    sentences = (
        f"The data to restore ({name}) holds no keys, so the restore would empty the cluster",
        hint,
        "Nothing was changed",
        f"To find other data, run {juju_run.quoted(node.application, 'list-backups')}",
        f"To empty the cluster, start with {_preview(node, {**params, 'allow-empty': True})}",
    )
    return ActionError(". ".join(filter(None, sentences)))


def _refuse_older(node: Node, params: Mapping[str, Any], target: RestoreTarget) -> ActionError:
    """Return the error for data that the charm chose, although newer data can be restored."""
    plan = target.plan
    others = _without_source(params)
    sentences = [
        f"The data that the charm chose ends at revision {plan.revision}, but there is newer "
        "data. Nothing was changed"
    ]
    for each in reversed(target.newer):
        if move := each.move:
            command = _preview(node, {"time": "latest", **others, "cluster-name": move.folder})
            first = "configure that remote, and " if move.remote else ""
            sentences.append(f"Note that {move.description}")
            sentences.append(f"To restore the newest data, {first}start with {command}")
            continue
        where = f"from the snapshot on {each.unit}" if each.unit else "with all that is stored"
        source = {"backup-id": each.snapshot_id} if each.unit else {"time": "latest"}
        command = _preview(node, {**source, **others})
        sentences.append(f"To restore revision {each.revision}, {where}, start with {command}")
    command = _preview_plan(node, params, target)
    sentences.append(f"To restore revision {plan.revision} anyway, start with {command}")
    return ActionError(". ".join(sentences))


def _check_reach(
    node: Node, params: Mapping[str, Any], target: RestoreTarget, running: int, obstacle: str
) -> None:
    """Raise `ActionError` if `time=latest` falls short of the remote, or of the running cluster.

    `running` is the revision that the cluster had, and `obstacle` why that was not saved.
    """
    revision = target.plan.revision
    unusable = target.unusable
    if unusable is None and running <= revision:
        return
    sentences = [f"The newest data that can be restored ends at revision {revision}"]
    choices: list[str] = []
    if running > revision:
        why = f", and those writes were not saved: {obstacle}" if obstacle else ""
        sentences.append(f"The running cluster is at revision {running}{why}")
        snapshot = juju_run.quoted(node.application, "snapshot")
        choices.append(f"To keep the cluster's present data in a file, run {snapshot}")
    if unusable:
        sentences.append(f"The remote had revision {unusable.revision}, but {unusable.cause}")
    if unusable and unusable.backup_id:
        command = _preview(node, {**_without_source(params), "backup-id": unusable.backup_id})
        choices.append(f"To restore that backup despite the doubt, start with {command}")
    command = _preview_plan(node, params, target)
    choices.append(f"To restore revision {revision} anyway, start with {command}")
    raise ActionError(". ".join((*sentences, "Nothing was changed", *choices)))


def check_unit_is_up(node: Node, detail: UnitSnapshot) -> None:
    """Raise `ActionError` if the machine that has a local snapshot cannot be reached."""
    url = next(unit.peer_url for unit in node.peers.units() if unit.name == detail.unit)
    if not firewall.is_machine_up(url or ""):
        raise ActionError(
            f"The snapshot {detail.id} is on {detail.unit}, whose machine cannot be reached. "
            "Nothing was changed. Start that machine, or choose another unit's snapshot from "
            "list-backups"
        )


def _without_source(params: Mapping[str, Any]) -> dict[str, Any]:
    left_out = ("backup-id", "time", admin_command.PREVIEW_KEY, admin_command.CONFIRMED_KEY)
    return {name: value for name, value in params.items() if name not in left_out}


def _preview_plan(node: Node, params: Mapping[str, Any], target: RestoreTarget) -> str:
    """Return the quoted command for a dry run that names exactly the data of a target."""
    plan = target.plan
    source = {"revision": plan.revision} if plan.segments else {"backup-id": plan.base.id}
    return _preview(node, {**_without_source(params), **source})


def _preview(node: Node, params: Mapping[str, Any]) -> str:
    """Return the quoted command for a dry run with these parameters."""
    given = {name: value for name, value in params.items() if value and name != "dry-run"}
    words = format_params(parameters.without_defaults("restore", {**given, "dry-run": True}))
    return juju_run.quoted(node.application, " ".join(("restore", *words)))
