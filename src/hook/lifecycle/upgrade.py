"""This unit's part in an upgrade: what it has of etcd, the rehearsal, and the way back."""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import time
from typing import TYPE_CHECKING

import errors
from backup import create
from backup.restore import peer_transfer
from cluster.analysis import queries
from cluster.model import steps, upgrade_record, versions
from cluster.model.view import Failure, Member, Releases
from etcd.client.api import Client
from etcd.datadir import inspection
from etcd.offline import snapshot
from etcd.release import dry_run, staging
from etcd.server import config as etcd_config
from etcd.server import service
from hook.context import config_validation, configurator
from hook.context.configurator import EtcdConfigurator
from machine import files, systemd

if TYPE_CHECKING:
    from cluster.model.upgrade_record import Upgrade
    from hook.context.unit import Node

log = logging.getLogger(__name__)

KEPT = 86400.0  # seconds that what ran before an upgrade is kept
REWRITTEN = 30.0  # seconds for etcd to snapshot its log, once it has read its database
SAFE = "before-upgrade.db"
"""A verified snapshot from before the last upgrade, in the data root of each unit."""
REHEARSAL = "rehearsal"
"""The copy that a release is tried on, beside it."""


def releases(node: Node) -> Releases:
    """What this unit's machine has of etcd."""
    active, record = staging.active(), node.peers.upgrade()
    goes_on = record is not None and record.phase.open
    switched = record is not None and goes_on and active == record.to
    data = _cluster_version(node) if switched else ""
    size = inspection.database_size(node.root.etcd_dir) if goes_on else 0
    lent = systemd.service_runs(peer_transfer.LOAN_UNIT)
    return Releases(active, staging.offered(), staging.before(), data, size, lent)


def is_empty(node: Node) -> bool:
    """Whether no unit has data: what is attached runs at once, whatever ran before."""
    return not any(unit.token for unit in node.peers.units())


def _cluster_version(node: Node) -> str:
    """The version that no etcd below it joins or starts with, "" where nobody knows it.

    The database of a member that ended early is behind what the others have agreed upon.
    """
    told = [inspection.cluster_version(node.root.etcd_dir)]
    with contextlib.suppress(errors.EtcdError), node.client() as online:
        told.append(online.cluster_version())
    return max(told, key=versions.minor_of)


def rehearse(node: Node, record: Upgrade) -> None:
    """Try the release on a copy of this unit's data, and note for all whether it runs."""
    why = _why_not(node, record)
    if why:
        log.warning("etcd %s does not run here: %s", record.to, why)
        unfit = Failure(str(record.number), why)
        node.state.update_me(unfit=unfit, fit=0)
    else:
        node.state.update_me(unfit=None, fit=record.number)


def _why_not(node: Node, record: Upgrade) -> str:

    clear(node)
    safe, program = node.root.path / SAFE, staging.folder(record.to) / "etcd"
    with Client([node.local_url], node.tls_now()) as online:
        need = dry_run.room(node.root.etcd_dir, online.status(node.local_url).db_size)
        free = _make_room(node, need)
        if free < need:
            return (
                f"trying it on a copy of the data needs {need >> 20} MiB beside the data, and "
                f"{free >> 20} MiB are free"
            )
        members, begins, sha256 = _take(node, online)
        runs, to = service.version(), service.version(program)
        if to[:2] > runs[:2] and dry_run.misread(safe, members):
            # A fixed etcd puts a row right when that member starts: not those that started before.
            online.rewrite_voters()
            members, begins, sha256 = _take(node, online)
    info = snapshot.verify(safe, sha256=sha256)
    if info.auth_enabled and runs[:2] == (3, 4) < to[:2]:
        return (
            "authentication is on, and members of 3.4 and of 3.5 do not read each other's users: "
            "turn it off for the upgrade (`etcdctl auth disable`)"
        )
    if to[:2] > runs[:2] and (wrong := dry_run.misread(safe, members)):
        return (
            f"the database has {'; '.join(wrong)}, where etcd's member list has not: attach the "
            f"newest patch of {versions.dotted(runs[:2])} first, which puts that right"
        )
    config = EtcdConfigurator(node).config_for(to)
    down = to[:2] < runs[:2]
    present = (
        EtcdConfigurator(node).config_for(runs) if down or dry_run.rewrites_log(runs, to) else None
    )
    folder = node.root.path / REHEARSAL
    found = dry_run.why_not(program, config, safe, folder, present, begins)
    if not found:
        config_validation.note(config)
    return found


