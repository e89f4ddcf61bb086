"""This unit's part in an etcd upgrade: the dry run, the switch and the rollback."""

from __future__ import annotations

import contextlib
import logging
import time
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from backup import create
from cluster.analysis import queries
from cluster.model import steps, upgrade_record, versions
from cluster.model.unit_record import Failure
from cluster.model.view import Member
from cluster.upgrade import preflight
from cluster.upgrade.preflight import UpgradeCheck
from etcd.client import snapshot_pace
from etcd.client.api import Client
from etcd.datadir import inspection, root
from etcd.offline import snapshot
from etcd.release import dry_run, staging, stored_members, v2_store
from etcd.server import config as etcd_config
from etcd.server import known_settings, service
from hook.context import configurator
from hook.context.configurator import EtcdConfigurator
from hook.lifecycle import installed_releases
from machine import files, writeback
from values import juju_run

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.upgrade_record import Upgrade
    from hook.context.unit import Node

log = logging.getLogger(__name__)

LOG_SNAPSHOT_WAIT = 30.0
"""Seconds that etcd gets to write a raft snapshot, after it has loaded its database."""


def begin(node: Node, record: Upgrade) -> None:
    """Leader: start an upgrade or a downgrade that the operator has confirmed.

    A cluster that leaves the distribution's package follows the bundled releases from now on.

    Raises:
        errors.InstallError: a release is unusable. Nothing was changed.
    """
    staging.ensure_unpacked(record.to)
    staging.ensure_unpacked(last := record.goal or record.to)
    if last != staging.staged() and last in staging.bundled():
        node.peers.follow_bundled()
    node.peers.set_upgrade(record)


def find_dropped_settings(node: Node, route: Sequence[str]) -> str:
    """Return which of the `extra-settings` a release on the route lacks, or "" if none does.

    Raises:
        errors.EtcdError: a release cannot be unpacked or run.
    """
    for release in route:
        staging.ensure_unpacked(release)
        program = staging.folder(release) / "etcd"
        if unknown := known_settings.find_unknown(program, node.settings.extra):
            return (
                f"etcd {upgrade_record.version_of(release)} has no setting {', '.join(unknown)}. "
                "Change the option extra-settings first"
            )
    return ""


def check_v2_store(node: Node, route: Sequence[str]) -> list[UpgradeCheck]:
    """Check this unit's data for leftovers of the v2 API, if the route leaves that API behind.

    Raises:
        errors.DataError: the raft log cannot be read.
    """
    if not route or not _drops_v2(route[-1]):
        return []
    found = v2_store.read(node.root.etcd_dir)
    repair = f"it has {found.requests}. To drop them, each member restarts one more time"
    return [
        UpgradeCheck("the v2 store has no keys", _describe_v2_keys(node, found.keys)),
        UpgradeCheck("the raft log has no v2 requests", repair=repair if found.requests else ""),
    ]


def _drops_v2(release: str) -> bool:
    """Return whether the installed etcd can read v2 data and `release` cannot."""
    return service.version()[:2] < v2_store.REMOVED_IN <= versions.minor_of(release)


def _describe_v2_keys(node: Node, keys: Sequence[str]) -> str:
    if not keys:
        return ""
    return (
        f"etcd 3.6 does not start with keys of the v2 API ({', '.join(keys[:3])}). To drop them, "
        f"stop the clients, run {juju_run.quoted(node.application, 'snapshot')}, and restore that "
        "snapshot"
    )


def _needs_raft_snapshot(node: Node, release: str) -> bool:
    """Return whether `release` would crash on the entries since this member's raft snapshot."""
    if _drops_v2(release):
        return v2_store.read(node.root.etcd_dir).requests > 0
    return dry_run.needs_raft_snapshot(service.version(), versions.minor_of(release))


def dry_run_release(node: Node, record: Upgrade) -> None:
    """Run the new release on a copy of this unit's data, and report the result to the peers."""
    with writeback.flush_steadily(node.root.path):
        why = _run_checks(node, record)
    if why:
        log.warning("The dry run of etcd %s failed: %s", record.to, why)
        unfit = Failure(str(record.number), why)
        node.state.update_rollout(upgrade_failure=unfit, checked_upgrade=0)
    else:
        node.state.update_rollout(upgrade_failure=None, checked_upgrade=record.number)


