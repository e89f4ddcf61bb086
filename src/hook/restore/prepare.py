"""Fetches a proposal's snapshot, and restores it next to this unit's running data."""

from __future__ import annotations

import contextlib
import functools
import logging
import pathlib
import shutil
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from backup import keeper_files
from backup.pitr.archive import DamagedError
from backup.remote.error_map import RemoteError
from backup.restore import client_keys, fetch
from cluster.analysis import revision_bump
from cluster.model import generation
from cluster.model.generation import (
    Generation,
    InitialMember,
    LocalFile,
    RemoteBackup,
    SharedFile,
    SourceDetail,
    Survivor,
    UnitSnapshot,
)
from cluster.model.view import Service
from etcd.changelog import auth
from etcd.datadir.stamp import Stamp
from etcd.offline import in_place, salvage, snapshot
from etcd.server import service
from hook.backups import damage_reports
from hook.lifecycle import installed_releases
from hook.restore import local_file, sharing, space_checks

if TYPE_CHECKING:
    from collections.abc import Generator

    from hook.backups.manager import Backups
    from hook.context.unit import Node

log = logging.getLogger(__name__)


def prepare(
    node: Node, proposal: Generation, initial_member: InitialMember, backups: Backups | None = None
) -> None:
    """Restore a proposal's snapshot into a new directory, without touching the running data.

    `initial_member` is this unit's entry in the proposal. `backups` is needed for a source on a
    remote.

    Raises:
        errors.EtcdError: the snapshot cannot be fetched, or does not match the proposal.
    """
    stamp = Stamp.of(proposal, initial_member.member, node.peers.deployment)
    with _open_snapshot(node, proposal, backups) as (path, bump):
        run_restore = functools.partial(
            snapshot.restore,
            name=initial_member.member,
            initial_cluster=proposal.initial_cluster,
            token=proposal.token,
            peer_url=initial_member.peer_url,
            bump=bump,
            skip_hash_check=True,  # already checked against the proposal's SHA-256
        )
        directory = node.root.begin_prepare(stamp) / "etcd"
        # Without an old cluster, clients are waiting already, so etcd compacts while it serves.
        is_serving = service.state() is Service.RUNNING
        in_place.restore(path, directory, run_restore, compact=is_serving)


@contextlib.contextmanager
def _open_snapshot(
    node: Node, proposal: Generation, backups: Backups | None
) -> Generator[tuple[pathlib.Path, int]]:
    """Yield the proposal's snapshot, verified and on this unit's disk. Delete it afterwards.

    The second item is how much to raise the revision, so that watchers notice the restore.
    """
    detail = proposal.detail
    directory = node.download_dir
    node.root.ensure()  # Also deletes a half-finished restore, to free its space.
    if proposal.source is generation.Source.SURVIVOR:
        shutil.rmtree(directory, ignore_errors=True)
        try:
            ordered = isinstance(detail, Survivor) and bool(detail.by_operator)
            info = salvage.salvage(node.root.etcd_dir, directory, allow_damaged_log=ordered)
            high = max(
                revision_bump.highest_known(proposal),
                revision_bump.first_revision(snapshot=info.revision),
            )
            yield info.path, high - info.revision
        finally:
            shutil.rmtree(directory, ignore_errors=True)
        return
    bump = revision_bump.highest_known(proposal) - detail.revision
    if bump < 0:
        raise errors.EtcdError("the restore would lower the data's revision. Start it again")
    try:
        if isinstance(detail, UnitSnapshot):
            sharing.await_snapshot(node, proposal, detail)
        space_checks.check_free_space(node, detail.size, detail.revision)
        path = _fetch(node, detail, directory, backups)
        needs_keys = isinstance(detail, UnitSnapshot) and detail.needs_keys
        if needs_keys and not client_keys.in_file(path):
            raise errors.DataError(
                "the snapshot holds no keys. To empty the cluster, give allow-empty=true"
            )
        version = detail.etcd_version if isinstance(detail, RemoteBackup) else ""
        installed_releases.switch_for_snapshot(node, path, version)
        snapshot.check_version(
            path,
            empty=installed_releases.no_unit_has_data(node),
            awaited=installed_releases.describe_awaited(node),
        )
        _enable_auth_if_required(detail, path)
        # The size of a point in time is known only now. The quota is checked only if existing data
        # would be replaced. After a total loss, a read-only cluster is better than none.
        if _has_current_data(node):
            space_checks.check_quota(node, snapshot.database_size(path))
        yield path, bump
    except DamagedError as error:
        damage_reports.add(node, error.objects)
        raise errors.EtcdError(f"{error}. The next attempt leaves it out") from error
    except (RemoteError, errors.BackupError) as error:
        raise errors.EtcdError(str(error)) from error
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def _enable_auth_if_required(detail: SourceDetail, path: pathlib.Path) -> None:
    """Enable authentication in this unit's copy of the snapshot if the proposal requires it."""
    if isinstance(detail, generation.Snapshot) and "authentication" in detail.extra_state:
        try:
            auth.enable(path)
        except (OSError, ValueError) as error:
            raise errors.DataError(
                f"cannot turn authentication on in the restored data: {error}"
            ) from error


def _fetch(
    node: Node, detail: SourceDetail, directory: pathlib.Path, backups: Backups | None
) -> pathlib.Path:
    """Fetch the snapshot that `detail` describes into `directory`, and return its path."""
    if isinstance(detail, UnitSnapshot) and detail.unit == node.unit:
        return fetch.fetch(structs.replace(detail, url=""), directory).path
    if isinstance(detail, LocalFile) and (
        kept := local_file.find_copy(node, detail, unpacked=False)
    ):
        return kept  # The caller may change it, because the other units are served the original.
    remote = other = None
    if isinstance(detail, RemoteBackup) and backups:
        remote, other = backups.remotes_for(detail)
    source = _source(node, detail)
    tls = node.peer_tls_paths()
    keys = node.peers.ensure_backup_keys(keeper_files.SECRETS.read().keys)
    fetched = fetch.fetch(source, directory, remote, tls, other, keys)
    if fetched.warning:  # An automatic recovery has no action result to show it in.
        log.warning("%s", fetched.warning)
    return fetched.path


def _source(node: Node, detail: SourceDetail) -> fetch.Source:
    """Return where this unit fetches the snapshot from."""
    if isinstance(detail, LocalFile) and detail.unit == node.unit:
        path = str(local_file.find_copy(node, detail, unpacked=True) or detail.path)
        return fetch.FileSource(path, detail.sha256, detail.size)
    if isinstance(detail, SharedFile) and detail.url:
        return detail
    if isinstance(detail, RemoteBackup) and detail.folder and detail.id:
        return detail
    raise ValueError(f"the generation record has no usable snapshot source: {detail.source!r}")


def _has_current_data(node: Node) -> bool:
    """Return whether a unit that is not being removed holds the current cluster's data."""
    committed = node.peers.generation()
    return committed is not None and any(
        unit.alive and unit.disk.token == committed.token for unit in node.peers.units()
    )
