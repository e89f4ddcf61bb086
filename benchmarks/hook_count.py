"""The number of hooks that run in a deployment, in a restore, and while a cluster grows."""

import re
import time
from typing import TYPE_CHECKING

from cluster_under_test import Cluster, eventually

from benchmarks.support import deployment
from benchmarks.support.figures import Benchmark, Figure, log, stopwatch

if TYPE_CHECKING:
    from collections.abc import Iterator

_HALF, _FULL = 5, 9
_LAST_TIMER = 20  # seconds for the hooks that were scheduled before the units became healthy


def measure() -> Iterator[Figure]:
    """Count all hooks, including those that the charm schedules itself.

    Juju runs a fixed number of hooks for each pair of units. The charm scales as well as Juju if
    its hooks per pair do not increase with the size of the cluster.
    """
    with deployment.deploy(1) as cluster:
        cluster.juju.model_config({"logging-config": "<root>=INFO;unit=DEBUG"})
        first, second = _grow(cluster, _HALF), _grow(cluster, _FULL)
        yield Figure(
            f"Hooks in growing from 1 to {_FULL} members",
            first + second,
            _minimum_hooks(1, _FULL),
            unit="hooks",
            against="Juju's minimum",
        )
        yield Figure(
            f"Hooks per new pair of units, from {_HALF} to {_FULL} members",
            second / _new_pairs(_HALF, _FULL),
            first / _new_pairs(1, _HALF),
            1,
            "hooks",
            f"from 1 to {_HALF}",
        )


def measure_everyday() -> Iterator[Figure]:
    """Count all hooks in a deployment of three units, and in a restore from a file."""
    with deployment.temporary_model() as juju:
        juju.model_config({"logging-config": "<root>=INFO;unit=DEBUG"})
        juju.deploy(deployment.charm_file(), "etcd", num_units=3)
        cluster = Cluster(juju)
        deployed = _count_when_healthy(cluster)
        yield Figure("Hooks in a deployment of three units", deployed, unit="hooks")
        path = cluster.run("snapshot").results["snapshot"]["path"]
        cluster.put("later", "yes")
        cluster.run("restore", path=path)
        eventually(lambda: not cluster.get("later", "etcd/0"), every=5)
        yield Figure("Hooks in a restore", _count_when_healthy(cluster) - deployed, unit="hooks")


def _count_when_healthy(cluster: Cluster) -> int:
    deployment.await_healthy_status(cluster, 3)
    cluster.wait_healthy(3)  # This also waits until the agents are idle.
    time.sleep(_LAST_TIMER)
    return _count_hooks(cluster)


def _new_pairs(before: int, after: int) -> int:
    """Return how many pairs of units are added when the cluster grows between these sizes."""
    return sum(range(before, after))


def _minimum_hooks(before: int, after: int) -> int:
    """Return how many hooks Juju 3.6 runs when any charm grows from `before` to `after` units.

    Juju runs five hooks for each new unit, and four for each new pair of units.

    A new unit runs `install`, `cluster-relation-created`, `leader-settings-changed`,
    `config-changed` and `start`. Both units of a pair run `cluster-relation-joined` and
    `cluster-relation-changed`.
    """
    return 5 * (after - before) + 4 * _new_pairs(before, after)


def _grow(cluster: Cluster, units: int) -> int:
    """Grow the cluster to `units` members, and return how many hooks that took."""
    before = _count_hooks(cluster)
    with stopwatch() as seconds:
        cluster.juju.add_unit(cluster.app, num_units=units - len(cluster.units()))
        cluster.wait_healthy(units, timeout=900)
        log(f"{units} members after {seconds():.0f} s")
    time.sleep(5)
    return _count_hooks(cluster) - before


def _count_hooks(cluster: Cluster) -> int:
    """Return the number of hooks so far: Juju's, and those that the charm scheduled."""
    text = cluster.juju.debug_log(limit=0)
    periodic = len(re.findall(r'ran "update-status" hook', text))
    scheduled = len(re.findall(r"Emitting Juju event update_status", text)) - periodic
    log(f"{max(scheduled, 0)} scheduled hooks so far")
    return len(re.findall(r'ran "\S+" hook', text)) + max(scheduled, 0)


BENCHMARKS = (
    Benchmark("hook-count", "hooks that run in growing to nine units", measure),
    Benchmark("everyday-hooks", "hooks in a deployment and a restore", measure_everyday),
)
