"""Joining a cluster that no charm manages, compared with the same steps by hand.

A takeover adds a few hooks to the work by hand, which is a verified snapshot and one learner's
join. That cost is fixed, so it matters only for a small database.
"""

import os
import pathlib
import tempfile
import time
from typing import TYPE_CHECKING

import plain_etcd
from cluster_under_test import Cluster, eventually
from plain_etcd import PlainEtcd

from benchmarks.support import deployment
from benchmarks.support.figures import MIB, Benchmark, Figure, format_size, log
from benchmarks.support.process_usage import PeakMemory

if TYPE_CHECKING:
    from collections.abc import Iterator

_SIZES = (64, 1024)  # MiB
_SETTLE = 6  # seconds after a membership change during which etcd rejects the next one
_NAME = "Takeover until a unit is a voter"


def measure() -> Iterator[Figure]:
    """Time a verified snapshot and one member's join, by the charm and by hand.

    The takeover is cancelled after each size, so that the next can start from the same cluster.
    """
    with deployment.temporary_model() as juju, tempfile.TemporaryDirectory() as folder:
        old = PlainEtcd.start(juju, pathlib.Path(folder), "bundled", 3)
        ((machine, address),) = plain_etcd.add_machines(juju, 1).items()
        old.install(machine, address)
        old.deploy_charm(deployment.charm_file(), 1, old.secret(plain_etcd.KUBEADM_FIELDS))
        cluster, memory = Cluster(juju), []
        cluster.says(next(iter(eventually(cluster.units))), "Ready to take over")
        for filled, size in zip((0, *_SIZES), _SIZES, strict=False):
            log(f"Filling the database to {format_size(size)}")
            with old.client() as client:
                for number in range(2 * filled, 2 * size):
                    client.put(f"fill/{number}", os.urandom(MIB // 2))
                _outdate_log(old)
            manual = _join_by_hand(old, machine, address)
            seconds, mib = _take_over(old, cluster)
            memory.append(mib)
            yield Figure(_NAME, seconds, manual, 1.5 if size == _SIZES[-1] else None, size=size)
        against = f"at {format_size(_SIZES[0])}"
        name = "Peak memory of the charm in a takeover"
        yield Figure(name, memory[-1], memory[0], 1.2, "MiB", against, _SIZES[-1])


def _outdate_log(old: PlainEtcd) -> None:
    """Write enough entries that a new member gets the database, as in a long-running cluster."""

    def write(worker: str) -> None:
        with old.client() as client:
            for _ in range(700):
                client.put(f"small/{worker}", "")

    deployment.in_parallel(write, [str(number) for number in range(16)])


def _take_over(old: PlainEtcd, cluster: Cluster) -> tuple[float, float]:
    """Return the seconds from the action to the promotion, and the charm's peak memory in MiB."""
    unit = cluster.leader()
    eventually(lambda: cluster.run("take-over", unit).results["ready"] == "true", every=5)
    os.sync()
    with PeakMemory() as peak:
        began = time.time()
        cluster.run("take-over", unit, deployment.TIMEOUT, confirm=True)
        cluster.juju.wait(
            lambda status: status.apps["etcd"].units[unit].is_active, delay=3, successes=1
        )
    seconds = _promoted_at(old) - began
    cluster.run("cancel-take-over", unit, confirm=True)
    cluster.says(unit, "The takeover was cancelled")
    return seconds, peak.mib


def _join_by_hand(old: PlainEtcd, machine: str, address: str) -> float:
    """Return the seconds to save and check a snapshot, and to add, start and promote a learner."""
    etcdctl, url = old.etcdctl_command(), f"https://{address}:2380"
    etcdutl = f"sudo {plain_etcd.HOME}/etcdutl"
    members = {**old.machines, machine: address}
    initial = ",".join(f"cp{key}=https://{at}:2380" for key, at in members.items())
    time.sleep(_SETTLE)
    os.sync()
    began = time.time()
    member_id = old.juju.ssh(
        machine,
        f"set -e; {etcdctl} snapshot save manual.db >&2; {etcdutl} snapshot status manual.db >&2; "
        f"id=$({etcdctl} member add cp{machine} --learner --peer-urls={url} "
        "| sed -n 's/^Member *\\([0-9a-f]*\\) added.*/\\1/p'); "
        f"{old.start_command(machine, address, initial, 'existing')}; "
        f"until {etcdctl} member promote $id >/dev/null 2>&1; do sleep 0.5; done; echo $id",
    ).strip()
    seconds = _promoted_at(old) - began
    time.sleep(_SETTLE)
    old.etcdctl(f"member remove {member_id}")
    clean_up = f"systemctl stop plain-etcd; rm -rf manual.db {plain_etcd.HOME}/data"
    old.juju.ssh(machine, f"sudo sh -c '{clean_up}; systemctl reset-failed'")
    time.sleep(_SETTLE)
    return seconds


def _promoted_at(old: PlainEtcd) -> float:
    """Return the Unix time of the last promotion, from an old member's log."""
    journal = old.juju.ssh(
        next(iter(old.machines)),
        "sudo journalctl --unit=plain-etcd --output=short-unix --no-pager --grep=promote",
    )
    return float([x for x in journal.splitlines() if '"promote member"' in x][-1].split()[0])


BENCHMARKS = (Benchmark("takeover", "joining a running cluster", measure),)
