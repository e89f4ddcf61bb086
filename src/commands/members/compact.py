"""The `compact` action: discard the history before a revision."""

from __future__ import annotations

from backup import keeper_files
from backup.admin import current_status
from backup.pitr.archive import Archive
from backup.remote.error_map import RemoteError
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import compact_defrag, upload_request
from etcd.admin.membership import OperatorError
from etcd.client.api import Client
from machine.waiting import wait_until
from values import juju_run

_MAX_WAIT = 40.0  # seconds for the archive to catch up; `juju run` waits for a minute by default
_RELIST = 2.0  # seconds between two listings of the archive


@registry.action("compact")
def compact(host: Host, revision: int, physical: bool, force: bool) -> CommandResult:
    """Discard the history before a revision. 0 means the current revision."""
    config = keeper_files.read_config()
    with host.client() as client:

        def check(chosen: int) -> None:
            if config and config.backups.archive_interval and not config.off and not force:
                _await_archive(host, config, client, chosen)

        done = compact_defrag.compact(client, revision, physical, check)
    return CommandResult(
        f"compacted revision {done}", {"compacted": done}, {"compacted": str(done)}
    )


def _await_archive(host: Host, config: keeper_files.Config, client: Client, revision: int) -> None:
    """Have the archiver upload now, and wait until the remote has every change up to `revision`.

    The remote is listed, because the archiver usually runs on another unit. Nothing is awaited if
    the folder is another application's, because no change is archived there.

    Raises:
        OperatorError: the remote lacks changes, or cannot be read.
    """
    cluster_id = client.status().cluster_id
    reach = 0

    def is_archived() -> bool:
        nonlocal reach
        upload_request.send(client)  # Repeated, in case another unit takes over the archive.
        remote = config.storage.root()
        found = current_status.assess_folder(config, remote, cluster_id)
        if not found.is_owner:
            return True
        archive = Archive(remote, config.storage.folder, keys=config.storage.signing_keys())
        plan = found.with_segments(archive.list_segments(cluster_id)).plan_newest()
        reach = plan.revision if plan else 0
        return reach >= revision

    try:
        if wait_until(is_archived, _MAX_WAIT, _RELIST):
            return
        problem = (
            f"The revisions after {reach} are not archived yet"
            if reach
            else "The remote has no sound backup of this cluster yet"
        )
    except RemoteError as error:
        problem = f"Cannot check that the history is archived: {error}"
    health = juju_run.quoted(host.application, "health")
    raise OperatorError(
        f"Nothing was compacted. {problem}. To check the backups, run {health}. "
        + (f"To discard only archived history, pass revision={reach}. " if reach > 1 else "")
        + "If you can do without the other points in time, set the parameter force"
    )