def _run_checks(node: Node, record: Upgrade) -> str:
    try:
        staging.ensure_unpacked(record.to)
    except errors.InstallError as error:
        return str(error)
    if _drops_v2(record.to) and (keys := v2_store.read(node.root.etcd_dir).keys):
        return _describe_v2_keys(node, keys)
    # Decide this before the copy, which may start from an older raft snapshot than the member.
    needs_raft_snapshot = _needs_raft_snapshot(node, record.to)
    installed_releases.remove_dry_run_files(node)
    saved = node.root.path / installed_releases.SNAPSHOT_NAME
    program = staging.folder(record.to) / "etcd"
    try:
        config = EtcdConfigurator(node).config_for(program)
    except errors.SettingError as error:
        return f"{error}. Change the option extra-settings"
    with Client([node.local_url], node.current_admin_tls()) as online:
        need = dry_run.required_bytes(node.root.etcd_dir, online.status(node.local_url).db_size)
        _make_room(node, need)
        if short := files.space_problem(
            node.root.path, need, dry_run.SPACE_MARGIN, "the data disk"
        ):
            return f"testing the new release on a copy of the data needs more space: {short}"
        members, begins, sha256 = _take_snapshot(node, online)
        running = service.version()
        to = service.version(program)
        if to[:2] > running[:2] and dry_run.membership_mismatches(saved, members):
            # A patched etcd corrects a member's entry in the stored member list only when that
            # member starts. Rewrite the entries, to also correct those of members that started
            # before the patch.
            online.rewrite_voters()
            members, begins, sha256 = _take_snapshot(node, online)
    info = snapshot.verify(saved, sha256=sha256)
    if info.auth_enabled and running[:2] == (3, 4) < to[:2]:
        return (
            "authentication is enabled, and etcd 3.4 and 3.5 cannot read each other's users. "
            "To keep it on, restore a backup into a new application. To upgrade in place, with "
            "every key open to every client meanwhile, set authentication=false until the end. If "
            "you enabled it by hand, use `etcdctl auth disable` instead"
        )
    if to[:2] > running[:2] and (wrong := dry_run.membership_mismatches(saved, members)):
        return (
            f"the member list stored in the database is wrong: it has {'; '.join(wrong)}. To "
            "correct the list, first attach the newest patch release of etcd "
            f"{versions.dotted(running[:2])}"
        )
    if running[:2] < preflight.MARKS_OBEYED_SINCE <= to[:2] and stored_members.marked_removed(
        saved
    ):
        return "the database marks a member as removed. Run the upgrade again to repair that"
    down = to[:2] < running[:2]
    present = EtcdConfigurator(node).config_for() if down or needs_raft_snapshot else None
    folder = node.root.path / root.DRY_RUN_FOLDER
    found = dry_run.find_problem(program, config, saved, folder, present, begins)
    if not found:
        configurator.record_valid(config)
    return found


def _take_snapshot(
    node: Node, online: Client
) -> tuple[tuple[Member, ...], tuple[str, bytes], str]:
    """Take the pre-upgrade snapshot. Return its members, raft snapshot and SHA-256."""
    members = online.members().members
    begins = dry_run.raft_snapshot(node.root.etcd_dir)
    saved = node.root.path / installed_releases.SNAPSHOT_NAME
    with create.snapshot_lock():
        pacer = snapshot_pace.Pacer(
            online, node.local_url, dry_run.SNAPSHOT_RATE, saved.parent, must_finish=True
        )
        taken = online.snapshot(saved, node.local_url, progress=pacer.advance)
    if online.members().members != members:  # The snapshot's member list is out of date.
        raise errors.DataError("the member list changed while the database was being copied")
    return members, begins, taken.sha256


def _make_room(node: Node, need: int) -> None:
    """Delete the previous pre-upgrade snapshot, if `need` bytes fit only without it."""
    missing = files.missing_bytes(node.root.path, need, dry_run.SPACE_MARGIN)
    saved = node.root.path / installed_releases.SNAPSHOT_NAME
    with contextlib.suppress(FileNotFoundError):
        if 0 < missing <= saved.stat().st_size:
            saved.unlink()


def prepare_data(node: Node, release: str) -> None:
    """Have the running etcd bring its data into a state that `release` can start from."""
    if service.version()[:2] == (3, 4) < versions.minor_of(release):
        with Client([node.local_url], node.current_admin_tls()) as member:
            stored_members.save_raft_position(member)
    force_raft_snapshot(node, release)


def force_raft_snapshot(node: Node, release: str) -> None:
    """Make the running etcd write a raft snapshot, if the next release cannot read its log.

    Raises:
        errors.ToolError: no snapshot was written in time. This is retried under the next restart
            lock.
    """
    if not _needs_raft_snapshot(node, release):
        return
    # If this hook is killed, the next one must rewrite the configuration.
    configurator.FINGERPRINT_FILE.remove()
    etcd_config.ensure_config(
        structs.replace(EtcdConfigurator(node).config_for(), snapshot_count=1)
    )
    before = dry_run.newest_snapshot(node.root.etcd_dir)
    reads = inspection.database_size(node.root.etcd_dir) / queries.DISK_READ_RATE
    service.restart(wait=LOG_SNAPSHOT_WAIT + reads)
    EtcdConfigurator(node).configure()  # etcd has read the temporary configuration.
    until = time.monotonic() + LOG_SNAPSHOT_WAIT
    with node.client() as online:
        # etcd also takes snapshots while it replays its log, and those may cover too little.
        while dry_run.newest_snapshot(node.root.etcd_dir) == before or (
            _drops_v2(release) and v2_store.read(node.root.etcd_dir).requests
        ):
            if time.monotonic() > until:
                raise errors.ToolError("etcd did not write a raft snapshot in time")
            online.revoke(online.grant(60))  # adds log entries without changing any key
            time.sleep(0.1)


def switch_release(release: str) -> None:
    """Stop etcd, and make its next start use another release.

    Raises:
        errors.EtcdError: the release is missing. Nothing was changed.
    """
    staging.ensure_unpacked(release)
    service.stop()
    staging.switch(release)


def roll_back_release(node: Node, step: steps.SwitchBack) -> None:
    """Switch to the previous release, and report to the peers that the new one failed.

    etcd is stopped before the cluster version is checked. Otherwise the member could still come up
    on the new release, and the cluster would adopt the new version within seconds.

    Raises:
        errors.EtcdError: the previous release is missing, or can no longer read the data.
    """
    service.stop()
    agreed = installed_releases.read_cluster_version(node)
    if versions.minor_of(agreed) > versions.minor_of(step.release):
        service.start()
        raise errors.DataError(
            f"cannot roll back to etcd {upgrade_record.version_of(step.release)}, because the "
            f"cluster version is already {agreed}"
        )
    switch_release(step.release)
    log.warning("Rolling back to etcd %s: %s", step.release, step.reason)
    unfit = Failure(str(step.number), step.reason)
    node.state.update_rollout(upgrade_failure=unfit, checked_upgrade=0)
