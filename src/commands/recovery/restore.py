"""The `restore` command: choose and check the data, start the restore, and describe it."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import logging
import urllib.parse
from typing import TYPE_CHECKING, Any

import ops

import errors
from backup import keeper_files
from backup.admin import latest
from backup.pitr import auth_history
from backup.restore import firewall, peer_transfer
from cluster.model.generation import PointInTime, RemoteBackup, SharedFile
from cluster.modes import table
from commands.backups import local_snapshots
from commands.framework import registry
from commands.framework.action_base import ActionHost, CharmInterface, RefusedError
from etcd.offline import snapshot
from etcd.storage import bbolt
from hook.access import record as access_record
from hook.backups import restore
from hook.lifecycle import admin_command, install
from hook.reconcile import fast_path
from hook.standby import orders

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator, Mapping

    from backup.local.store import LocalSnapshot
    from backup.restore.snapshot_file import VerifiedFile
    from cluster.model.generation import Generation, Snapshot
    from hook.backups.manager import Backups
    from hook.context.unit import Node


log = logging.getLogger(__name__)

_SOURCES = ("path", "backup-id", "revision", "time")
_STATE_NOTES = {
    "authentication": (
        "authentication will be on, with the users, passwords and roles of the restored data. "
        "Afterwards, restart each client that logs in with a password, such as Patroni, because "
        "etcd does not respond to requests with a login token from before the restore"
    ),
    "alarms": "the restored data has an active alarm, which the charm disarms after the restore",
}
_AUTH_OFF = (
    "Every client with a trusted certificate will have full access. After the restore, check the "
    "users and run `etcdctl auth enable`"
)
_AUTH_TURNS_OFF = (
    "WARNING: this restore turns authentication off, because it is off in the restored data. "
    f"{_AUTH_OFF}"
)
_AUTH_MAY_TURN_OFF = (
    "WARNING: authentication is off in the restored data. It may have been on until now, but etcd "
    f"does not respond, so the charm cannot check. {_AUTH_OFF}"
)
_AUTH_KEPT = (
    "authentication is off in the restored data, but the charm keeps it on. etcd denies a client "
    "access until the leader has created that client's user again, a few seconds after the restore"
)
_UNSIGNED = (
    "the backup's manifest was not signed by this application, so check that the restored data is "
    "what you expect"
)
_NO_HASH = (
    "the file has no integrity hash, so every page of the database was checked instead. It came "
    "without a write-ahead log, so it may lack its member's last writes. To include them, restore "
    "the member's whole data directory"
)
_NO_KEYS = "the snapshot holds no keys. Keys written with the etcd 2 API are never in a snapshot"


@dataclasses.dataclass(frozen=True)
class Source:
    """The backup, point in time or file that will be restored.

    Attributes:
        detail: the description of this source that is published to the other units.
        notes: sentences for the operator. The first names the source.
        unpacked: a temporary file to serve to the other units instead of `detail.path`.
        file: the verified file, if the source is one.
        warnings: sentences about data that the restore leaves out.
        left_out: for a plain backup, the number of later revisions, if that is known.
        local: the local snapshot that `file` came from, if any.
    """

    detail: Snapshot
    notes: tuple[str, ...]
    unpacked: pathlib.Path | None = None
    file: VerifiedFile | None = None
    warnings: tuple[str, ...] = ()
    left_out: int | None = None
    local: LocalSnapshot | None = None

    @property
    def fingerprint(self) -> str:
        """Return a string that identifies the data to restore. Different data changes it."""
        detail = self.detail
        content = detail.cluster if isinstance(detail, PointInTime) else detail.sha256
        content = self.file.fingerprint if self.file else content
        return f"{content}:{detail.revision}:{detail.extra_state}"


@registry.action("restore")
def _restore(host: ActionHost, **_: Any) -> dict[str, str]:
    host.require_leader()
    return run(host.charm, host.params)


def run(charm: CharmInterface, params: Mapping[str, Any]) -> dict[str, str]:
    """Start a restore on the Juju leader, or only describe it if `dry-run` is set.

    Return the action's results.

    Raises:
        errors.Error: the restore was not started, and nothing was changed.
    """
    node = charm.build_node()
    # Reading a large snapshot file takes a long time, so keep the Juju leadership lease meanwhile.
    with charm.peers.tracking_leadership(), _open_source(charm, node, params) as found:
        source = _keep_authentication(node, found)
        if params.get(admin_command.CONFIRMED_KEY, source.fingerprint) != source.fingerprint:
            raise RefusedError(
                "the data to restore has changed since you confirmed it. Nothing was changed. Try "
                "again"
            )
        proposal = restore.build_proposal(
            node,
            source.detail,
            known=lambda: charm.build_backups(node).highest_revision(),
            keep=params["target"],
            skip_backup=params["skip-backup"],
        )
        lost = source.file.warning if source.file else ""
        # The test is indirect, so it does not prevent a restore, which is safe to attempt.
        blocked = _describe_firewall(proposal)
        if blocked and params.get("dry-run"):
            raise RefusedError(f"The file is valid, but {blocked}. Nothing was changed")
        warnings = (blocked, lost, *source.warnings, authentication_warning(node, source.detail))
        warning = "; ".join(filter(None, warnings))
        if params.get("dry-run") or params.get(admin_command.PREVIEW_KEY):
            results = _results(source, proposal, warning, "nothing was changed yet")
            return {**results, "fingerprint": source.fingerprint}
        _check_not_replaced(charm, node)
        restore.start_share(node, proposal, source.unpacked)
        if source.file:
            restore.keep_verified_copy(node, source.file)
    # Make the next update-status hook do a full reconcile. Otherwise it could set the status back
    # to active.
    fast_path.invalidate()
    charm.peers.set_proposal(proposal)
    charm.peers.set_state("withdrawn", "")
    # A script that waits for active must not see the status from before the restore.
    charm.unit.status = ops.MaintenanceStatus(
        f"Preparing the restore: 0 of {len(proposal.initial_members)} units ready"
    )
    if warning:
        log.warning("Restoring generation %d: %s", proposal.number, warning)
    return _results(source, proposal, warning, "the restore has started, see juju status")


def _check_not_replaced(charm: CharmInterface, node: Node) -> None:
    record = charm.peers.role_record()
    if label := orders.find(charm.build_backups(node), record)[0]:
        charm.peers.set_role_record(record.replace(label))
        fast_path.reconcile_soon(node)
        raise RefusedError(table.describe_refusal("restore", node.mode, node.application))


def _describe_firewall(proposal: Generation) -> str:
    """Return a message if the other units probably cannot fetch the proposal's file, or ""."""
    if not isinstance(proposal.detail, SharedFile):
        return ""
    urls = {each.unit: each.peer_url for each in proposal.initial_members}
    blocked = firewall.find_blocked(urls, urllib.parse.urlsplit(proposal.detail.url).port or 0)
    if not blocked:
        return ""
    return (
        f"a firewall blocks the ports for copying the file between units ({', '.join(blocked)}), "
        f"which would cancel the restore. {peer_transfer.OPEN_PORTS}"
    )


