"""The time from `juju deploy -n 3` to a healthy cluster, compared with a bootstrap by hand."""

import statistics
import time
from typing import TYPE_CHECKING

import jubilant
from cluster_under_test import Cluster

from benchmarks.support import deployment, manual_cluster, unit_log
from benchmarks.support.figures import Benchmark, Figure, log

if TYPE_CHECKING:
    from collections.abc import Iterator

_UNITS, _ROUNDS = 3, 3


def measure() -> Iterator[Figure]:
    """Measure the median of three deployments, without the boot and the package installation."""
    rounds = [_deploy() for _ in range(_ROUNDS)]
    healthy, idle, manual = map(statistics.median, zip(*rounds, strict=True))
    yield Figure("Deployment of three units, until all are healthy", healthy, manual, 2)
    yield Figure("Deployment of three units, until the last hook ends", idle)


def _deploy() -> tuple[float, float, float]:
    """Deploy a cluster once, and return three durations in seconds.

    The first two run from the end of the package installation until all units are healthy, and
    until all units are idle. The third is the time to bootstrap a cluster by hand.
    """
    with deployment.temporary_model() as juju:
        began = time.time()
        juju.deploy(deployment.charm_file(), "etcd", num_units=_UNITS)
        cluster = Cluster(juju)
        deployment.await_healthy_status(cluster, _UNITS)
        juju.wait(jubilant.all_agents_idle, delay=3, successes=1)
        cluster.agree(_UNITS)
        message, units = f"Healthy with {_UNITS} known peers", list(cluster.units())
        healthy = max(unit_log.status_set_at(cluster, unit, message, began) for unit in units)
        idle = max(unit_log.last_hook_at(cluster, unit, began) for unit in units)
        installed = max(unit_log.installed_at(cluster, unit) for unit in units)
        with manual_cluster.bootstrap(cluster) as manual:
            log(f"Healthy after {healthy - installed:.2f} s, by hand {manual.seconds:.2f} s")
            return healthy - installed, idle - installed, manual.seconds


BENCHMARKS = (Benchmark("deploy", "deploying three units", measure),)
