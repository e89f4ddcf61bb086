"""Large clusters: deploying many units at once, and scaling up and down under load."""

from typing import TYPE_CHECKING

import pytest
import sampling
from cluster_under_test import Cluster, eventually

if TYPE_CHECKING:
    import pathlib


@pytest.mark.parametrize("count", sampling.choose("size", [7, 9]))
def test_many_units_bootstrap_one_cluster(juju_model, etcd_charm, count):
    with juju_model() as juju:
        juju.deploy(etcd_charm, "etcd", num_units=count)
        cluster = Cluster(juju)
        cluster.wait_healthy(count, timeout=600)
        assert cluster.failed_hooks() == []


def test_scaling_to_nine_units_loses_no_write(juju_model, etcd_charm, tmp_path: pathlib.Path):
    with juju_model() as juju:
        juju.deploy(etcd_charm, "etcd")
        cluster = Cluster(juju)
        cluster.wait_healthy(1)
        with cluster.writing(tmp_path) as load:
            for size in (3, 5, 9, 3, 1, 4):
                _resize(cluster, size)
        cluster.check(4, load)
        juju.remove_unit(*cluster.units())
        eventually(lambda: not cluster.units(), timeout=180)
        assert cluster.failed_hooks() == []


def _resize(cluster: Cluster, size: int) -> None:
    """Add or remove units with one command. The raft and Juju leaders are removed first."""
    units = cluster.units()
    if size > len(units):
        cluster.juju.add_unit("etcd", num_units=size - len(units))
    else:
        leaders = {cluster.raft_leader(): 1, cluster.leader(): 1}
        cluster.juju.remove_unit(*list({**leaders, **units})[: len(units) - size])
    cluster.wait_healthy(size, timeout=900)