def _keep_authentication(node: Node, source: Source) -> Source:
    """Return the source, changed so that authentication stays on if the charm manages it.

    If authentication were turned on only after the restore, every client could access all keys
    until then.
    """
    detail, managed = source.detail, node.settings.authentication
    if managed is None:
        managed = bool(access_record.read_record(node.peers).managed_since)
    if not managed or auth_history.AUTHENTICATION in detail.extra_state:
        return source
    detail = dataclasses.replace(
        detail, extra_state=auth_history.with_authentication(detail.extra_state)
    )
    return dataclasses.replace(source, detail=detail, notes=(*source.notes, _AUTH_KEPT))


def _results(source: Source, proposal: Generation, warning: str, state: str) -> dict[str, str]:
    detail, high = source.detail, proposal.detail.first_revision
    backup = detail if isinstance(detail, RemoteBackup) else None
    carried = detail.extra_state.split(",")
    sentences = [
        warning,
        *source.notes,
        *(sentence for word, sentence in _STATE_NOTES.items() if word in carried),
        _UNSIGNED if backup and backup.authentic == "no" else "",
        f"new revisions will start above {high}, so that clients never see a revision go "
        "backwards",
        state,
    ]
    results = {
        "generation": str(proposal.number),
        "revision": str(detail.revision),
        "units": ",".join(initial_member.unit for initial_member in proposal.initial_members),
        "authentication": "on" if "authentication" in carried else "off",
        "message": "; ".join(filter(None, sentences)),
    }
    if backup:
        results |= {"backup-id": backup.id, "backup-time": _backup_time(backup.id)}
    if local := source.local:
        results |= {"backup-id": local.id, "backup-time": _backup_time(local.manifest.id)}
    if source.left_out is not None:
        results["left-out"] = str(source.left_out)
    if warning:
        results["warning"] = warning
    return results


def _backup_time(backup_id: str) -> str:
    """Return the time at the start of a backup's ID in RFC 3339 form."""
    digits = backup_id.partition("-")[0]
    with contextlib.suppress(ValueError):
        return f"{datetime.datetime.strptime(digits, '%Y%m%dT%H%M%S%z'):%Y-%m-%dT%H:%M:%SZ}"
    return digits


