"""Handlers of the cluster actions: health, membership, maintenance, restore and upgrade."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import logging
import os
import re
import sys
from typing import TYPE_CHECKING, Any

import errors
from commands import (
    action_base,
    backup_actions,
    certificate_actions,
    endpoints,
    operations,
    restore,
)
from commands.action_base import CharmInterface, RefusedError
from commands.diagnostics.actions import DiagnosticActions
from commands.previews import recover_preview
from hook.backups import restore as backups_restore
from hook.context import client_endpoints, progress_status
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from hook.reconcile import fast_path
from hook.reconcile.observe import Observer

if TYPE_CHECKING:
    import ops

log = logging.getLogger(__name__)


_QUICK_QUORUM_CHECK = 1.0  # seconds
_HAS_QUORUM = "The cluster has quorum, so there is nothing to recover"


class Actions(action_base.ActionGroup):
    """Handles the cluster actions, and creates the backup and certificate handlers."""

    def __init__(self, etcd: ops.CharmBase, charm: CharmInterface):
        super().__init__(etcd, charm, "actions")
        self.backups = backup_actions.BackupActions(etcd, charm)
        self.certificates = certificate_actions.CertificateActions(etcd, charm)
        self.diagnostics = DiagnosticActions(etcd, charm)
        self.observe(
            {
                "health": self._on_health,
                "snapshot": self._on_snapshot,
                "restore": self._on_restore,
                "member-list": self._on_member_list,
                "endpoints": self._on_endpoints,
                "endpoint-status": self._on_endpoint_status,
                "member-remove": self._on_member_remove,
                "move-leader": self._on_move_leader,
                "recover": self._on_recover,
                "alarm-list": self._on_alarm_list,
                "alarm-disarm": self._on_alarm_disarm,
                "compact": self._on_compact,
                "defrag": self._on_defrag,
                "upgrade": self._on_upgrade,
                "downgrade": self._on_downgrade,
                "pre-upgrade-check": self._on_pre_upgrade_check,
                "pause-upgrade": self._on_pause_upgrade,
                "resume-upgrade": self._on_resume_upgrade,
            }
        )
        if admin_command.REQUEST_VARIABLE in os.environ:
            self.framework.observe(etcd.on.update_status, self._on_admin_request)

    @action_base.action_handler
    def _on_health(self, _: ops.ActionEvent) -> dict[str, Any]:
        node = self._charm.build_node()
        expiries = {name: end for name, (_, end) in node.certificate_dates().items()}
        with node.client() as client:
            return operations.health(client, node.settings.quota_bytes, expiries).as_results()

    @action_base.action_handler
    def _on_snapshot(self, event: ops.ActionEvent) -> dict[str, Any]:
        version = str(event.params.get("keys-version", "v3"))
        if version.strip().lower() not in ("v3", "3", ""):
            raise RefusedError(
                f"keys-version must be v3, not {version}: this cluster has no etcd 2 keys. No "
                "snapshot was taken"
            )
        info = backups_restore.take_snapshot(self._charm.build_node(), event.params["target"])
        return operations.describe_snapshot(info, self._charm.unit.name).as_results()

    @action_base.action_handler
    def _on_restore(self, event: ops.ActionEvent) -> dict[str, Any]:
        return self._restore(event.params)

    def _on_admin_request(self, _: ops.UpdateStatusEvent) -> None:
        """Handle a restore or recover request from `etcd-admin`, and print the reply as JSON."""
        params = json.loads(os.environ[admin_command.REQUEST_VARIABLE])
        command = self._recover if params.pop("action", "") == "recover" else self._restore
        try:
            with progress_status.reporting(self._charm.unit, log.info):
                reply = {"results": command(params)}
        except action_base.EXPECTED_ERRORS as error:
            reply = {"refused": str(error)}
        else:
            # If the file cannot be written now, the next hook writes it or reports the error.
            with contextlib.suppress(OSError):
                node = self._charm.build_node()
                # Update the file that `etcd-admin restore --wait` polls.
                admin_command.ensure(node.charm_dir, AdminConfig.from_node(node))
        sys.stdout.write(json.dumps(reply) + "\n")

    def _restore(self, params: dict[str, Any]) -> dict[str, Any]:
        internal = (admin_command.PREVIEW_KEY, admin_command.CONFIRMED_KEY)
        self.require_leader("restore", {k: v for k, v in params.items() if k not in internal})
        return restore.run(self._charm, params)

    @action_base.action_handler
    def _on_member_list(self, event: ops.ActionEvent) -> dict[str, Any]:
        node = self._charm.build_node()
        with node.client() as client:
            result = operations.member_list(client, node.peers.units())
        return result.as_results(event.params["format"])

    @action_base.action_handler
    def _on_endpoints(self, event: ops.ActionEvent) -> dict[str, Any]:
        known = client_endpoints.known_endpoints(self._charm.build_node())
        form, domain, members = (event.params[key] for key in ("format", "domain", "members"))
        # Juju does not wrap a result that ends in a newline, so it can be pasted.
        return {"endpoints": endpoints.show(known, form, domain, members=members).text + "\n"}

    @action_base.action_handler
    def _on_endpoint_status(self, event: ops.ActionEvent) -> dict[str, Any]:
        with self._charm.build_node().client() as client:
            return operations.endpoint_status(client).as_results(event.params["format"])

    @action_base.action_handler
    def _on_member_remove(self, event: ops.ActionEvent) -> dict[str, Any]:
        node = self._charm.build_node()
        with node.client() as client:
            units = node.peers.units()
            member = str(event.params["member"])
            return operations.member_remove(client, member, units).as_results()

    @action_base.action_handler
    def _on_move_leader(self, event: ops.ActionEvent) -> dict[str, Any]:
        with self._charm.build_node().client() as client:
            return operations.move_leader(client, str(event.params["to"])).as_results()

    @action_base.action_handler
    def _on_alarm_list(self, _: ops.ActionEvent) -> dict[str, Any]:
        with self._charm.build_node().client() as client:
            return operations.alarm_list(client).as_results()

    @action_base.action_handler
    def _on_alarm_disarm(self, _: ops.ActionEvent) -> dict[str, Any]:
        with self._charm.build_node().client() as client:
            return operations.alarm_disarm(client).as_results()

    @action_base.action_handler
    def _on_compact(self, event: ops.ActionEvent) -> dict[str, Any]:
        revision, physical = (event.params[key] for key in ("revision", "physical"))
        with self._charm.build_node().client() as client:
            return operations.compact(client, revision, physical).as_results()

    @action_base.action_handler
    def _on_defrag(self, event: ops.ActionEvent) -> dict[str, Any]:
        node = self._charm.build_node()
        with node.client() as client:
            done = operations.defrag(
                client, str(event.params["member"]), node.member, event.log, in_action=True
            )
        return done.as_results(event.params["format"])

    @action_base.action_handler
    def _on_upgrade(self, event: ops.ActionEvent) -> dict[str, Any]:
        return self._change_release("upgrade", event.params)

    @action_base.action_handler
    def _on_downgrade(self, event: ops.ActionEvent) -> dict[str, Any]:
        return self._change_release("downgrade", event.params)

    @action_base.action_handler
    def _on_pre_upgrade_check(self, event: ops.ActionEvent) -> dict[str, Any]:
        return self._change_release("pre-upgrade-check", event.params)

    def _change_release(self, action: str, params: dict[str, Any]) -> dict[str, Any]:
        """Run the pre-upgrade checks or, with `confirm`, start an upgrade or a downgrade."""
        self.require_leader(action, params)
        node = self._charm.build_node()
        # `Observer` contacts etcd only if the unit is marked as ready.
        node.state.ready = True
        view = Observer(node, self._charm.build_backups(node)).build_view(leader=True)
        if not params.get("confirm"):
            return operations.pre_upgrade_check(view).as_results()
        node.peers.set_upgrade(operations.plan_release_change(view, action))
        node.schedule_reconcile_exactly(0)
        fast_path.invalidate()
        return {
            "message": f"The {action} has started. Each unit first tests the release on a copy of "
            "its data. Follow the progress with juju status"
        }

    @action_base.action_handler
    def _on_pause_upgrade(self, _: ops.ActionEvent) -> dict[str, Any]:
        return self._pause("pause-upgrade", paused=True)

    @action_base.action_handler
    def _on_resume_upgrade(self, _: ops.ActionEvent) -> dict[str, Any]:
        return self._pause("resume-upgrade", paused=False)

    def _pause(self, action: str, *, paused: bool) -> dict[str, Any]:
        self.require_leader(action)
        record = self._charm.peers.upgrade()
        if record is None or not record.phase.in_progress:
            raise RefusedError("No upgrade or downgrade is in progress. Nothing was changed")
        self._charm.peers.set_upgrade(dataclasses.replace(record, paused=paused))
        self._charm.build_node().schedule_reconcile_exactly(0)
        fast_path.invalidate()
        return {"upgrade": "paused" if paused else "goes on"}

    @action_base.action_handler
    def _on_recover(self, event: ops.ActionEvent) -> dict[str, Any]:
        return self._recover(event.params)

    def _recover(self, params: dict[str, Any]) -> dict[str, Any]:
        """Describe a recovery from quorum loss or, with `confirm`, start it."""
        self.require_leader("recover", params)
        node = self._charm.build_node()
        try:
            with node.client() as client:
                # A quick check for quorum is enough here, because the planner checks again and
                # allows time for an election.
                if params["confirm"]:
                    client.transport.timeout = _QUICK_QUORUM_CHECK
                client.health()
        except errors.EtcdError:
            pass
        else:
            raise RefusedError(_HAS_QUORUM)
        if (proposal := node.peers.proposal()) is not None:
            raise RefusedError(
                "A restore or a recovery is already in progress on "
                f"{', '.join(each.unit for each in proposal.founders)}. Nothing was changed. "
                "See juju status"
            )
        committed, own = node.peers.generation(), node.root.inspect_disk(facts=True)
        # Ignore units that have been off since before the last restore. They still report the data
        # that the restore replaced.
        current = [u for u in node.peers.units() if not committed or u.token == committed.token]
        disks = {u.name: u.facts for u in current if u.alive and u.facts}
        ours = not committed or own.token == committed.token
        if own.facts is not None and ours and not node.peers.dying:
            disks[node.unit] = own.facts
        unreported = [
            u.name
            for u in node.peers.units()
            if u.name not in disks and committed and u.token == committed.token
        ]
        if not disks:
            raise RefusedError(recover_preview.describe_missing_data(unreported))
        # These are the units on whose data etcd cannot start.
        broken = {u.name for u in current if u.broken}
        best = max(disks, key=lambda name: (name not in broken, disks[name]))
        # Accept a member name (`etcd-0`) as well as a unit name (`etcd/0`), because the action's
        # result lists each unit's data under its member name.
        unit = re.sub(r"-([0-9]+)$", r"/\1", params["unit"].strip().lower()) or best
        if unit not in disks:
            raise RefusedError(
                f"{unit} has no data to recover from. Choose one of {', '.join(sorted(disks))}"
            )
        summaries = {
            name.replace("/", "-"): f"revision {f.revision}, term {f.term}, index {f.index}"
            for name, f in disks.items()
        }
        message = recover_preview.describe_loss(unit, disks, unreported)
        if damage := recover_preview.damage_warning(node, unit, disks[unit]):
            message = f"{damage}. {message}"
        if not params["confirm"]:
            command = f"juju run {node.unit} recover unit={unit} confirm=true"
            members, advice = recover_preview.check_other_members(node)
            message = ". ".join(filter(None, (message, advice)))
            return {"disks": summaries, "members": members, "message": message, "run": command}
        self._charm.reconcile(node, recover=unit)
        if node.peers.proposal() is None and node.state.members is not None:
            raise RefusedError(_HAS_QUORUM)
        # If no recovery was proposed, the planner chose a more urgent step instead.
        if node.peers.proposal() is None:
            raise RefusedError(
                f"The recovery from {unit} did not start. See juju status for the cause, then "
                "try again"
            )
        started = f"The recovery from {unit} has started. Follow it in juju status"
        return {"disks": summaries, "message": f"{started}. {message}"}
