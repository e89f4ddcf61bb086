"""Stops a restore, before it acts, that would lose data which the operator did not give up."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

import errors
from backup.restore import firewall
from cluster.access.model import CHARM_PREFIX
from commands.framework import parameters
from commands.framework.action_base import ActionError
from hook.lifecycle import installed_releases
from values import juju_run
from values.action_params import format_params

if TYPE_CHECKING:
    from collections.abc import Mapping

    from backup.admin.restore_target import RestoreTarget
    from cluster.model.generation import UnitSnapshot
    from hook.context.unit import Node


def guards_keys(node: Node, params: Mapping[str, Any]) -> bool:
    """Return whether the cluster may have keys that an empty restore must not remove."""
    if params.get("allow-empty") or installed_releases.no_unit_has_data(node):
        return False
    with contextlib.suppress(errors.EtcdError), node.client() as client:
        return client.count() > client.count(prefix=CHARM_PREFIX)
    return True


def refuse_empty(node: Node, params: Mapping[str, Any], name: str, hint: str = "") -> ActionError:
    """Return the error for data without keys. `name` is the file or the backup."""
    sentences = (
        f"The data to restore ({name}) holds no keys, so the restore would empty the cluster",
        hint,
        "Nothing was changed",
        f"To find other data, run {juju_run.quoted(node.application, 'list-backups')}",
        f"To empty the cluster, start with {_preview(node, {**params, 'allow-empty': True})}",
    )
    return ActionError(". ".join(filter(None, sentences)))


def refuse_older(node: Node, params: Mapping[str, Any], target: RestoreTarget) -> ActionError:
    """Return the error for data that the charm chose, although newer data can be restored."""
    plan = target.plan
    others = {name: value for name, value in params.items() if name not in ("backup-id", "time")}
    sentences = [
        f"The data that the charm chose ends at revision {plan.revision}, but there is newer "
        "data. Nothing was changed"
    ]
    for each in reversed(target.newer):
        if move := each.move:
            command = _preview(node, {"time": "latest", **others, "cluster-name": move.folder})
            first = "configure that remote, and " if move.remote else ""
            sentences.append(f"Note that {move.description}")
            sentences.append(f"To restore the newest data, {first}start with {command}")
            continue
        where = f"from the snapshot on {each.unit}" if each.unit else "with all that is stored"
        source = {"backup-id": each.snapshot_id} if each.unit else {"time": "latest"}
        command = _preview(node, {**source, **others})
        sentences.append(f"To restore revision {each.revision}, {where}, start with {command}")
    source = {"revision": plan.revision} if plan.segments else {"backup-id": plan.base.id}
    command = _preview(node, {**others, **source})
    sentences.append(f"To restore revision {plan.revision} anyway, start with {command}")
    return ActionError(". ".join(sentences))


def check_unit_is_up(node: Node, detail: UnitSnapshot) -> None:
    """Raise `ActionError` if the machine that has a local snapshot cannot be reached."""
    url = next(unit.peer_url for unit in node.peers.units() if unit.name == detail.unit)
    if not firewall.is_machine_up(url or ""):
        raise ActionError(
            f"The snapshot {detail.id} is on {detail.unit}, whose machine cannot be reached. "
            "Nothing was changed. Start that machine, or choose another unit's snapshot from "
            "list-backups"
        )


def _preview(node: Node, params: Mapping[str, Any]) -> str:
    """Return the quoted command for a dry run with these parameters."""
    given = {name: value for name, value in params.items() if value and name != "dry-run"}
    words = format_params(parameters.without_defaults("restore", {**given, "dry-run": True}))
    return juju_run.quoted(node.application, " ".join(("restore", *words)))
