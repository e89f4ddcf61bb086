"""The actions about backups, and about moments between them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from backup.admin.operations import Operations
from commands import action_base, operations
from commands.action_base import Actions, Port

if TYPE_CHECKING:
    import ops


class BackupActions(Actions):
    """Answers what is asked of backups."""

    def __init__(self, etcd: ops.CharmBase, port: Port):
        super().__init__(etcd, port, "backup-actions")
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

    @action_base.answers
    def _on_create_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        take_over = event.params["take-over"]
        return operations.backup_create(self._manual(), event.log, take_over).as_results()

    @action_base.answers
    def _on_list_backups(self, event: ops.ActionEvent) -> dict[str, Any]:
        found = operations.backup_list(self._manual(), event.params["cluster-name"])
        return found.as_results(event.params["format"])

    @action_base.answers
    def _on_preview(self, event: ops.ActionEvent) -> dict[str, Any]:
        moment = action_base.moment(event.params)
        count, folder = event.params["count"], event.params["cluster-name"]
        found = operations.preview(self._manual(), *moment, count, folder)
        return found.as_results(event.params["format"])

    @action_base.answers
    def _on_history(self, event: ops.ActionEvent) -> dict[str, Any]:
        given = event.params
        wanted = str(given["prefix"]), str(given["since"]), given["count"], given["cluster-name"]
        return operations.history(self._manual(), *wanted).as_results(given["format"])

    @action_base.answers
    def _on_diff_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        given = event.params
        moment, keys = action_base.moment(given), (str(given["prefix"]), given["count"])
        snapshot, save_to = operations.diff_paths(*moment, given["path"], given.get("save-to", ""))
        if snapshot:  # this needs no remote
            node = self._charm.node()
            workdir = node.root.path / "backup"
            found = operations.file_diff(node.client, workdir, snapshot, *keys, save_to)
        else:
            found = operations.backup_diff(self._manual(), *moment, *keys, save_to)
        return found.as_results(given["format"])

    @action_base.answers
    def _on_undelete(self, event: ops.ActionEvent) -> dict[str, Any]:
        prefix, confirm = str(event.params["prefix"]), event.params["confirm"]
        moment = action_base.moment(event.params)
        results = operations.undelete(
            self._manual(), *moment, prefix, confirm=confirm
        ).as_results()
        if not confirm:
            command = f"juju run {self._charm.unit.name} undelete revision={results['revision']}"
            words = action_base.typed({"prefix": prefix, "confirm": True})
            results["run"] = " ".join((command, *words))
        return results

    @action_base.answers
    def _on_verify_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        return operations.backup_verify(self._manual(), event.params["backup-id"]).as_results()

    @action_base.answers
    def _on_delete_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        return operations.backup_delete(self._manual(), event.params["backup-id"]).as_results()

    @action_base.answers
    def _on_pin_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        wanted, label = event.params["backup-id"], event.params["label"]
        by = self._charm.unit.name
        return operations.backup_pin(self._manual(), wanted, label, by).as_results()

    @action_base.answers
    def _on_unpin_backup(self, event: ops.ActionEvent) -> dict[str, Any]:
        return operations.backup_unpin(self._manual(), event.params["backup-id"]).as_results()

    def _manual(self) -> Operations:
        return self._charm.backups(self._charm.node()).manual()
