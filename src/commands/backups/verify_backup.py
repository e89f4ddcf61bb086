"""The `verify-backup` action: test that a backup can be restored."""

from __future__ import annotations

from backup.admin import output
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult


@registry.shared("verify-backup", "backup verify BACKUP-ID")
def verify_backup(host: Host, backup_id: str) -> CommandResult:
    """Verify a backup by restoring it into a temporary etcd on this unit."""
    manifest, found = host.backups().verify(backup_id)
    compared = "equal to the cluster's" if found.matched else "not compared"
    proof = {"hash": compared, "seconds": f"{found.seconds:.1f}"}
    keys = {"backup": output.backup_results(manifest), "proof": proof}
    text = f"Verified {manifest.id} in {proof['seconds']} s. Its hash is {proof['hash']}"
    if not found.matched:
        text = (
            f"{manifest.id} passed a test restore in {proof['seconds']} s. Its data was not "
            "compared with the cluster's, because the members gave no hash for its revision. That "
            "is normal after a compaction or a restore"
        )
    return CommandResult(text, keys, {**keys, "message": text})
