"""Gets a cluster's last writes off this machine, after a restore or before the cluster's removal.

Clients write until quorum is lost, so no backup of a running cluster can be sure to be the last.
But a member applies a write before it acknowledges it. So each unit reads its own stopped member's
database, and uploads what the remote lacks. Together, the units save every acknowledged write.

This uses only the disk and the keeper's files. It needs no quorum, no other unit and no relation,
because Juju may have taken those away before the first hook of a removal.
"""

from __future__ import annotations

import contextlib
import logging
import os
import pathlib
import time
from collections.abc import Callable

import errors
from backup import create, keeper_files, keeper_status
from backup.admin import current_status
from backup.continuity.assessment import Assessment
from backup.host import REAL, MemberAccess
from backup.pitr import archive, auth_history, tail
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote import rclone
from backup.remote.error_map import RemoteError
from cluster.model.unit_record import Fault
from cluster.model.view import Service
from errors import BackupError
from etcd.datadir import inspection
from etcd.datadir.retained import RetainedData
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.faults import fault_reports
from etcd.server import service
from hook.backups import related_remote
from keeper.archiver import outbox
from machine import disks, files, state_file, waiting
from machine.state_file import StateFile
from values import durations

log = logging.getLogger(__name__)

TIME_LIMIT = 900.0
"""Seconds by which saving the last writes may delay a unit's removal."""
_RETRY = (2.0, 30.0)  # seconds between attempts: initial and maximum backoff

DEADLINE = StateFile(
    files.MEMORY / "last-writes",
    state_file.text(float, str),
    default=None,
    folder_mode=0o755,
)


def archive_replaced(kept: RetainedData) -> None:
    """Upload the revisions of a replaced cluster that the archive lacks, if archiving is on.

    If the remote is unreachable, the segments are left for the keeper to upload. Other errors are
    logged and not raised, because they must not hold up the new cluster.

    `kept` is this unit's data of that cluster.
    """
    config = keeper_files.read_config()
    if config is None or config.off or not config.backups.archive_interval or kept.stamp is None:
        return
    data_dir = kept.path / inspection.ETCD_DIR
    if kept.stamp.describe_foreign(data_dir):
        return
    if keeper_status.FILE.read().folder.write_denial:  # the folder belongs to another application
        return
    tail.warn_about_log(data_dir)
    try:
        remote = config.storage.root()
        with create.work_directory(pathlib.Path(config.workspace.workdir)) as folder:
            try:
                _archive_tail(config, remote, data_dir, kept.stamp, folder)
            except RemoteError as error:
                log.warning(
                    "The replaced cluster's last revisions will be uploaded later: %s", error
                )
                outbox.Outbox(keeper_files.OUTBOX).take_all(folder / tail.SEGMENTS)
    except (errors.EtcdError, RemoteError, OSError) as error:
        log.warning(
            "Cannot archive the replaced cluster's last revisions from %s: %s", kept.path, error
        )


def save_before_removal(show: Callable[[str], None], *, only_if_running: bool = False) -> None:
    """Stop the member of a unit that is being removed, and save its last writes. Log any failure.

    Call this in every hook of the removal. The first call does the work. A later call continues
    it if that hook was killed, and repeats it if etcd has run again since.

    Args:
        show: called with the unit's status message while this waits.
        only_if_running: do not begin if etcd is stopped, as it is once the member has left a
            cluster that continues.
    """
    try:
        config = keeper_files.read_config()
        if config is None or config.lineage.takeover:  # The old members of a takeover continue.
            return
        deadline = DEADLINE.read()
        is_running = service.state() is Service.RUNNING
        if not is_running and (deadline == 0 or (deadline is None and only_if_running)):
            return
        if (target := find_target(config.storage, config.backups)) is None:
            return
        deadline = deadline or time.monotonic() + TIME_LIMIT
        with contextlib.suppress(OSError):  # A full disk must not cost the writes.
            DEADLINE.write(deadline)
        # `destroy-model` detaches a volume at once. An open folder keeps it from being unmounted.
        with os.scandir(config.workspace.data_root):
            service.stop(last=True)
            if not is_running:  # It may have crashed.
                tail.warn_about_log(DataRoot(config.workspace.data_root).etcd_dir)
            _save_with_retries(config, target, deadline, show)
    except (errors.Error, OSError) as error:
        log.warning("This unit's last writes were not saved: %s", disks.explain(error))
    with contextlib.suppress(OSError):
        DEADLINE.write(0.0)


