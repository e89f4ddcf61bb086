"""The promotion of a standby, compared with a restore from a file and the replay alone."""

import contextlib
import os
import pathlib
import subprocess
import tempfile
from typing import TYPE_CHECKING

import standbys
from cluster_under_test import eventually

import errors
from backup.pitr import rebuild
from backup.standby.mirror import Mirror
from benchmarks import restore_time
from benchmarks.support import deployment
from benchmarks.support.figures import MIB, Benchmark, Figure, log, stopwatch
from benchmarks.support.shared_cluster import SharedCluster
from etcd.client.api import Client

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

_SIZE = 256  # MiB
_CHANGES = 2000
_GOAL = 1.2


def measure() -> Iterator[Figure]:
    """Time `promote` until the first write, and then a restore of the promoted cluster's data."""
    with (
        deployment.deploy_with_bucket(1, {"backup-interval": "24h"}) as (primary, _, address),
        tempfile.TemporaryDirectory() as name,
    ):
        primary.juju.model_config({"update-status-hook-interval": "60m"})
        tls = deployment.client_certificate(primary, pathlib.Path(name))
        deployment.fill(primary, _SIZE * MIB)
        primary.run("create-backup", wait=deployment.TIMEOUT)
        primary.juju.config("etcd", {"archive": True})
        with Client(primary.endpoints(), tls, 60) as client:
            revision = max(client.put(f"/new/{n}", "x" * 1000) for n in range(_CHANGES))
        log("Deploying the standby")
        off = {"backup-interval": "off"}
        standby = standbys.deploy(primary, deployment.charm_file(), address, off)
        eventually(lambda: int(standby.run("promote").results["revision"]) >= revision, every=5)
        primary.kill("etcd/0")
        replay, leader = _time_replay(standby, pathlib.Path(name)), standby.leader()
        os.sync()
        with Client(standby.endpoints(), tls, 1) as client, stopwatch() as seconds:
            standby.run("promote", leader, deployment.TIMEOUT, confirm=True, force=True)
            eventually(lambda: _writes(client), deployment.TIMEOUT, every=0.1)
            promotion = seconds()
        log(f"The promotion took {promotion:.1f} s, and the replay alone {replay:.1f} s")
        shared = SharedCluster(standby, address, tls, (_SIZE,), _SIZE)
        shared.await_healthy()
        baseline = restore_time.restore_from_file(shared).seconds + replay
    against = "a restore from a file, and the replay"
    yield Figure("Promoting a standby", promotion, baseline, _GOAL, against=against, size=_SIZE)


def _writes(client: Client) -> bool:
    with contextlib.suppress(errors.EtcdError):
        return bool(client.put("bench/probe", "1"))
    return False


def _time_replay(standby: Cluster, folder: pathlib.Path) -> float:
    """Return the seconds for replaying the leader's segments onto a copy of its backup."""
    leader, archive = standby.leader(), "/home/ubuntu/mirror.tar"
    standby.shell(leader, f"tar -C /var/lib/etcd/backup -cf {archive} standby")
    standby.juju.scp(f"{leader}:{archive}", folder / "mirror.tar")
    subprocess.run(["tar", "xf", "mirror.tar"], cwd=folder, check=True)
    mirror = Mirror(folder)
    point = mirror.point()
    assert point is not None
    assert point.segments
    segments = [mirror.path / each.name for each in point.segments]
    os.sync()
    with stopwatch() as seconds:
        path = mirror.path / f"{point.base.id}.db"
        rebuild.roll_forward(path, point, segments)
        return seconds()


BENCHMARKS = (Benchmark("promote", "the promotion of a standby", measure),)
