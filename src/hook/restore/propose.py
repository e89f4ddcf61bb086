"""Builds the proposal of a restore, which the Juju leader publishes."""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING

from msgspec import structs

import errors
from cluster.analysis import revision_bump
from cluster.model import generation
from cluster.model.generation import (
    Generation,
    InitialMember,
    LocalFile,
    SourceDetail,
)
from hook.restore import sharing, space_checks

if TYPE_CHECKING:
    from collections.abc import Callable

    from etcd.offline.snapshot import SnapshotInfo
    from hook.context.unit import Node


def file_detail(node: Node, path: str, info: SnapshotInfo) -> LocalFile:
    """Return the description of a verified file on this unit, as the source of a restore.

    If there are other units, the caller must serve the file to them with `sharing.start_share`.
    """
    detail = LocalFile(
        unit=node.unit,
        path=path,
        revision=info.revision,
        extra_state=info.extra_state,
        size=info.size,
        sha256=info.sha256,
    )
    url = sharing.choose_share_url(node, node.unit)
    return detail.shared_at(url) if url else detail


def build_proposal(
    node: Node,
    detail: SourceDetail,
    *,
    known: Callable[[], int] = lambda: 0,
    keep: str = "",
    skip_backup: bool = False,
) -> Generation:
    """Return the next generation, which every unit restores from the source in `detail`.

    Args:
        node: this unit, the Juju leader.
        detail: the source, from `file_detail` or `RestoreSources.select_backup`.
        known: returns the highest revision in the backups. It is called only if the cluster is
            unreachable and `detail` lacks that revision.
        keep: the directory for the replaced data, or "" to keep it in the data root.
        skip_backup: delete the replaced data once the new generation is healthy.

    Raises:
        errors.EtcdError: no unit is ready, or `keep` is unusable.
    """
    if keep:
        space_checks.check_retention_dir(node, keep)
    committed = node.peers.generation()
    initial_members = tuple(
        InitialMember(unit.name, unit.peer_url)
        for unit in node.peers.units()
        if unit.alive and unit.peer_url
    )
    if not initial_members:
        raise errors.DataError(
            "no unit has etcd installed yet. Wait for the installation, then try again"
        )
    reported = node.peers.units()
    # Attached disks with data block a restore, unless starting from them has failed. The data on
    # the disks is moved aside, not deleted.
    if (
        committed is None
        and any(u.disk.token for u in reported)
        and not any(u.progress.failure for u in reported)
    ):
        raise errors.DataError(
            "cannot restore yet, because the cluster is about to start from the data on the "
            "attached disks. Nothing was changed. Wait until it has started, then try again"
        )
    high = _first_revision(node, detail, committed, known)
    return Generation(
        number=committed.number + 1 if committed else 1,
        token=secrets.token_hex(16),
        source=generation.Source.BACKUP,
        initial_members=initial_members,
        detail=structs.replace(detail, first_revision=high),
        keep=keep,
        skip_backup=skip_backup,
    )


def _first_revision(
    node: Node,
    detail: SourceDetail,
    committed: Generation | None,
    known: Callable[[], int],
) -> int:
    """Return the revision at which the restored cluster starts.

    It is higher than any revision that this unit finds in the snapshot, the running cluster, the
    units' disks or the backups.
    """
    live = 0
    backups = detail.first_revision
    disks = [unit.disk.facts for unit in node.peers.units()]
    try:
        with node.client() as client:
            live = client.revision()
    except errors.EtcdError:
        disks.append(node.root.inspect_disk(facts=True).facts)
        backups = backups or known()
    return revision_bump.first_revision(
        snapshot=detail.revision,
        live=live,
        disks=disks,
        record=committed,
        backups=backups,
    )
