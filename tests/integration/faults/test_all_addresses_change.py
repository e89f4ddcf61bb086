"""All machines get new addresses at once, so that no member can reach another."""

from typing import TYPE_CHECKING

import pytest
from cluster_under_test import Cluster, eventually

if TYPE_CHECKING:
    import pathlib

pytestmark = pytest.mark.minijuju


def test_cluster_can_be_recovered_after_all_addresses_change(
    cluster: Cluster, tmp_path: pathlib.Path
):
    before = {unit: cluster.address(unit) for unit in cluster.units()}
    with cluster.writing(tmp_path) as load:
        cluster.juju.cli("chaos", "readdress", *(u.machine for u in cluster.units().values()))
        eventually(lambda: all(cluster.address(unit) != old for unit, old in before.items()))
    for unit in before:
        words = cluster.says(unit, "all members have new addresses")
        assert "juju run etcd/leader recover" in words
        assert all(f"https://{address}:2380" in words for address in before.values())
    cluster.recover()
    cluster.wait_healthy(3, timeout=600)
    cluster.check(3, load)
