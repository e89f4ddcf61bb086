"""A learner that cannot catch up is removed, and is added again when it is reachable."""

from typing import TYPE_CHECKING

import pytest
import sampling
import steps
from cluster_under_test import Cluster, chaos, eventually

from support import short_waits

if TYPE_CHECKING:
    import pathlib

pytestmark = pytest.mark.minijuju

DEADLINE = 45
"""The learner deadline in these tests, in seconds. The real 15 minutes would take too long."""


@pytest.fixture(scope="module")
def etcd_charm(etcd_charm: pathlib.Path) -> pathlib.Path:
    return short_waits.pack(etcd_charm, learner_deadline=DEADLINE)


@pytest.mark.parametrize(
    ("hurt", "undo"), sampling.choose("learner", [("cut", "heal"), ("kill", "start")])
)
def test_stuck_learner_is_removed_and_added_again(
    cluster: Cluster, tmp_path: pathlib.Path, hurt: str, undo: str
):
    before = set(cluster.units())
    leader = cluster.leader()
    away = ",".join(unit.machine for unit in cluster.units().values())
    with cluster.writing(tmp_path) as load:
        cluster.juju.add_unit("etcd")
        (new,) = eventually(lambda: set(cluster.units()) - before)
        eventually(lambda: steps.installed(cluster, new), every=0.3)
        steps.order(cluster, new, ["hold after AddLearner"])
        eventually(lambda: steps.is_held(cluster, new, "after AddLearner"), timeout=240)
        added = {m["ID"] for m in cluster.members(leader)["members"] if m.get("isLearner")}
        assert len(added) == 1
        machine = [cluster.units()[new].machine]
        if hurt == "cut":
            machine += ["--from", away]
        with chaos(cluster.juju, hurt, *machine, undo=undo):
            if hurt == "cut":
                steps.release(cluster, new)
            eventually(
                lambda: not added & {m["ID"] for m in cluster.members(leader)["members"]},
                timeout=300,
            )
        cluster.wait_healthy(4, timeout=600)
    cluster.check(4, load)
    assert not added & {m["ID"] for m in cluster.members(leader)["members"]}
    cluster.juju.remove_unit(new)
    cluster.wait_healthy(3)
