"""Executes the planner's steps that read or write backups, for a restore or a recovery."""

from __future__ import annotations

import pathlib
import shutil
from typing import TYPE_CHECKING

import errors
from hook.backups import damage_reports, last_writes
from hook.reconcile import observe
from hook.restore import prepare, space_checks

if TYPE_CHECKING:
    from cluster.model.generation import Generation
    from hook.backups.manager import Backups
    from hook.context.unit import Node


def prepare_data(node: Node, backups: Backups, proposal: Generation) -> None:
    """Execute `steps.Prepare`."""
    initial_member = proposal.initial_member(node.unit)
    if initial_member is None:
        raise errors.DataError(f"{node.unit} does not take part in this restore or recovery")
    try:
        if proposal.keep:
            space_checks.check_retention_dir(node, proposal.keep)
        prepare.prepare(node, proposal, initial_member, backups)
    except (errors.EtcdError, OSError):
        # Delete the partly restored data, because the failure may be due to a full disk.
        node.root.discard_prepared(proposal.token)
        raise
    node.root.finish_prepare(proposal.token)


def clean_up(node: Node, record: Generation) -> None:
    """Execute `steps.Finish`."""
    for kept in node.root.list_retained():
        # Handle only the data that this restore or recovery replaced. Leave alone any data
        # that was moved aside by an earlier restore, or found on storage attached later.
        if kept.stamp is None or kept.stamp.token != record.detail.previous_token:
            continue
        last_writes.archive_replaced(kept)
        if record.skip_backup:
            node.root.delete_retained(kept)
        elif record.keep:
            node.root.move_retained(kept, pathlib.Path(record.keep))
    shutil.rmtree(node.download_dir, ignore_errors=True)
    damage_reports.clear(node)
    observe.FINISHED_FILE.inside(node.root.current).write(record.number)
