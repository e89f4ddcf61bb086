"""An encrypted backup and restore, compared with the same in clear text."""

import secrets
import statistics
from typing import TYPE_CHECKING

from benchmarks import restore_time
from benchmarks.support.figures import Figure
from benchmarks.support.shared_cluster import SharedBenchmark

if TYPE_CHECKING:
    from collections.abc import Iterator

    from benchmarks.support.shared_cluster import SharedCluster

_OPTION = "backup-passphrase"
_GOAL = 1.2
_ROUNDS = 3


def measure(shared: SharedCluster) -> Iterator[Figure]:
    """Compare `create-backup` and a restore from S3 with and without `backup-passphrase`.

    The two alternate, so that a change in the host's load affects both. The figures are medians.
    """
    juju, app = shared.cluster.juju, shared.cluster.app
    secret = juju.add_secret(f"passphrase-{shared.size}", {"passphrase": secrets.token_hex(16)})
    off = juju.add_secret(f"off-{shared.size}", {"passphrase": "off"})
    for each in (secret, off):
        juju.grant_secret(each, app)
    clear: list[tuple[float, float]] = []
    encrypted: list[tuple[float, float]] = []
    for number in range(_ROUNDS):
        folder = f"{shared.size}-{number}"
        juju.config(app, {"cluster-name": f"clear-{folder}", _OPTION: str(off)})
        clear.append(_time_backup_and_restore(shared))
        juju.config(app, {"cluster-name": f"encrypted-{folder}", _OPTION: str(secret)})
        encrypted.append(_time_backup_and_restore(shared))
    juju.config(app, {_OPTION: str(off)}, reset="cluster-name")
    shared.await_healthy()
    for column, name in enumerate(("Encrypted `create-backup`", "Encrypted restore from S3")):
        seconds = statistics.median(each[column] for each in encrypted)
        baseline = statistics.median(each[column] for each in clear)
        yield Figure(name, seconds, baseline, _GOAL, "s", "in clear text")


def _time_backup_and_restore(shared: SharedCluster) -> tuple[float, float]:
    """Return the seconds of a backup and of its restore."""
    shared.await_healthy()
    results, backup = shared.run_action("create-backup")
    restore = restore_time.restore_once(shared, backup_id=results["backup"]["id"])
    return backup.seconds, restore.seconds


BENCHMARKS = (SharedBenchmark("encryption", "an encrypted backup and restore", measure),)
