"""Handlers of the actions that help to find the cause of a problem."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from commands import action_base
from commands.action_base import ActionGroup, CharmInterface
from commands.diagnostics import usage

if TYPE_CHECKING:
    import ops


class DiagnosticActions(ActionGroup):
    """Handles the diagnostic actions."""

    def __init__(self, etcd: ops.CharmBase, charm: CharmInterface):
        super().__init__(etcd, charm, "diagnostic-actions")
        self.observe({"usage": self._on_usage})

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