def _take(node: Node, online: Client) -> tuple[tuple[Member, ...], tuple[str, bytes], str]:
    """Take the snapshot `SAFE`: the members in it, raft's snapshot before it, and its sha256."""
    members = online.members().members
    begins = dry_run.raft_snapshot(node.root.etcd_dir)
    with create.not_defragmented():
        taken = online.snapshot(node.root.path / SAFE, node.local_url)
    if online.members().members != members:  # the snapshot has some of before
        raise errors.DataError("members came or went while the database was copied")
    return members, begins, taken.sha256


def _make_room(node: Node, need: int) -> int:
    """Bytes that are free; the last snapshot goes before the next one where both have no room."""
    free, safe = node.root.free_bytes(), node.root.path / SAFE
    with contextlib.suppress(FileNotFoundError):
        if free < need <= free + safe.stat().st_size:
            safe.unlink()
            return node.root.free_bytes()
    return free


def clear(node: Node) -> None:
    """Remove what a rehearsal left that was killed: it takes the room of the next, and etcd's."""
    for name in (REHEARSAL, f"{SAFE}.part"):
        files.remove(node.root.path / name)


def rewrite_log(node: Node, release: str) -> None:
    """Have the present etcd put its log into a snapshot, where the next one could not read it.

    Raises:
        errors.ToolError: it did not in time; it is tried again in another turn.
    """
    runs = service.version()
    if not dry_run.rewrites_log(runs, versions.minor_of(release)):
        return
    files.remove(
        configurator.FINGERPRINT_FILE
    )  # a hook that is killed here leaves it to the next one
    etcd_config.ensure_config(
        dataclasses.replace(EtcdConfigurator(node).config_for(runs), snapshot_count=1)
    )
    before = dry_run.newest_snapshot(node.root.etcd_dir)
    reads = inspection.database_size(node.root.etcd_dir) / queries.READ
    service.restart(wait=REWRITTEN + reads)
    EtcdConfigurator(node).configure()  # etcd has read it
    until = time.monotonic() + REWRITTEN
    with node.client() as online:
        while dry_run.newest_snapshot(node.root.etcd_dir) == before:
            if time.monotonic() > until:
                raise errors.ToolError("etcd did not write a snapshot of its log in time")
            online.revoke(online.grant(60))  # an entry that no client sees
            time.sleep(0.1)


def switch(release: str) -> None:
    """Have etcd run another release from its next start on; it is stopped for that.

    Raises:
        errors.EtcdError: the release is gone; etcd is as it was.
    """
    if not (staging.folder(release) / "etcd").exists():
        raise errors.DataError(
            f"etcd {upgrade_record.shown(release)} is not on this machine any more"
        )
    service.stop()
    staging.switch(release)


def switch_back(node: Node, step: steps.SwitchBack) -> None:
    """Have etcd run the release of before, and tell the others that the new one cannot be used.

    A member that comes up late lets the cluster agree upon the new version within seconds.

    Raises:
        errors.EtcdError: the release of before is gone, or does not start with the data any more.
    """
    service.stop()
    agreed = _cluster_version(node)
    if versions.minor_of(agreed) > versions.minor_of(step.release):
        service.start()
        raise errors.DataError(
            f"etcd cannot go back to {upgrade_record.shown(step.release)}: "
            "the cluster has agreed upon "
            f"{agreed} meanwhile"
        )
    switch(step.release)
    log.warning("etcd goes back to %s: %s", step.release, step.reason)
    unfit = Failure(str(step.number), step.reason)
    node.state.update_me(unfit=unfit, fit=0)


def tidy(node: Node) -> None:
    """Remove what killed hooks left, and releases that nobody needs.

    The release of before, and its snapshot, go after a day.
    """
    node.root.sweep()
    if node.state.me.lends is None:  # its service has ended by itself, or with a boot
        staging.lent().unlink(missing_ok=True)
    record = node.peers.upgrade()
    if record is not None and record.phase.open:
        return
    clear(node)
    old, safe = staging.age() > KEPT, node.root.path / SAFE
    staging.tidy(forget=old)
    with contextlib.suppress(FileNotFoundError):
        # Where no unit switched there is no release of before, and the snapshot has its own age.
        if old or (not staging.before() and time.time() - safe.stat().st_mtime > KEPT):
            safe.unlink()
