"""Handlers of the actions on backups and on the change archive."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from backup.admin.operations import Operations
from commands import action_base, operations
from commands.action_base import ActionGroup, CharmInterface

if TYPE_CHECKING:
    import ops


class BackupActions(ActionGroup):
    """Handles the backup actions."""

    def __init__(self, etcd: ops.CharmBase, charm: CharmInterface):
        super().__init__(etcd, charm, "backup-actions")
        self.observe(
            {
                "create-backup": self._on_create_backup,
                "list-backups": self._on_list_backups,
                "preview": self._on_preview,
                "history": self._on_history,
                "diff-backup": self._on_diff_backup,
                "undelete": self._on_undelete,
                "verify-backup": self._on_verify_backup,
                "delete-backup": self._on_delete_backup,
                "pin-backup": self._on_pin_backup,
                "unpin-backup": self._on_unpin_backup,
            }
        )

    @action_base.action_handler
    def _on_create_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        take_over = event.params["take-over"]
        return operations.backup_create(self._operations(), event.log, take_over).as_results()

    @action_base.action_handler
    def _on_list_backups(self, event: ops.ActionEvent) -> dict[str, Any]:
        result = operations.backup_list(self._operations(), event.params["cluster-name"])
        return result.as_results(event.params["format"])

    @action_base.action_handler
    def _on_preview(self, event: ops.ActionEvent) -> dict[str, Any]:
        moment = action_base.recovery_point_params(event.params)
        count, folder = event.params["count"], event.params["cluster-name"]
        result = operations.preview(self._operations(), *moment, count, folder)
        return result.as_results(event.params["format"])

    @action_base.action_handler
    def _on_history(self, event: ops.ActionEvent) -> dict[str, Any]:
        params = event.params
        requested = (
            str(params["prefix"]),
            str(params["since"]),
            params["count"],
            params["cluster-name"],
        )
        return operations.history(self._operations(), *requested).as_results(params["format"])

    @action_base.action_handler
    def _on_diff_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        params = event.params
        moment, keys = (
            action_base.recovery_point_params(params),
            (str(params["prefix"]), params["count"]),
        )
        snapshot, save_to = operations.resolve_diff_paths(
            *moment, params["path"], params.get("save-to", "")
        )
        if snapshot:  # this needs no remote
            node = self._charm.build_node()
            workdir = node.root.path / "backup"
            result = operations.file_diff(node.client, workdir, snapshot, *keys, save_to)
        else:
            result = operations.backup_diff(self._operations(), *moment, *keys, save_to)
        return result.as_results(params["format"])

    @action_base.action_handler
    def _on_undelete(self, event: ops.ActionEvent) -> dict[str, Any]:
        prefix, confirm = str(event.params["prefix"]), event.params["confirm"]
        moment = action_base.recovery_point_params(event.params)
        results = operations.undelete(
            self._operations(), *moment, prefix, confirm=confirm
        ).as_results()
        if not confirm:
            command = f"juju run {self._charm.unit.name} undelete revision={results['revision']}"
            arguments = action_base.format_params({"prefix": prefix, "confirm": True})
            results["run"] = " ".join((command, *arguments))
        return results

    @action_base.action_handler
    def _on_verify_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        return operations.backup_verify(self._operations(), event.params["backup-id"]).as_results()

    @action_base.action_handler
    def _on_delete_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        return operations.backup_delete(self._operations(), event.params["backup-id"]).as_results()

    @action_base.action_handler
    def _on_pin_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        requested, label = event.params["backup-id"], event.params["label"]
        by = self._charm.unit.name
        return operations.backup_pin(self._operations(), requested, label, by).as_results()

    @action_base.action_handler
    def _on_unpin_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        return operations.backup_unpin(self._operations(), event.params["backup-id"]).as_results()

    def _operations(self) -> Operations:
        return self._charm.build_backups(self._charm.build_node()).build_operations()
