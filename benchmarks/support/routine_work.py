"""Start each of the charm's routine checks on demand, and wait until it has finished."""

import functools
import json
import shlex
from typing import TYPE_CHECKING

from cluster_under_test import ETCDCTL

from benchmarks.support import scheduled_backup

if TYPE_CHECKING:
    from benchmarks.support.shared_cluster import SharedCluster

_SCRIPT = "/tmp/routine.py"
_PRELUDE = """\
from msgspec import structs
from backup import keeper_files, worker
from machine import processes
processes.lower_priority()
config = keeper_files.INPUTS.load().config
"""
# A shorter interval than the default raises the rate limits, which is harder on clients. The
# folder is separate, or the real keeper would verify the backup a second time.
_BACK_UP = """\
from keeper import host
from keeper.backups import verifier
storage = structs.replace(config.storage, folder="due")
backups = structs.replace(config.backups, interval=600)
workspace = keeper_files.Workspace("/var/lib/etcd/due")
config = structs.replace(config, storage=storage, backups=backups, workspace=workspace)
with worker.cluster_from_config(config.connection).client() as client:
    manifest = host.EtcdAccess().back_up(config, client, storage.root())
verifier.verify_backup(config, storage.catalog(storage.root()), manifest)
"""
_LOCAL_SNAPSHOT = """\
import shutil, time
from keeper import local_snapshots
config = structs.replace(config, storage=structs.replace(config.storage, remote=""))
inputs = structs.replace(keeper_files.INPUTS.load(), optional_config=config)
task = local_snapshots.LocalSnapshots(lambda: None)
store = local_snapshots.LocalStore(config.workspace.data_root)
shutil.rmtree(store.path, ignore_errors=True)
while not store.read():
    time.sleep(1)
    task.poll(inputs)
    assert not (task.status and task.status.local_error), task.status
shutil.rmtree(store.path)
"""


def save_snapshot_by_hand(shared: SharedCluster) -> None:
    """Run `etcdctl snapshot save` on the raft leader."""
    path = "/var/tmp/by-hand.db"
    save = f"{ETCDCTL} --command-timeout=900s snapshot save {path} && rm {path}"
    shared.cluster.shell(shared.cluster.raft_leader(), save)


def _run_as_keeper(script: str, shared: SharedCluster) -> None:
    """Run the keeper's code at the keeper's priority, on the raft leader as the worst case."""
    cluster, unit = shared.cluster, shared.cluster.raft_leader()
    charm = json.loads(cluster.shell(unit, "cat /etc/etcd/keeper.json"))["config"]["charm_dir"]
    cluster.shell(
        unit,
        f"echo {shlex.quote(_PRELUDE + script)} >{_SCRIPT}; "
        f"systemd-run --quiet --wait --pipe -p RuntimeMaxSec=3600 "
        f"{scheduled_backup.KEEPER_PRIORITY} "
        f"--setenv=PYTHONPATH={charm}/lib:{charm}/src {charm}/venv/bin/python {_SCRIPT} "
        "</dev/null",
    )


back_up_and_verify = functools.partial(_run_as_keeper, _BACK_UP)
take_local_snapshot = functools.partial(_run_as_keeper, _LOCAL_SNAPSHOT)