def find_target(
    storage: keeper_files.Storage, options: keeper_files.BackupOptions
) -> related_remote.Target | None:
    """Return where the last writes go, or None if this application takes no backups."""
    if options.interval <= 0:  # Such as a drill, which may read another application's folder.
        return None
    if storage.remote:
        return related_remote.Target(storage.root().settings, bool(options.archive_interval))
    return related_remote.read_just_removed()


def _save_with_retries(
    config: keeper_files.Config,
    target: related_remote.Target,
    deadline: float,
    show: Callable[[str], None],
) -> None:
    """Repeat `save` while the remote fails, until the monotonic time `deadline`.

    Every failure of the remote is retried: the operator can still repair the store, but cannot get
    the disk back.
    """
    remote = rclone.Remote(target.settings)
    backoff = waiting.Backoff(*_RETRY)
    problem = ""
    with (
        contextlib.suppress(waiting.TimeLimitReached),
        waiting.time_limit(deadline - time.monotonic()),
    ):
        while True:
            left = durations.format_seconds(round(max(deadline - time.monotonic(), 1)))
            status = f"Saving the last writes to {remote.location}, for up to {left}"
            show(f"{status}. Retrying after: {problem}" if problem else status)
            try:
                save(config, remote, archives=target.archives)
            except RemoteError as error:
                problem = str(error)
                log.warning("Cannot save the last writes yet, and will retry: %s", error)
                time.sleep(backoff.next_delay())
            else:
                return
    limit = durations.format_seconds(TIME_LIMIT)
    raise BackupError(f"the upload did not finish within {limit}. {problem}".strip())


def save(
    config: keeper_files.Config,
    remote: rclone.Remote,
    *,
    archives: bool,
    member: MemberAccess = REAL.etcd,
) -> None:
    """Upload what the remote lacks of this unit's data. Its member must be stopped.

    That is the archive's tail if `archives` is set and the tail is enough, and otherwise a backup.

    Raises:
        BackupError: the data must not be stored in the folder.
        errors.EtcdError: the data is damaged, or contradicts the archive.
        RemoteError: the remote failed.
    """
    root = DataRoot(config.workspace.data_root)
    stamp = root.stamp()
    if stamp is None or root.blocks_clients():  # No client has written to this data.
        return
    if why := stamp.describe_foreign(root.etcd_dir):
        raise BackupError(f"its data is not the cluster's: {why}")
    if fault_reports.DATA.read().fault in (Fault.DIVERGED, Fault.DISPUTED):
        raise BackupError("its data differs from that of other members")
    held = member.read_stopped(root.etcd_dir)
    catalog = config.storage.catalog(remote)
    found = current_status.assess_folder(config, remote, held.cluster_id)
    if found.denial:
        raise BackupError(found.denial)

    saved = 0  # the last revision that can be restored with the present users and roles
    # Only a backup holds users and roles.
    if found.newest and held.auth <= auth_history.state_of(found.newest):
        saved = found.newest.revision
    workdir = pathlib.Path(config.workspace.workdir)
    if archives and 0 < saved < held.revision:
        with contextlib.suppress(errors.GapError), create.work_directory(workdir) as folder:
            saved = _archive_tail(config, remote, root.etcd_dir, stamp, folder)
    if saved < held.revision:
        if not found.is_claimed:
            _check_not_replaced(found, stamp)
            catalog.write_owner(found.owner_record)
        origin = create.Origin(
            config.identity.unit, config.workspace.data_root, config.lineage.highest_revision
        )
        taken = member.back_up_stopped(root.etcd_dir, stamp, catalog, workdir, origin)
        log.info("Stored the last backup, %s", taken.id)
    log.info("The remote has all of this member's data, up to revision %d", held.revision)


def _check_not_replaced(found: Assessment, stamp: Stamp) -> None:
    """Raise `BackupError` if this unit has missed a restore, so that its data is outdated."""
    if any(each.generation > stamp.generation for each in found.listing.signed):
        raise BackupError("a restore or a recovery has replaced its data")


def _archive_tail(
    config: keeper_files.Config,
    remote: rclone.Remote,
    data_dir: pathlib.Path,
    stamp: Stamp,
    folder: pathlib.Path,
) -> int:
    """Call `tail.archive_missing_revisions` for the keeper's folder."""
    keys = config.storage.signing_keys()
    recorded = archive.Archive(remote, config.storage.folder, keys=keys)

    def read_points(cluster_id: int) -> RecoveryPoints:
        found = current_status.assess_folder(config, remote, cluster_id)
        return found.with_segments(recorded.list_segments(cluster_id)).points

    return tail.archive_missing_revisions(data_dir, stamp, read_points, recorded, keys, folder)
