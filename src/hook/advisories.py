"""Gathers the advisories that a hook reads from this unit, its disk and the keeper's files.

`cluster.model.advisory` puts them in order.
"""

from __future__ import annotations

import contextlib
import shlex
import time
from typing import TYPE_CHECKING

import errors
from backup import keeper_files, keeper_status
from cluster.analysis import memory
from cluster.maintenance import messages as maintenance_messages
from cluster.model import generation
from cluster.model.advisory import Advisory, Topic
from cluster.model.mode import Stage
from etcd.faults import crashes
from etcd.server import host, service
from hook.backups import remotes
from hook.certificates import cutoffs
from hook.context import inheritance, option_advice
from hook.standby import kept_export
from keeper import disk_watch
from keeper.maintenance import store as maintenance_store
from machine import files, procfs
from values import juju_run

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from hook.context.unit import Node


def check_machine(unit: str, status: keeper_status.Status | None = None) -> Iterator[Advisory]:
    """Yield the advisories that need neither Juju nor etcd. This is cheap enough for any hook.

    `status` replaces the keeper's, if the caller has checked the remote since.
    """
    problem = host.find_problem()
    yield Advisory(Topic.HOST_FAULT, problem)
    yield Advisory(Topic.LOW_SPACE, "" if problem else host.describe_low_space(unit))
    yield Advisory(Topic.SLOW_DISK, disk_watch.status_note(unit, host.data_root()))
    yield crashes.describe(crashes.FILE.read(), unit, time.time())
    yield memory.describe_shortage(host.measure_memory(), unit)
    status = status or keeper_status.FILE.read()
    if status.snapshots.local_stuck:
        yield Advisory(
            Topic.NO_SNAPSHOTS,
            f"no local snapshot can be taken: {status.snapshots.local_error}",
            "The charm keeps trying, so fix the cause",
        )
    if status.backup_reason:
        yield Advisory(
            Topic.BACKUP_NEEDED,
            f"waiting for a new backup: {status.backup_reason}",
            "The charm takes one by itself",
        )
    if status.losses.vanished_count:
        accept = juju_run.quoted(unit, "create-backup start-over=true")
        yield Advisory(
            Topic.VANISHED_BACKUPS,
            _describe_vanished(status.losses),
            "Check the store's access log and expiry rules, and replace its key if that may be "
            f"stolen. To accept the loss, run {accept}",
        )
    if status.folder.clear_text and status.scheduler.role != "off":
        yield Advisory(
            Topic.CLEAR_TEXT,
            f"earlier backups still in clear text: {status.folder.clear_text}",
            "They expire as usual. To delete them sooner, find them with "
            f"{juju_run.quoted(unit, 'list-backups')}",
        )
    report = maintenance_store.REPORT.read()
    if maintenance_messages.needs_operator(report) and not report.full:
        yield Advisory(
            Topic.SKIPPED_DEFRAG,
            maintenance_messages.describe_skipped_defrag(report),
            f"To see what uses the space, run {juju_run.quoted(unit, 'usage')}",
        )


def _describe_vanished(losses: keeper_status.Losses) -> str:
    counts = {
        "backups": len(losses.vanished),
        "archive segments": losses.vanished_segments,
        "copies on the secondary remote": losses.vanished_copies,
    }
    (first, number), *others = ((kind, count) for kind, count in counts.items() if count)
    also = "".join(f" (and {kind}: {count})" for kind, count in others)
    return f"{first} vanished before their retention ended: {number}{also}"


