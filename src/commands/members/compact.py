"""The `compact` action: discard the history before a revision."""

from __future__ import annotations

from backup import keeper_files
from backup.pitr.archive import Archive
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote.error_map import RemoteError
from commands.framework import registry
from commands.framework.host import Host
from commands.framework.result import CommandResult
from etcd.admin import compact_defrag
from etcd.admin.membership import OperatorError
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
            if config and config.archive_interval and not config.off and not force:
                _await_archive(host, config, client.status().cluster_id, chosen)

        done = compact_defrag.compact(client, revision, physical, check)
    return CommandResult(
        f"compacted revision {done}", {"compacted": done}, {"compacted": str(done)}
    )


def _await_archive(
    host: Host, config: keeper_files.Config, cluster_id: int, revision: int
) -> None:
    """Wait until the remote has every change up to `revision`.

    The remote is listed, because the archiver usually runs on another unit.

    Raises:
        OperatorError: it does not, or it cannot be read.
    """
    reach = 0

    def is_archived() -> bool:
        nonlocal reach
        remote = config.root()
        archive = Archive(remote, config.folder, keys=config.signing_keys())
        points = RecoveryPoints(config.catalog(remote).read(), archive.list_segments(cluster_id))
        reach = max((w.last for w in points.windows if w.cluster_id == cluster_id), default=0)
        return reach >= revision

    try:
        if wait_until(is_archived, min(4 * config.archive_interval, _MAX_WAIT), _RELIST):
            return
        problem = f"The revisions after {reach} are not archived yet"
    except RemoteError as error:
        problem = f"Cannot check that the history is archived: {error}"
    health = juju_run.quoted(host.application, "health")
    raise OperatorError(
        f"Nothing was compacted. {problem}. To check the backups, run {health}. "
        + (f"To discard only archived history, pass revision={reach}. " if reach > 1 else "")
        + "If you can do without the other points in time, set the parameter force"
    )
