"""The actions that start, finish and cancel the takeover of a running cluster."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any

from cluster.analysis import queries, wording
from cluster.model import versions
from cluster.model.generation import Generation, Takeover, TakeoverPhase
from cluster.model.view import Member, View
from cluster.takeover import rules
from cluster.takeover.preconditions import OldCluster, Precondition
from commands.backups import snapshot
from commands.framework import registry, saved_files
from commands.framework.action_base import ActionError, ActionHost
from etcd.admin import formatting, old_cluster
from etcd.client.api import Client
from hook import run
from hook.certificates.old_ca import forget as forget_old_cas
from hook.context import config_rollout
from hook.context.settings import ETCD
from hook.context.unit import Node
from hook.reconcile import fast_path, takeover
from values import juju_run

_CLASSIC_NAME = re.compile(r"[a-z][a-z0-9-]*[a-z][0-9]+")  # such as etcd0
_OVERRIDE = "The parameter force skips this check, and cuts such clients off"
_REMOVE_CLASSIC_UNITS = (
    "Nothing was changed. The old members are named like those of the classic charm. When no "
    "client uses them, remove that charm's units one at a time. Each removes its own member, and "
    "its hook would fail if that member were already gone"
)

_NEEDED_OPTIONS = (*ETCD, "take-over", "certificate-extra-sans", "client-address")
"""The options that decide how the new members join, and how the old clients reach them."""


@registry.action("take-over")
def _take_over(host: ActionHost, confirm: bool, target: str) -> dict[str, Any]:
    """List the old members and the preconditions or, with `confirm`, start the takeover."""
    node, view, certs = _observe(host)
    _refuse_if(rules.start_obstacle(view))
    if not view.ready:
        raise ActionError(f"{node.unit} is not ready yet. See `juju status`")
    old_ca = certs.keyring.old_ca
    old, checks = takeover.examine(node, view.etcd, view.releases, old_ca.problem)
    others = {k: v for k, v in rules.unit_problems(view).items() if k != node.unit}
    if others and all(check.ok for check in checks):
        checks.append(
            Precondition("units", False, "; ".join(f"{k}: {v}" for k, v in others.items()))
        )
    if problems := node.settings.list_problems(*_NEEDED_OPTIONS):
        checks.append(Precondition("options", False, "; ".join(p.message for p in problems)))
    failed = [check.message for check in checks if not check.ok]
    results: dict[str, Any] = _describe_old_cluster(old) if old else {}
    results["checks"] = {c.name: f"{'ok' if c.ok else 'FAILED'}: {c.message}" for c in checks}
    results["ready"] = json.dumps(not failed)
    old_voters = len(old.members) if old else 0
    if warning := rules.tolerance_warning(node.application, old_voters, view.planned):
        results["warning"] = warning
    if not confirm:
        if failed or old is None:
            return results | {"message": "Fix the failed checks. Nothing was changed"}
        command = juju_run.command(node.application, "take-over confirm=true")
        return results | {"message": _describe_risk(old, view.planned), "run": command}
    if failed or old is None:
        raise ActionError(f"The takeover was not started. {'. '.join(failed)}")
    # A snapshot makes its member keep old pages, so spare the raft leader.
    order = [m.client_urls[0] for m in sorted(old.members, key=lambda m: m.id == old.leader)]
    with node.peers.tracking_leadership():
        saved = snapshot.save_snapshot(lambda: Client(order, node.admin_tls()), node.root, target)
    node.peers.set_old_cas(old_ca.client_ca, old_ca.peer_ca)
    # With these to fall back on, an invalid option cannot keep a member from leaving.
    config_rollout.record_in_force(node, etcd_runs_them=True)
    record = Takeover(TakeoverPhase.JOINING, old.cluster_id, versions.dotted(old.minors[0]), ())
    _commit(node, rules.started(view, rules.with_old_members(record, old.members)))
    return results | {
        "snapshot": {"path": str(saved.path), "revision": str(saved.revision)},
        "copy": {"cmd": saved_files.fetch_command(node.unit, saved.path)},
        "message": "The takeover has started. Follow it in juju status",
    }


def _describe_old_cluster(old: OldCluster) -> dict[str, Any]:
    rows = [
        (
            wording.member_label(member),
            member.client_urls[0] if member.client_urls else "",
            member.version,
            formatting.format_size(member.size),
            "leader" if member.id == old.leader else "learner" if member.learner else "follower",
        )
        for member in old.members
    ]
    table = formatting.format_table(("NAME", "CLIENT URL", "VERSION", "SIZE", "ROLE"), rows)
    return {"cluster-id": f"{old.cluster_id:x}", "members": table, "size": str(old.size)}


def _describe_risk(old: OldCluster, units: int) -> str:
    voters = len(old.members) + units
    message = (
        f"Nothing was changed yet. The cluster will have {voters} voters, of which "
        f"{queries.quorum(voters)} must run"
    )
    if len(old.members) < queries.quorum(voters):
        message += (
            ". The old members alone will not have quorum, so never remove these units by force"
        )
    return message


@registry.action("finish-take-over")
def _finish(host: ActionHost, confirm: bool, force: bool, drop_old_ca: bool) -> dict[str, Any]:
    """Show which old members have clients or, with `confirm`, remove the old members."""
    node, view, _ = _observe(host)
    if drop_old_ca:
        return _drop_old_ca(node, confirm=confirm)
    old = queries.old_members(view)
    phase = queries.takeover_phase(view)
    gone = view.etcd.members is not None and not old
    if gone and phase in (TakeoverPhase.JOINING, TakeoverPhase.REMOVING, TakeoverPhase.SWITCHING):
        node.schedule_reconcile_exactly(0)
        return {"message": "The old members have left, so the takeover finishes by itself"}
    if phase is None and ("take-over" in view.mode.done or node.peers.old_cas()[0]):
        return {"message": "The takeover is already finished"}
    _refuse_if(rules.finish_obstacle(view))
    results = _check_clients(node, old, refuse=confirm and not force)
    old_voters = sum(not member.learner for member in old)
    if warning := rules.tolerance_warning(node.application, old_voters, len(view.units)):
        results["warning"] = warning
    is_classic = node.external_ca and all(_CLASSIC_NAME.fullmatch(member.name) for member in old)
    if is_classic and not confirm:
        return results | {"message": _REMOVE_CLASSIC_UNITS}
    if not confirm:
        return results | {
            "message": "Nothing was changed yet. Once the old members are removed, the takeover "
            "cannot be cancelled",
            "run": juju_run.command(node.application, "finish-take-over confirm=true"),
        }
    _commit_phase(node, view, TakeoverPhase.REMOVING)
    when = "will be removed after the pause" if view.mode.paused else "are being removed"
    return results | {"message": f"The old members {when}. Follow it in juju status"}


def _drop_old_ca(node: Node, *, confirm: bool) -> dict[str, Any]:
    record = node.peers.generation()
    if record is not None and record.takeover is not None:
        raise ActionError("The takeover must be finished first. Nothing was changed")
    if not node.peers.old_cas()[0]:
        raise ActionError("The cluster trusts no CA from a takeover. Nothing was changed")
    effect = "reject clients of the old CA, and stop presenting certificates from it"
    if not confirm:
        command = juju_run.command(node.application, "finish-take-over drop-old-ca=true")
        message = f"Nothing was changed yet. The members will {effect}"
        return {"message": message, "run": f"{command} confirm=true"}
    forget_old_cas(node)
    fast_path.reconcile_soon(node)
    return {"message": f"The members restart one at a time, and then {effect}"}


@registry.action("cancel-take-over")
def _cancel(host: ActionHost, confirm: bool, force: bool) -> dict[str, Any]:
    """Show which units have clients or, with `confirm`, take their members out of the cluster."""
    node, view, _ = _observe(host)
    _refuse_if(rules.cancel_obstacle(view))
    ours = [m for m in queries.voters(view) if m not in queries.old_members(view)]
    # The archiver watches on one of these members, so only writes indicate a client.
    results = _check_clients(node, ours, refuse=confirm and not force, writes_only=True)
    if not confirm:
        command = juju_run.command(node.application, "cancel-take-over confirm=true")
        return results | {"message": "Nothing was changed yet", "run": command}
    _commit_phase(node, view, TakeoverPhase.CANCELLING)
    return results | {"message": "The units are leaving the cluster. Follow it in juju status"}


def _check_clients(
    node: Node, members: Sequence[Member], *, refuse: bool, writes_only: bool = False
) -> dict[str, Any]:
    """Return a table of the clients' activity on members that are about to be removed.

    Raises:
        ActionError: `refuse` is set, and a member still has clients.
    """
    if not members:
        return {}
    with node.client() as client:
        activity = old_cluster.measure_activity(client, members)
    seen = [(wording.member_label(member), activity.get(member.id)) for member in members]
    used = [name for name, a in seen if a and (a.writes if writes_only else a.has_clients)]
    unknown = [m.name for m in members if m.healthy and m.id not in activity]
    if refuse and used:
        raise ActionError(
            f"Clients still use {wording.join_names(used)}. Nothing was changed. Move those "
            f"clients first. {_OVERRIDE}"
        )
    if refuse and unknown:
        raise ActionError(
            f"The metrics of {wording.join_names(unknown)} cannot be read, so it may still have "
            f"clients. Nothing was changed. Try again. {_OVERRIDE}"
        )
    rows = [
        (name, *(map(str, (a.watches, a.writes, a.reads)) if a else ("unknown",) * 3))
        for name, a in seen
    ]
    period = f"IN {old_cluster.SAMPLE_SECONDS:.0f} S"
    columns = ("NAME", "OPEN WATCHES", f"WRITES {period}", f"READS {period}")
    in_use = " ".join(used + unknown) or "none"
    return {"clients": formatting.format_table(columns, rows), "in-use": in_use}


def _observe(host: ActionHost) -> tuple[Node, View, run.CertificateUpdate]:
    host.require_leader()
    return run.observe(host.charm, host.node)


def _refuse_if(obstacle: str) -> None:
    if obstacle:
        raise ActionError(obstacle)


def _commit_phase(node: Node, view: View, phase: TakeoverPhase) -> None:
    assert view.generation is not None  # noqa: S101 - the caller has found a takeover
    _commit(node, rules.with_phase(view.generation, phase))


def _commit(node: Node, record: Generation) -> None:
    node.peers.set_generation(record)
    fast_path.reconcile_soon(node)
