"""Handlers of the actions on backups and on the change archive."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from backup.admin.operations import Operations
from backup.admin.undelete.procedure import Site
from commands import action_base, operations, undelete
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
        if snapshot:  # Comparing with a snapshot file needs no backup remote.
            node = self._charm.build_node()
            workdir = node.root.path / "backup"
            result = operations.file_diff(node.client, workdir, snapshot, *keys, save_to)
        else:
            result = operations.backup_diff(self._operations(), *moment, *keys, save_to)
        return result.as_results(params["format"])

    @action_base.action_handler
    def _on_undelete(self, event: ops.ActionEvent) -> dict[str, Any]:
        params, node = event.params, self._charm.build_node()
        request = undelete.Request(
            params.get("prefix", ""),
            str(params.get("namespace", "")),
            _as_list(params.get("include", [])),
            _as_list(params.get("exclude", [])),
            *action_base.recovery_point_params(params),
            save_to=params.get("save-to", ""),
            confirm=params["confirm"],
        )
        workdir, quota = node.root.path / "backup", node.settings.quota_bytes
        site = Site(node.client, self._operations, workdir, quota)
        results = undelete.run(site, request).as_results()
        if not request.confirm:
            command = f"juju run {self._charm.unit.name} undelete revision={results['revision']}"
            arguments = action_base.format_params({**request.selection_params(), "confirm": True})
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


def _as_list(value: str | list[str]) -> list[str]:
    return [value] if isinstance(value, str) else value
