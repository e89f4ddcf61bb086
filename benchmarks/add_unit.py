"""The time until a new unit is a voter, compared with a learner that is added by hand."""

import os
import time
from typing import TYPE_CHECKING

from cluster_under_test import eventually

from benchmarks.support import deployment, manual_member, unit_log
from benchmarks.support.figures import Figure
from benchmarks.support.process_usage import PeakMemory
from benchmarks.support.shared_cluster import UNITS, Cost, SharedBenchmark

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

    from benchmarks.support.shared_cluster import SharedCluster

_SETTLE = 6  # seconds after a membership change during which etcd rejects the next one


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
    """Return the seconds to add a member by hand. The member is removed afterwards."""
    began = manual_member.add(cluster, unit)
    seconds = _promoted_at(cluster) - began
    time.sleep(_SETTLE)
    manual_member.remove(cluster, unit)
    return seconds


BENCHMARKS = (SharedBenchmark("add-unit", "adding one member", measure),)
