"""The hook process is killed before and after every step, and the cluster still ends healthy."""

from typing import TYPE_CHECKING

import pytest
import steps
from cluster_under_test import Cluster, eventually

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(1800)]


def arm(cluster: Cluster, units: Iterable[str], names: Iterable[str]) -> None:
    """Make the units' hooks die once before and once after each of these steps."""
    orders = [f"kill {when} {name}" for name in names for when in ("before", "after")]
    for unit in units:
        steps.order(cluster, unit, orders)


def test_restore_survives_killed_hooks(cluster: Cluster):
    cluster.put("kept", "before")
    leader = cluster.leader()
    taken = cluster.run("snapshot", leader).results["snapshot"]
    cluster.put("kept", "after")
    arm(
        cluster,
        cluster.units(),
        (
            "Prepare",
            "Commit",
            "Stop",
            "SetAside",
            "Adopt",
            "Start",
            "Commit confirmed",
            "Finish",
        ),
    )
    cluster.run("restore", leader, path=taken["path"])
    eventually(lambda: "before" in cluster.etcdctl(leader, "get kept 2>&1", ok=False), timeout=600)
    cluster.wait_healthy(3, timeout=900)
    assert len(cluster.hashes()) == 1
    for unit in cluster.units():
        assert "Adopt" not in steps.left(cluster, unit)


def test_ca_rotation_survives_killed_hooks(cluster: Cluster, tmp_path: pathlib.Path):
    with cluster.writing(tmp_path) as load:
        cluster.run("rotate-ca", domain="peer", confirm=True)
        arm(cluster, cluster.units(), ("Rotate", "Grant", "MoveLeader", "Restart", "ReleaseLock"))
        cluster.await_rotation("peer", timeout=900)
        cluster.wait_healthy(3, timeout=900)
    cluster.check(3, load)
    for unit in cluster.units():
        assert "Restart" not in steps.left(cluster, unit)


def test_scale_up_survives_killed_hooks(cluster: Cluster):
    before = set(cluster.units())
    cluster.juju.add_unit("etcd", num_units=2)
    new = eventually(lambda: set(cluster.units()) - before)
    eventually(lambda: all(steps.installed(cluster, unit) for unit in new), every=0.3)
    arm(cluster, new, ("AddLearner", "Join", "CatchUp", "Promote"))
    for unit in new:  # A hook that is already installing packages has not loaded the orders.
        cluster.shell(unit, "pkill -KILL -f '[s]rc/charm.py'", ok=False)
    cluster.wait_healthy(5, timeout=900)
    assert len(cluster.hashes()) == 1
    for unit in new:
        assert "Join" not in steps.left(cluster, unit)


def test_scale_down_survives_killed_hooks(
    cluster: Cluster,
):
    leaving = sorted(cluster.units(), key=lambda name: int(name.split("/")[1]))[:2]
    arm(cluster, leaving, ("MoveLeader", "RemoveMember", "Stop"))
    cluster.juju.remove_unit(*leaving)
    cluster.wait_healthy(3, timeout=900)
    assert len(cluster.hashes()) == 1


def test_recovery_survives_killed_hooks(
    cluster: Cluster,
):
    cluster.put("survives", "yes")
    survivor = cluster.leader()
    cluster.lose_all_but(survivor)
    cluster.says(survivor, "recover")
    arm(
        cluster,
        [survivor],
        ("Stop", "Prepare", "Commit", "SetAside", "Adopt", "Start", "Commit confirmed"),
    )
    cluster.run("recover", survivor, confirm=True)
    cluster.wait_healthy(1, timeout=900)
    assert cluster.get("survives") == "yes"
    assert "Adopt" not in steps.left(cluster, survivor)
