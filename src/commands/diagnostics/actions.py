"""Handlers of the actions that help to find the cause of a problem."""

from __future__ import annotations

import dataclasses
import json
from typing import TYPE_CHECKING, Any

from commands import action_base
from commands.action_base import ActionGroup, CharmInterface
from commands.diagnostics import redaction, report, usage
from etcd.admin import formatting
from machine import processes

if TYPE_CHECKING:
    import ops

_STATUS_TIMEOUT = 60.0  # seconds


class DiagnosticActions(ActionGroup):
    """Handles the diagnostic actions."""

    def __init__(self, etcd: ops.CharmBase, charm: CharmInterface):
        super().__init__(etcd, charm, "diagnostic-actions")
        self.observe(
            {"usage": self._on_usage, "report": self._on_report, "debug": self._on_report}
        )

    @action_base.action_handler
    def _on_usage(self, event: ops.ActionEvent) -> dict[str, Any]:
        params, node = event.params, self._charm.build_node()
        request = usage.Request(
            prefix=str(params["prefix"]),
            depth=params["depth"],
            top=params["top"],
            sort=params["sort"],
            sample=str(params["sample"]),
        )
        return usage.run(node.client, node.root.etcd_dir, request).as_results(params["format"])

    @action_base.action_handler
    def _on_report(self, event: ops.ActionEvent) -> dict[str, Any]:
        # Do not call `build_node`: it fails if the options are invalid or the disk is missing.
        sections = {
            # Collect the status first, before this action adds its own progress to it.
            "juju/status.json": self._statuses,
            "juju/options.json": self._options,
            "juju/peers.json": self._peers,
        }
        target, since = event.params["target"], str(event.params["since"])
        return report.run(self._charm.unit.name, target, since, sections).as_results()

    def _statuses(self) -> str:
        """Return this unit's status as text. On the leader, add the other units' statuses."""
        model, own = self.model, self.model.unit.status
        found: dict[str, Any] = {
            "juju-version": str(model.juju_version),
            "model": model.name,
            "leader": model.unit.is_leader(),
            "status": {"status": own.name, "message": own.message},
            "relations": [
                f"{relation.name}:{relation.id} {relation.app.name}"
                for relations in model.relations.values()
                for relation in relations
            ],
        }
        # Call `status-get` directly, because ops omits the statuses of the other units.
        if found["leader"]:
            command = ["status-get", "--application", "--include-data", "--format=json"]
            done = processes.hook_tool(command, _STATUS_TIMEOUT)
            found |= {} if done.returncode else json.loads(done.stdout)
        return formatting.to_json(redaction.clean_record(found))

    def _options(self) -> str:
        """Return the options. Those of type `secret` hold only the secret's ID."""
        options = self.model.config.items()
        return formatting.to_json({name: redaction.clean_option(value) for name, value in options})

    def _peers(self) -> str:
        """Return the state in the peer relation as JSON.

        This covers the current cluster, any proposed restore or recovery, any upgrade, the restart
        lock, and the data that each unit has published about itself.
        """
        peers = self._charm.peers
        records = {
            "generation": peers.generation(),
            "proposal": peers.proposal(),
            "upgrade": peers.upgrade(),
            "restart-lock": peers.restart_lock(),
            **{unit.name: unit for unit in peers.units()},
        }
        plain = {name: each and dataclasses.asdict(each) for name, each in records.items()}
        return json.dumps(redaction.clean_record(plain), indent=2, default=str)
