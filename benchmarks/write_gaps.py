"""The longest time without a successful write, compared with a leader election of plain etcd."""

import pathlib
import statistics
import tempfile
import time
from typing import TYPE_CHECKING

from cluster_under_test import eventually
from load import Load

from benchmarks.support import deployment, manual_cluster, writers
from benchmarks.support.figures import Benchmark, Figure

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from cluster_under_test import Cluster

    from tls.pem_files import TLSFiles

_UNITS = 3
_KILLS = 3  # An election takes between one and two election timeouts, so use a median.
_SETTLE = 3.0  # seconds of writes before and after each operation


def measure() -> Iterator[Figure]:
    """Measure the longest pause in successful writes during each of three disruptions.

    The disruptions are killing the raft leader, a rolling restart, and removing the raft leader.
    """
    with deployment.deploy(_UNITS) as cluster, tempfile.TemporaryDirectory() as folder:
        with manual_cluster.bootstrap(cluster) as manual:
            election = statistics.median(_kill_manual_leader(manual) for _ in range(_KILLS))
        tls = deployment.client_certificate(cluster, pathlib.Path(folder))

        def figure(when: str, gap: float) -> Figure:
            name = f"Longest gap between writes {when}"
            return Figure(name, gap, election, 1.2, against="an election of plain etcd")

        killed = statistics.median(_kill_leader(cluster, tls) for _ in range(_KILLS))
        yield figure("when the raft leader is killed", killed)
        restart = _longest_gap(cluster.endpoints(), tls, lambda: _restart_all(cluster))
        yield figure("in a rolling restart", restart)
        removal = _longest_gap(cluster.endpoints(), tls, lambda: _remove_leader(cluster))
        yield figure("when the raft leader's unit is removed", removal)


def _longest_gap(urls: Sequence[str], tls: TLSFiles, work: Callable[[], object]) -> float:
    """Return the longest time between two acknowledged writes of any client during `work`."""
    with Load(urls, tls, rate=writers.GAP_RATE) as load:
        eventually(lambda: load.times)
        time.sleep(_SETTLE)
        began = time.monotonic()
        work()
        ended = time.monotonic()
        eventually(lambda: load.times[-1] > ended + _SETTLE)
    return load.longest_gap(began)


def _kill_manual_leader(manual: manual_cluster.ManualCluster) -> float:
    leader, kill = manual.leader(), f"systemctl kill -s KILL {manual_cluster.SERVICE}"
    gap = _longest_gap(manual.endpoints, manual.tls, lambda: manual.cluster.shell(leader, kill))
    manual.await_healthy()
    return gap


def _kill_leader(cluster: Cluster, tls: TLSFiles) -> float:
    leader, kill = cluster.raft_leader(), "systemctl kill -s KILL etcd"
    gap = _longest_gap(cluster.endpoints(), tls, lambda: cluster.shell(leader, kill))
    cluster.wait_healthy(_UNITS)
    return gap


def _restart_all(cluster: Cluster) -> None:
    """Change an option that needs a restart, and wait until every member has restarted."""
    started = "systemctl show etcd --property=ExecMainStartTimestampMonotonic --value"
    before = {unit: cluster.shell(unit, started) for unit in cluster.units()}
    cluster.juju.config(cluster.app, {"quota-backend-bytes": 4 * 1024**3})
    eventually(
        lambda: all(cluster.shell(unit, started) != text for unit, text in before.items()),
        timeout=300,
    )
    cluster.wait_healthy(_UNITS)


def _remove_leader(cluster: Cluster) -> None:
    cluster.juju.remove_unit(cluster.raft_leader())
    cluster.wait_healthy(_UNITS - 1)


BENCHMARKS = (Benchmark("write-gaps", "time without writes in a restart or removal", measure),)