def authentication_warning(node: Node, detail: Snapshot) -> str:
    """Return a warning if restoring `detail` turns authentication off, or may do so."""
    if "authentication" in detail.extra_state.split(",") or node.peers.generation() is None:
        return ""
    enabled = _is_authentication_on(node)
    if enabled is None:
        return _AUTH_MAY_TURN_OFF
    return _AUTH_TURNS_OFF if enabled else ""


def _is_authentication_on(node: Node) -> bool | None:
    """Return whether the current cluster has authentication enabled, None if that is unknown.

    If etcd does not respond, the peer relation and this unit's database are consulted. Both may be
    out of date, so they can make the result True, but never False.
    """
    with contextlib.suppress(errors.EtcdError), node.client() as client:
        return client.auth_enabled()
    if node.peers.state().get("authentication") == "on":
        return True
    database = node.root.etcd_dir / "member" / "snap" / "db"
    with contextlib.suppress(OSError, ValueError), bbolt.File(database) as file:
        if "authentication" in snapshot.read_extra_state(file):
            return True
    return None


@contextlib.contextmanager
def _open_source(
    charm: CharmInterface, node: Node, params: Mapping[str, Any]
) -> Generator[Source]:
    """Yield the backup, point in time or file to restore."""
    given = [key for key in _SOURCES if params.get(key)]
    if len(given) > 1:
        raise RefusedError(f"{' and '.join(given)} cannot be combined. Give only one of them")
    local = _select_local(charm, node, params)
    if given and given != ["path"] and not local:
        yield _stored_source(charm, node, params)
        return
    named = local.path if local else params.get("path")
    path = named or install.fetch_resource(charm.model, "snapshot")
    if not path:
        raise RefusedError(
            "There is nothing to restore. For the newest backed-up data, give time=latest. "
            "Otherwise give path=, backup-id=, time= or revision=, or attach the snapshot resource"
        )
    allowed = params["allow-missing-hash"]
    with restore.verified_file(node, str(path), allow_missing_hash=allowed) as file:
        yield Source(
            restore.file_detail(node, str(path), file.info),
            _local_notes(local) if local else _file_notes(file, params),
            file.copy.path if file.copy.unpacked else None,
            file,
            local=local,
        )


def _select_local(
    charm: CharmInterface, node: Node, params: Mapping[str, Any]
) -> LocalSnapshot | None:
    """Return the local snapshot that the parameters name, if they name one."""
    wanted = "latest" if latest.is_named(params.get("time")) else params.get("backup-id")
    if not wanted or params.get("cluster-name"):
        return None
    has_remote = charm.build_backups(node).refusal != keeper_files.NO_REMOTE
    return local_snapshots.select(node.root.path, wanted, has_remote=has_remote)


def _local_notes(local: LocalSnapshot) -> tuple[str, ...]:
    return (
        f"snapshot {local.id}, taken at {_backup_time(local.manifest.id)}",
        "all later writes are left out",
        "the snapshot holds no keys" if local.manifest.revision <= 1 else "",
    )


def _stored_source(charm: CharmInterface, node: Node, params: Mapping[str, Any]) -> Source:
    """Return the backup or the point in time that the parameters name."""
    backups, cluster_name = charm.build_backups(node), params.get("cluster-name", "")
    if params.get("backup-id"):
        source = _backup_source(backups, params["backup-id"], cluster_name)
    elif latest.is_named(params.get("time")):
        detail, note, warnings = backups.select_latest(cluster_name)
        source = Source(detail, (note, backups.ownership_note(detail)), warnings=tuple(warnings))
    else:
        detail, note = backups.select_point_in_time(
            params.get("revision", 0), params.get("time", ""), cluster_name
        )
        source = Source(detail, (note, backups.ownership_note(detail)))
    restore.check_quota(node, source.detail.size)
    return source


def _backup_source(backups: Backups, wanted: str, cluster_name: str) -> Source:
    """Return a plain backup, with a note on the later revisions that it leaves out."""
    manifest, detail = backups.select_backup(wanted, cluster_name)
    later, warnings = backups.count_left_out(manifest, cluster_name), ()
    if later is None:
        warnings = ("WARNING: the archive cannot be listed, so it may have later revisions",)
    elif later.restorable and wanted.strip().lower() in ("latest", "proven"):
        warnings = (
            f"WARNING: the remote has {later.restorable} later revisions than this backup. To "
            "include them, restore time=latest instead",
        )
    notes = (
        f"backup {detail.id}, taken at {_backup_time(detail.id)}",
        f"{later.known} later revisions are left out" if later else "",
        backups.ownership_note(detail),
    )
    return Source(detail, notes, warnings=warnings, left_out=later.known if later else None)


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
