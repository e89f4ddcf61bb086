"""Take a scheduled backup on demand, with the keeper's code and at the keeper's priority."""

import json
import shlex
from typing import TYPE_CHECKING

from benchmarks.support.figures import stopwatch

if TYPE_CHECKING:
    from cluster_under_test import Cluster

FILE = "/tmp/scheduler.py"
# A resident process that takes a scheduled backup, as the keeper does, whenever it is asked to.
_SCHEDULER = """\
import pathlib
from msgspec import structs
from keeper import host
from backup import keeper_files, worker
while True:
    interval = float(pathlib.Path("/tmp/due").read_text())
    config = keeper_files.INPUTS.load().config
    backups = structs.replace(config.backups, interval=interval)
    workspace = keeper_files.Workspace("/var/lib/etcd/due")
    config = structs.replace(config, backups=backups, workspace=workspace)
    with worker.cluster_from_config(config.connection).client() as client:
        manifest = host.EtcdAccess().back_up(config, client, config.storage.root())
    pathlib.Path("/tmp/done").write_text(manifest.id)
"""
KEEPER_PRIORITY = (
    "-p Nice=10 -p IOSchedulingClass=best-effort -p IOSchedulingPriority=7 "
    "-p CPUWeight=20 -p IOWeight=20"
)


def start(cluster: Cluster, unit: str) -> None:
    """Start the resident process on a unit, and take a first backup, which imports modules."""
    charm = json.loads(cluster.shell(unit, "cat /etc/etcd/keeper.json"))["config"]["charm_dir"]
    cluster.shell(
        unit,
        f"echo {shlex.quote(_SCHEDULER)} >{FILE}; mkfifo /tmp/due /tmp/done; "
        f"systemd-run --quiet {KEEPER_PRIORITY} --setenv=PYTHONPATH={charm}/lib:{charm}/src "
        f"{charm}/venv/bin/python {FILE}",
    )
    take(cluster, unit)


def take(cluster: Cluster, unit: str, interval: float = 3600) -> float:
    """Take a backup as with a `backup-interval` of `interval` seconds. Return its duration."""
    with stopwatch() as seconds:
        cluster.shell(
            unit, f"timeout 900 sh -c 'echo {interval} > /tmp/due; cat /tmp/done' | grep -q ."
        )
        return seconds()
