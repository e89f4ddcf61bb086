"""Observes the etcd releases on this machine, and deletes those that are no longer needed.

Every hook uses this module. Only an upgrade loads `hook.lifecycle.upgrade`.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

import errors
from backup.restore import peer_transfer
from cluster.model import versions
from cluster.model.mode import Stage
from cluster.model.view import Releases
from etcd.datadir import inspection, root
from etcd.release import staging, stored_members
from etcd.server import service
from machine import files, systemd
from relations.peer import relation

if TYPE_CHECKING:
    import pathlib

    from hook.context.unit import Node

RETENTION = 86400.0  # seconds to keep the previous release and its snapshot
SNAPSHOT_NAME = "before-upgrade.db"
"""A verified snapshot from before the last upgrade, in the data root of each unit."""


def observe_releases(node: Node) -> Releases:
    """Return the etcd releases on this machine."""
    active = staging.active()
    record = node.peers.upgrade()
    in_progress = record is not None and record.phase.in_progress
    may_rise = record is not None and in_progress and (active == record.to or record.goal)
    data = read_cluster_version(node) if may_rise else ""
    if (
        not data and not node.state.me.progress.last_started
    ):  # An attached volume may have newer data.
        data = inspection.cluster_version(node.root.etcd_dir)
    size = inspection.database_size(node.root.etcd_dir) if in_progress else 0
    lent = systemd.service_has_cgroup(peer_transfer.RELEASE_UNIT)
    bundled = () if node.settings.etcd_source == relation.PACKAGE else staging.bundled()
    offered = staging.offered(max(map(versions.minor_of, (data, *_list_needed(node, active)))))
    packaged = staging.follows_package()
    database = node.root.etcd_dir / "member" / "snap" / "db"
    marks = stored_members.marked_removed(database) if versions.minor_of(active) == (3, 5) else ()
    return Releases(
        active, offered, staging.previous(), data, size, lent, bundled, packaged, marks
    )


def _list_needed(node: Node, active: str) -> tuple[str, ...]:
    """Return the versions that this unit's release must reach, for the data it has or gets."""
    if node.root.current.exists():
        return (active,)
    if node.mode.stage is Stage.STANDBY:
        return active, _read_primary_version()
    if (record := node.peers.generation()) is None:
        return (active,) if node.peers.proposal() else ()
    others = (
        unit.installed.release for unit in node.peers.units() if unit.disk.token == record.token
    )
    return active, min(others, key=versions.minor_of, default="")


def _read_primary_version() -> str:
    """Return the etcd version of this standby's primary, or "" if it is unknown or has none."""
    from backup.standby import status  # Everyday hooks do not load this.

    return status.FILE.read().etcd_version


def release_for(node: Node, minor: versions.MinorVersion) -> str:
    """Return the release with which this unit would restore data of a minor version.

    While no unit has data, there is nothing to upgrade, so a bundled release can simply be chosen.
    A standby keeps its primary's version, although its data may start from an older backup.
    """
    active = staging.active()
    wanted = staging.offered(max(minor, versions.minor_of(_read_primary_version())))
    free = staging.staged() == staging.default_bundled() != "" and no_unit_has_data(node)
    return wanted if free and versions.minor_of(wanted) != versions.minor_of(active) else active


def switch_for_snapshot(node: Node, path: pathlib.Path, at_least: str = "") -> None:
    """Make the result of `release_for` active. A damaged file is left for the caller to report.

    `at_least` is the version that the cluster had, if the file was built from an earlier backup.

    Raises:
        errors.InstallError: the release is unusable.
    """
    from etcd.offline import snapshot  # Only a restore loads this.

    with contextlib.suppress(errors.SnapshotError):
        minor = max(snapshot.written_by(path), versions.minor_of(at_least))
        staging.switch(release_for(node, minor))


def no_unit_has_data(node: Node) -> bool:
    """Return whether no unit has data, in which case any etcd release can be started directly."""
    return not any(unit.disk.token for unit in node.peers.units())


def describe_awaited(node: Node) -> str:
    """Return how to finish the upgrade or the downgrade in progress, or "" if there is none."""
    record = node.peers.upgrade()
    if record is None or not record.is_running_on(node.peers.generation()):
        return ""
    return record.describe_wait(node.application)


def read_cluster_version(node: Node) -> str:
    """Return etcd's cluster version, or "" if it is unknown.

    An etcd older than this version can neither start nor join. The running cluster is asked as
    well as the local database, which may be out of date if its member stopped early.
    """
    found_versions = [inspection.cluster_version(node.root.etcd_dir)]
    with contextlib.suppress(errors.EtcdError), node.client() as online:
        found_versions.append(online.cluster_version())
    return max(found_versions, key=versions.minor_of)


def remove_dry_run_files(node: Node) -> None:
    """Delete the files of an interrupted dry run, which take up space that etcd may need."""
    for name in (root.DRY_RUN_FOLDER, f"{SNAPSHOT_NAME}.part"):
        files.remove(node.root.path / name)


def clean_up(node: Node) -> None:
    """Delete the leftovers of killed hooks, and releases that are no longer needed.

    The previous release and the pre-upgrade snapshot are kept for a day.
    """
    # After a move to storage, the machine's own disk may still hold copies of the data.
    roots = {node.root.path, service.DATA_ROOT}
    for path in roots:
        root.DataRoot(path).remove_leftovers()
    if node.state.me.rollout.release_offer is None:
        # The transfer service has exited, or the machine rebooted.
        staging.transfer_tarball().unlink(missing_ok=True)
    record = node.peers.upgrade()
    if record is not None and record.phase.in_progress:
        return
    remove_dry_run_files(node)
    old = staging.seconds_since_switch() > RETENTION
    staging.remove_unused(forget=old)
    for saved in (path / SNAPSHOT_NAME for path in roots):
        with contextlib.suppress(FileNotFoundError):
            # An upgrade that never switched releases has no switch time, so use the file's age.
            if old or (not staging.previous() and time.time() - saved.stat().st_mtime > RETENTION):
                saved.unlink()
