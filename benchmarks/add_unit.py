"""The time until a new unit is a voter, compared with a learner that is added by hand."""

from __future__ import annotations

import os
import shlex
import time
from typing import TYPE_CHECKING

from cluster_under_test import ETCDCTL, eventually

from benchmarks.support import deployment, unit_log
from benchmarks.support.figures import Figure
from benchmarks.support.process_usage import PeakMemory
from benchmarks.support.shared_cluster import UNITS, Cost, SharedBenchmark

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

    from benchmarks.support.shared_cluster import SharedCluster

_SETTLE = 6  # seconds after a membership change during which etcd rejects the next one
_DATA = "/var/lib/etcd-manual"


def measure(shared: SharedCluster) -> Iterator[Figure]:
    """Measure the seconds from a new unit's package installation to its promotion to voter."""
    charm, unit = add_and_remove_unit(shared), shared.cluster.leader()
    time.sleep(_SETTLE)
    os.sync()
    yield Figure("Adding a member", charm.seconds, _add_by_hand(shared.cluster, unit), 1.3)
    shared.await_healthy()


def add_and_remove_unit(shared: SharedCluster) -> Cost:
    """Return the time and memory that adding a unit takes at the current database size.

    The unit is removed again afterwards.
    """
    return shared.cached("add-unit", lambda: add_and_remove_once(shared))


def add_and_remove_once(shared: SharedCluster) -> Cost:
    """Add a unit and remove it again. Return the cost of adding it."""
    cluster = shared.cluster
    before = set(cluster.units())
    os.sync()
    with PeakMemory() as peak:
        cluster.juju.add_unit(cluster.app)
        unit = eventually(lambda: next(iter(set(cluster.units()) - before), ""))
        deployment.await_healthy_status(cluster, UNITS + 1)
    seconds = _promoted_at(cluster) - unit_log.installed_at(cluster, unit)
    cluster.juju.remove_unit(unit)
    shared.await_healthy()
    return Cost(seconds, peak.mib)


def _promoted_at(cluster: Cluster) -> float:
    """Return the Unix time at which a learner was last promoted to voter.

    The time comes from etcd's log on the Juju leader.
    """
    journal = cluster.shell(
        cluster.leader(), "journalctl --unit=etcd --output=short-unix --no-pager --grep=promote"
    )
    return float([x for x in journal.splitlines() if '"promote member"' in x][-1].split()[0])


def _add_by_hand(cluster: Cluster, unit: str) -> float:
    """Return the seconds for `member add --learner`, a start, and `member promote`.

    The learner runs next to the unit's own member, with the same certificates and other ports. It
    is removed afterwards.
    """
    address = cluster.address(unit)
    members = ",".join(
        f"{m['name']}={url}" for m in cluster.members(unit)["members"] for url in m["peerURLs"]
    )
    tls = " ".join(
        f"--{kind}cert-file={folder}/cert.pem --{kind}key-file={folder}/key.pem "
        f"--{kind}trusted-ca-file={folder}/ca.pem --{kind}client-cert-auth"
        for kind, folder in (("", "/etc/etcd/tls/server"), ("peer-", "/etc/etcd/tls/peer"))
    )
    client_url, peer_url = f"https://{address}:12379", f"https://{address}:12380"
    start = (
        f"systemd-run --quiet --unit=manual etcd --name=manual --data-dir={_DATA} {tls} "
        f"--initial-cluster={members},manual={peer_url} --initial-cluster-state=existing "
        f"--listen-client-urls={client_url} --advertise-client-urls={client_url} "
        f"--listen-peer-urls={peer_url} --initial-advertise-peer-urls={peer_url}"
    )
    member = f"{ETCDCTL} --endpoints=https://127.0.0.1:2379 member"
    cluster.shell(unit, f"rm -rf {_DATA}; mkdir -m 700 {_DATA}")
    began, member_id = cluster.shell(
        unit,
        f"date +%s.%N; id=$({member} add manual --learner --peer-urls={peer_url} "
        f"| sed -n 's/^Member *\\([0-9a-f]*\\) added.*/\\1/p'); [ -n \"$id\" ] || exit 1; "
        f"{start}; until {member} promote $id >/dev/null 2>&1; do sleep 0.1; done; echo $id",
    ).split()
    seconds = _promoted_at(cluster) - float(began)
    time.sleep(_SETTLE)
    cluster.shell(
        unit, f"{member} remove {shlex.quote(member_id)}; systemctl stop manual; rm -rf {_DATA}"
    )
    return seconds


BENCHMARKS = (SharedBenchmark("add-unit", "adding one member", measure, "e"),)
