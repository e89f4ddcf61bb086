"""The clock is far off for the hooks and the keeper of one unit.

All machines share the kernel's clock, so a preloaded library shifts the time that programs see.
etcd is written in Go and bypasses that library, so its clock stays correct. These tests therefore
only show how the charm treats certificates under clock skew.
"""

import pathlib
import shutil
import zipfile
from typing import TYPE_CHECKING

import pytest
from cluster_under_test import Cluster, eventually
from shifted_clock import DAY, build_library, prepare, reset_clock, shift

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.minijuju

WAKE = "JUJU_DISPATCH_PATH=hooks/update-status ./dispatch"


@pytest.fixture
def skewed(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[str]:
    """A unit whose clock can be shifted. The clock is reset afterwards."""
    unit = next(unit for unit in cluster.units() if unit != cluster.leader())
    if not prepare(cluster, unit, tmp_path):
        pytest.skip("needs a C compiler")
    yield unit
    reset_clock(cluster, unit)


def pack_ahead(charm: pathlib.Path, folder: pathlib.Path, days: int) -> pathlib.Path:
    """Return a copy of the charm in which the leader's clock is ahead from the start."""
    if shutil.which("cc") is None:
        pytest.skip("needs a C compiler")
    line = (
        f"export LD_PRELOAD=$JUJU_CHARM_DIR/clock.so CLOCK_OFFSET={days * DAY}; "
        '[ "$(is-leader --format=json)" = true ] || unset LD_PRELOAD\n'
    )
    target = folder / charm.name
    with zipfile.ZipFile(charm) as source, zipfile.ZipFile(target, "w") as copy:
        copy.write(build_library(folder), "clock.so")
        for entry in source.infolist():
            content = source.read(entry)
            if entry.filename == "dispatch":
                content = content.replace(b"\n", b"\n" + line.encode(), 1)
            copy.writestr(entry, content, zipfile.ZIP_STORED)
    return target


def run_update_status(cluster: Cluster, *units: str) -> None:
    """Run the `update-status` hook on these units."""
    for unit in units:
        cluster.juju.cli("exec", "--unit", unit, "--", WAKE)


@pytest.mark.parametrize("days", [400, -30], ids=["ahead", "behind"])
def test_cluster_recovers_from_clock_skew(
    cluster: Cluster, skewed: str, tmp_path: pathlib.Path, days: int
):
    before = {member["ID"] for member in cluster.members(cluster.leader())["members"]}
    others = [unit for unit in cluster.units() if unit != skewed]
    with cluster.writing(tmp_path) as load:
        shift(cluster, skewed, days)
        run_update_status(cluster, skewed)
        words = cluster.says(skewed, "not valid at this machine's time")
        print(words)
        written = len(load.writes)
        eventually(lambda: len(load.writes) > written + 100)
        assert all(cluster.serves(unit) for unit in others)
        reset_clock(cluster, skewed)
        run_update_status(cluster, skewed)
        cluster.wait_healthy(3, timeout=300)
    cluster.check(3, load)
    assert {member["ID"] for member in cluster.members(cluster.leader())["members"]} == before
    assert "replaced the data" not in cluster.run("health", skewed).results["repairs"]


def test_leader_that_is_days_ahead_at_deployment_is_named(juju_model, etcd_charm, tmp_path):
    with juju_model() as juju:
        juju.deploy(pack_ahead(etcd_charm, tmp_path, 3), "etcd", num_units=3)
        new = Cluster(juju)
        leader = eventually(lambda: next((n for n, u in new.units().items() if u.leader), ""), 600)
        other = next(unit for unit in new.units() if unit != leader)
        print(new.says(other, f"Correct the clock of {leader}", timeout=600), juju.cli("status"))
        reset_clock(new, leader)
        run_update_status(new, leader)
        new.wait_healthy(3, timeout=400)
        assert new.failed_hooks() == []


def test_cas_that_are_not_valid_yet_are_named(juju_model, etcd_charm, tmp_path):
    with juju_model() as juju:
        juju.deploy(pack_ahead(etcd_charm, tmp_path, 100), "etcd")
        new = Cluster(juju)
        eventually(lambda: "etcd/0" in new.units())
        new.says("etcd/0", "Bootstrapping", timeout=600)
        reset_clock(new, "etcd/0")
        run_update_status(new, "etcd/0")
        assert "recover" not in new.says("etcd/0", "a clock was ahead at deployment")