def check_unit(node: Node, related: Collection[str]) -> Iterator[Advisory]:
    """Yield the advisories on options, clients and data. `related` names the endpoints in use."""
    record = node.peers.generation()
    began_empty = record is not None and record.source is generation.Source.NEW
    deployment = option_advice.Deployment(
        node.application, related, node.peers.planned(), began_empty, not service.joins_ports()
    )
    yield from option_advice.list_advisories(node.settings, node.options, deployment)
    yield cutoffs.advise(node)
    yield kept_export.advise(node)
    remote = keeper_files.SECRETS.read().remote
    if remote and remote.key and remote.passphrases.slip:
        yield Advisory(
            Topic.WEAK_PASSPHRASE,
            f"the passphrase of the backups is {remote.passphrases.slip}",
            "It is easy to guess. Put a random one into the secret of backup-passphrase, and "
            "move this one to its field previous",
        )
    yield from check_inherited(node)
    yield from check_storage(node)
    if procfs.is_in_memory(node.root.path):
        yield Advisory(
            Topic.DATA_IN_MEMORY,
            "data is in memory, so a reboot erases it",
            "Add a unit whose data is on a disk, then remove this unit",
        )


def check_storage(node: Node) -> Iterator[Advisory]:
    """Yield an advisory if Juju calls the storage attached, but has not mounted it."""
    if place := node.unmounted_storage:
        yield Advisory(
            Topic.UNMOUNTED_STORAGE,
            f"storage is not mounted, so the data is in {node.root.path}",
            f"The data moves once a volume is mounted at {place}. See `juju storage`. If the "
            "pool cannot mount one here, follow docs/how-to/storage.md#storage-is-not-mounted",
        )


def check_inherited(node: Node) -> Iterator[Advisory]:
    """Yield the advisories of an application that was deployed with an export."""
    if node.mode.drill:
        return
    config = f"juju config {node.application}"
    remote = keeper_files.SECRETS.read().remote
    exported = remotes.read_inherited(node.peers).passphrases
    if remote and exported.current not in ("", remote.key) and remote.key in exported.keys:
        is_standby = node.mode.stage is Stage.STANDBY
        yield Advisory(
            Topic.WEAK_PASSPHRASE,
            "backup-passphrase has a passphrase that the primary has replaced",
            f"To use the export's after a promotion, run `{config} --reset backup-passphrase`"
            if is_standby
            else "Put a new one into its secret",
        )
    if node.mode.stage is not Stage.OWN_CLUSTER:
        return
    if node.settings.drill and node.settings.standby and "promote" in node.mode.done:
        yield Advisory(
            Topic.NO_EFFECT,
            "this is no drill, although the option drill is set",
            f"The promotion was real. Run `{config} --reset drill`",
        )
    if node.inherited.get(inheritance.INTERVAL) == "off":
        # Setting the default, 1h, would change nothing.
        yield Advisory(
            Topic.INHERITED_OPTIONS,
            "no backups are taken, although juju config shows an interval",
            "That comes from the export. For hourly backups, run "
            f"`{config} backup-interval=60min`",
        )
    elif node.inherited and node.settings.backup_interval:
        command = inheritance.format_command(node.application, node.inherited)
        yield Advisory(
            Topic.INHERITED_OPTIONS,
            "some options come from the export",
            f"juju config does not show them, and cannot reset them, until you run `{command}`",
        )


def check_healthy_unit(node: Node) -> Iterator[Advisory]:
    """Yield the advisories whose remedy is safe only while the cluster is healthy."""
    if node.peers.old_cas()[0] and not node.mode.drill:  # A drill keeps production's clients.
        command = juju_run.quoted(node.application, "finish-take-over drop-old-ca=true")
        yield Advisory(
            Topic.OLD_CA,
            "still trusting the old cluster's CA",
            f"Once every client has a certificate from this application, run {command}",
        )
    with contextlib.suppress(OSError, errors.EtcdError):
        root = node.root
        kept = node.root.list_retained()
        if len(kept) > 1 and files.used_bytes(root.kept_dir) > files.free_bytes(root.path):
            yield Advisory(
                Topic.RETAINED_DATA,
                f"{len(kept)} copies of replaced data take more space than is free. If you do not "
                f"need the oldest, run `juju exec --unit {node.unit} -- rm -r "
                f"{shlex.quote(str(kept[-1].path))}`",
            )
