"""One of three machines is paused or runs out of disk while clients write, and recovers."""

import contextlib
import pathlib
import time
from typing import TYPE_CHECKING

import pytest
import sampling
from cluster_under_test import Cluster, chaos, eventually
from load import Load, running

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.minijuju

LEASE = 60  # Seconds for which Juju keeps an unreachable unit as the leader.


@contextlib.contextmanager
def unharmed(cluster: Cluster, victim: str, folder: pathlib.Path) -> Iterator[Load]:
    """Write through the other units, then assert that no member changed and no write was lost."""
    cluster.credentials(folder)
    before = {member["ID"] for member in cluster.members(cluster.leader())["members"]}
    others = [cluster.address(unit) for unit in cluster.units() if unit != victim]
    with running(others, folder) as load:
        yield load
        cluster.wait_healthy(3, timeout=420)
    assert {member["ID"] for member in cluster.members(cluster.leader())["members"]} == before
    assert load.times
    assert load.missing(cluster.endpoints()) == []
    assert load.missing(cluster.endpoints(victim)) == []
    assert len(cluster.hashes()) == 1
    print(f"{len(load.times)} writes, longest gap {load.longest_gap():.2f} s")


def writes_within(load: Load, seconds: float) -> None:
    """Wait until a new write is acknowledged, for at most `seconds`."""
    began = time.monotonic()
    eventually(lambda: load.times[-1:] and load.times[-1] > began, timeout=seconds, every=0.2)


@pytest.mark.parametrize("role", sampling.choose("pause", ["follower", "leader"]))
def test_member_survives_long_pause(cluster: Cluster, tmp_path: pathlib.Path, role: str):
    units, juju_leader = cluster.units(), cluster.leader()
    if role == "leader":
        victim = juju_leader
        member = next(
            m["ID"]
            for m in cluster.members(victim)["members"]
            if m["name"] == victim.replace("/", "-")
        )
        if cluster.raft_leader() != victim:
            cluster.run("move-leader", victim, to=f"{member:x}")
    else:
        victim = next(u for u in units if u not in (juju_leader, cluster.raft_leader()))
    with unharmed(cluster, victim, tmp_path) as load:
        with chaos(cluster.juju, "pause", units[victim].machine, undo="resume"):
            writes_within(load, 20)
            time.sleep(2 * LEASE)
            writes_within(load, 5)
            led = next(name for name, unit in cluster.units().items() if unit.leader)
            assert led != victim
        cluster.wait_healthy(3, timeout=420)


@pytest.mark.parametrize("role", sampling.choose("full disk", ["follower", "leader"]))
def test_member_recovers_from_full_disk(cluster: Cluster, tmp_path: pathlib.Path, role: str):
    leads = cluster.raft_leader()
    victim = leads if role == "leader" else next(u for u in cluster.units() if u != leads)
    machine = cluster.units()[victim].machine
    with unharmed(cluster, victim, tmp_path) as load:
        with chaos(cluster.juju, "fill-disk", machine, undo="free-disk"):
            status = eventually(
                lambda: (
                    message
                    if "disk is full"
                    in (message := cluster.units()[victim].workload_status.message)
                    else ""
                ),
                timeout=240,
            )
            print(status)
            writes_within(load, 5)
        cluster.wait_healthy(3, timeout=420)
