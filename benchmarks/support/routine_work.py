"""Start each of the charm's routine checks on demand, and wait until it has finished."""

from __future__ import annotations

import functools
import json
import shlex
import time
from typing import TYPE_CHECKING

from cluster_under_test import ETCDCTL, eventually

from benchmarks.support import deployment, kubernetes_data, scheduled_backup
from etcd.client import metrics
from etcd.client.api import Client

if TYPE_CHECKING:
    from benchmarks.support.shared_cluster import SharedCluster

SCRIPT = "/tmp/routine.py"
_BACKLOG = 50_000  # objects, of which a fifth are rewritten while the archiver is stopped
_PRELUDE = """\
import dataclasses
from backup import keeper_files, worker
from machine import processes
processes.lower_priority()
config = keeper_files.Config.read()
"""
# A shorter interval than the default raises the rate limits, which is harder on clients. The
# folder is separate, or the real keeper would verify the backup a second time.
_BACK_UP = """\
from keeper.backups import scheduler, verifier
config = dataclasses.replace(config, workdir="/var/lib/etcd/due", folder="due", interval=600)
with worker.cluster_from_config(config).client() as client:
    manifest = scheduler.back_up(config, client, config.root())
verifier.verify_backup(config, config.catalog(config.root()), manifest)
"""
_LOCAL_SNAPSHOT = """\
import pathlib, shutil, time
from keeper import local_snapshots
paths = local_snapshots.Paths(config=pathlib.Path("/run/no-remote.json"))
paths.config.write_text(dataclasses.replace(config, remote="").to_json())
task, store = local_snapshots.LocalSnapshots(paths), local_snapshots.LocalStore(config.data_root)
shutil.rmtree(store.path, ignore_errors=True)
while not store.read():
    time.sleep(1)
    task.poll()
    assert not task.status_fields.get("local_error"), task.status_fields
shutil.rmtree(store.path)
"""
_COMPARE = """\
command = processes.python("keeper.hash_check", str(keeper_files.CONFIG))
output = processes.check_output(command, 1800)
assert output.split()[0] == "none", output
"""


def save_snapshot_by_hand(shared: SharedCluster) -> None:
    """Run `etcdctl snapshot save` on the raft leader."""
    path = "/var/tmp/by-hand.db"
    save = f"{ETCDCTL} --command-timeout=900s snapshot save {path} && rm {path}"
    shared.cluster.shell(shared.cluster.raft_leader(), save)


def _run_as_keeper(script: str, shared: SharedCluster) -> None:
    """Run the keeper's code at the keeper's priority, on the raft leader as the worst case."""
    cluster, unit = shared.cluster, shared.cluster.raft_leader()
    charm = json.loads(cluster.shell(unit, "cat /etc/etcd/keeper.json"))["charm_dir"]
    cluster.shell(
        unit,
        f"echo {shlex.quote(_PRELUDE + script)} >{SCRIPT}; "
        f"systemd-run --quiet --wait --pipe -p RuntimeMaxSec=3600 "
        f"{scheduled_backup.KEEPER_PRIORITY} "
        f"--setenv=PYTHONPATH={charm}/lib:{charm}/src {charm}/venv/bin/python {SCRIPT} </dev/null",
    )


back_up_and_verify = functools.partial(_run_as_keeper, _BACK_UP)
take_local_snapshot = functools.partial(_run_as_keeper, _LOCAL_SNAPSHOT)
compare_members = functools.partial(_run_as_keeper, _COMPARE)


def has_local_snapshots(shared: SharedCluster) -> bool:
    """Return whether the charm takes local snapshots, which release 1.0 does not."""
    return "local-snapshot-interval" in shared.cluster.juju.config(shared.cluster.app)


def leave_archiver_behind(shared: SharedCluster) -> None:
    """Stop the keepers, and write about 25 MB of changes."""
    shared.cluster.everywhere("systemctl stop etcd-keeper")
    with Client(shared.cluster.endpoints(), shared.tls, timeout=120) as client:
        kubernetes_data.write_objects(client, _BACKLOG, _BACKLOG)


def resume_archiver(shared: SharedCluster) -> None:
    """Start the keepers. Wait until the archiver has caught up, and has hashed the keys."""
    cluster = shared.cluster
    revision = cluster.status(cluster.leader())["header"]["revision"]
    cluster.everywhere("systemctl start etcd-keeper")

    def has_caught_up() -> bool:
        found = cluster.everywhere("cat /var/lib/etcd-keeper/archive.json 2>/dev/null || echo {}")
        return any(json.loads(text).get("stored", 0) >= revision for text in found.values())

    eventually(has_caught_up, deployment.TIMEOUT, every=5)
    await_idle_members(shared)


def await_idle_members(shared: SharedCluster) -> None:
    """Wait until no member is sending a snapshot or hashing its keys."""
    with Client(shared.cluster.endpoints(), shared.tls, deployment.TIMEOUT) as client:

        def are_idle() -> bool:
            time.sleep(2)
            pages = [client.metrics(url) for url in client.endpoints]
            return not any(metrics.is_handling(p, m) for p in pages for m in ("Snapshot", "Hash"))

        eventually(are_idle, deployment.TIMEOUT)
