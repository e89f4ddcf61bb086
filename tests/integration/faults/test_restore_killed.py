"""A machine loses power in each phase of a restore. All units must end with the same data."""

import contextlib
import json
import pathlib
import time
from collections.abc import Callable, Iterator

import bucket
import jubilant
import pytest
import sampling
import steps
from cluster_under_test import Cluster, eventually

PHASES = {
    "propose": ("victim", "before Prepare"),
    "prepare": ("victim", "after Prepare"),
    "commit": ("leader", "before Commit"),
    "adopt": ("victim", "before Adopt"),
    "start": ("victim", "before Start"),
    "started": ("victim", "after Start"),
    "confirm": ("leader", "before Commit confirmed"),
    "confirmed": ("leader", "after Commit confirmed"),
    "finish": ("victim", "before Finish"),
}
"""Maps each phase to the unit to pause and the step boundary at which it pauses.

The victim is the unit whose machine loses power during that pause.
"""

STAGES = (
    ("propose", "prepare", "commit"),
    ("adopt", "start", "started"),
    ("confirm", "confirmed", "finish"),
)
OTHER_SIZES = [
    *((1, phase, "leader") for phase in ("prepare", "adopt", "confirmed")),
    *((5, phase, who) for phase, who in (("commit", "leader"), ("started", "follower"))),
]
CASES = [
    *(
        (3, phase, who)
        for stage in STAGES
        for who in ("leader", "follower")
        for phase in sampling.choose(f"restore {stage} {who}", stage)
    ),
    *sampling.choose("restore size", OTHER_SIZES),
]
"""The cluster size, phase and victim. Every sample has both victims in each stage of a restore."""

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(1200)]


@pytest.fixture(scope="module")
def deployed(juju_binary, etcd_charm) -> Iterator[Callable[[int], Cluster]]:
    """Yield a function that returns a cluster of a given size, with one model at a time.

    The cluster has one backup, in which the key `kept` has the value `before`.
    """
    made: dict[int, Cluster] = {}
    with contextlib.ExitStack() as stack:

        def cluster(size: int) -> Cluster:
            if size not in made:
                stack.close()
                made.clear()
                juju = stack.enter_context(jubilant.temp_model())
                made[size] = _deploy(juju, etcd_charm, size)
            return made[size]

        yield cluster


@pytest.fixture
def cluster(deployed: Callable[[int], Cluster], size: int) -> Cluster:
    """The cluster for one case."""
    return deployed(size)


def _deploy(juju: jubilant.Juju, charm: pathlib.Path, size: int) -> Cluster:
    juju.wait_timeout = 300
    _, address = bucket.serve(juju)
    juju.deploy(charm, "etcd", num_units=size, config={"backup-interval": "0"})
    bucket.use(juju, address)
    cluster = Cluster(juju)
    cluster.wait_healthy(size)
    cluster.put("kept", "before")
    cluster.run("create-backup", wait=180)
    return cluster


def records(cluster: Cluster) -> tuple[dict, str]:
    """Return the committed generation record, and the text of the proposal."""
    unit = next(iter(cluster.units()))
    shown = json.loads(cluster.juju.cli("show-unit", unit, "--format", "json"))[unit]
    (peers,) = [r for r in shown["relation-info"] if r["endpoint"] == "cluster"]
    bag = peers["application-data"]
    return json.loads(bag["generation"]), bag.get("proposal", "")


def ended(cluster: Cluster, before: int) -> bool:
    """Return whether the restore has succeeded, was aborted, or was rolled back."""
    record, proposal = records(cluster)
    if proposal or not record["confirmed"]:
        return False
    return record["number"] > before or all(
        unit.workload_status.message.startswith("Healthy") for unit in cluster.units().values()
    )


@pytest.mark.parametrize(("size", "phase", "who"), CASES)
def test_restore_is_atomic_under_power_loss(cluster: Cluster, phase: str, who: str):
    units = cluster.units()
    cluster.put("kept", "after")
    leader = cluster.leader()
    victim = leader if who == "leader" else next(unit for unit in units if unit != leader)
    keeper, boundary = PHASES[phase]
    halted = victim if keeper == "victim" else leader
    number = records(cluster)[0]["number"]
    steps.order(cluster, halted, [f"hold {boundary}"])

    cluster.run("restore", leader, backup_id="latest")
    eventually(lambda: steps.is_held(cluster, halted, boundary), timeout=180, every=0.3)
    cluster.juju.cli("chaos", "kill", units[victim].machine)
    if halted != victim:
        steps.release(cluster, halted)
    if who == "leader" and len(units) > 1:
        eventually(
            lambda: any(unit.leader for name, unit in cluster.units().items() if name != victim)
        )
    else:
        time.sleep(5)
    cluster.juju.cli("chaos", "start", units[victim].machine)

    eventually(lambda: ended(cluster, number), timeout=480)
    cluster.wait_healthy(len(units), timeout=480)
    record, _ = records(cluster)
    stamps = {
        json.loads(cluster.shell(unit, "cat /var/lib/etcd/current/stamp.json"))["token"]
        for unit in units
    }
    assert stamps == {record["token"]}
    assert cluster.get("kept") in ("before", "after")
    assert len(cluster.hashes()) == 1
    print(f"{len(units)} {phase} {who}: {cluster.get('kept')}, {record['source']}")
