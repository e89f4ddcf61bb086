"""Chooses and checks the data that the parameters of `restore` name."""

from __future__ import annotations

import contextlib
import datetime
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import structs

from backup.admin import latest
from backup.local.store import ID_PREFIX
from backup.pitr import choice
from cluster.model.generation import PointInTime, UnitSnapshot
from commands.framework.action_base import ActionError, CharmInterface
from commands.recovery import snapshot_checks
from hook.backups.sources import RestoreSources
from hook.lifecycle import install
from hook.restore import local_file, propose, sharing, space_checks

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator, Mapping

    from backup.restore.snapshot_file import VerifiedFile
    from cluster.model.generation import Snapshot
    from hook.context.unit import Node


_SOURCES = ("path", "backup-id", "revision", "time")
_NO_HASH = (
    "the file has no integrity hash, so every page of the database was checked instead. It came "
    "without a write-ahead log, so it may lack its member's last writes. To include them, restore "
    "the member's whole data directory"
)
_NO_KEYS = "the snapshot holds no keys. Keys written with the etcd 2 API are never in a snapshot"


class RestoreSource(msgspec.Struct, frozen=True):
    """The backup, point in time or file that will be restored.

    Attributes:
        detail: the description of this source that is published to the other units.
        notes: sentences for the operator. The first names the source.
        unpacked: a temporary file to serve to the other units instead of `detail.path`.
        file: the verified file, if the source is one.
        warnings: sentences about data that the restore leaves out.
        left_out: for a plain backup, the number of later revisions, if that is known.
    """

    detail: Snapshot
    notes: tuple[str, ...]
    unpacked: pathlib.Path | None = None
    file: VerifiedFile | None = None
    warnings: tuple[str, ...] = ()
    left_out: int | None = None

    @property
    def fingerprint(self) -> str:
        """Return a string that identifies the data to restore. Different data changes it."""
        detail = self.detail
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
    with local_file.verified_file(node, str(path), allow_missing_hash=allowed) as file:
        yield RestoreSource(
            propose.file_detail(node, str(path), file.info),
            _file_notes(file, params),
            file.copy.path if file.copy.unpacked else None,
            file,
        )


def _stored_source(charm: CharmInterface, node: Node, params: Mapping[str, Any]) -> RestoreSource:
    """Return the backup or the point in time that the parameters name."""
    sources = RestoreSources(charm.build_backups(node))
    cluster_name = params.get("cluster-name", "")
    if params.get("backup-id"):
        source = _backup_source(sources, params["backup-id"], cluster_name)
    elif latest.is_named(params.get("time")):
        detail, note, warnings = sources.select_latest(cluster_name)
        source = RestoreSource(
            detail, (note, sources.ownership_note(detail)), warnings=tuple(warnings)
        )
    else:
        detail, note, warnings = sources.select_point_in_time(
            params.get("revision", 0), params.get("time", ""), cluster_name
        )
        source = RestoreSource(
            detail, (note, sources.ownership_note(detail)), warnings=tuple(warnings)
        )
    space_checks.check_quota(node, source.detail.size)
    if isinstance(source.detail, UnitSnapshot):
        chosen = choice.is_alias(params.get("backup-id") or params.get("time"))
        return _check_local(node, source, source.detail, explicit=not chosen)
    return source


def _check_local(
    node: Node, source: RestoreSource, detail: UnitSnapshot, *, explicit: bool
) -> RestoreSource:
    """Return a local snapshot's source, checked and with the URL at which it will be served."""
    warnings = snapshot_checks.check_snapshot(node, detail, explicit=explicit)
    unchecked = f"the file is on {detail.unit}, and is checked only when the restore prepares it"
    return structs.replace(
        source,
        detail=structs.replace(detail, url=sharing.choose_share_url(node, detail.unit)),
        notes=(*source.notes, "" if detail.unit == node.unit else unchecked),
        warnings=(*warnings, *source.warnings),
    )


def _backup_source(sources: RestoreSources, wanted: str, cluster_name: str) -> RestoreSource:
    """Return a plain backup, with a note on the later revisions that it leaves out."""
    detail, left_out = sources.select_backup(wanted, cluster_name)
    later = left_out.revisions
    notes = (
        f"backup {detail.id}, taken at {backup_time(detail.id)}",
        "" if later is None else f"{later} later revisions are left out",
        sources.ownership_note(detail),
    )
    return RestoreSource(detail, notes, warnings=left_out.warnings, left_out=later)


def _file_notes(file: VerifiedFile, params: Mapping[str, Any]) -> tuple[str, ...]:
    origin = params.get("path") or "the snapshot resource"
    notes = [f"verified {file.copy.name} in {origin}" if file.copy.name else f"verified {origin}"]
    if params.get("cluster-name"):
        notes.append("cluster-name is ignored, as it applies only to backup-id, time and revision")
    if file.note:
        notes.append(file.note)
    if not file.info.hashed:
        notes.append(_NO_HASH)
    if file.info.revision <= 1:
        notes.append(_NO_KEYS)
    return tuple(notes)


def backup_time(backup_id: str) -> str:
    """Return the time at the start of a backup's ID in RFC 3339 form."""
    digits = backup_id.removeprefix(ID_PREFIX).partition("-")[0]
    with contextlib.suppress(ValueError):
        return f"{datetime.datetime.strptime(digits, '%Y%m%dT%H%M%S%z'):%Y-%m-%dT%H:%M:%SZ}"
    return digits
