"""The clock is far off for the hooks and the keeper of one unit.

All machines share the kernel's clock, so a preloaded library shifts the time that programs see.
etcd is written in Go and bypasses that library, so its clock stays correct. These tests therefore
only show how the charm treats certificates under clock skew.
"""

from __future__ import annotations

import pathlib
import shutil
import subprocess
from typing import TYPE_CHECKING

import pytest
from cluster_under_test import Cluster, eventually

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.minijuju

LIBRARY = "/usr/local/lib/clock.so"
DAY = 86400
KEEPER = "/run/systemd/system/etcd-keeper.service.d"
CHARM = "/var/lib/juju/agents/unit-{}/charm"
WAKE = "JUJU_DISPATCH_PATH=hooks/update-status ./dispatch"


@pytest.fixture
def skewed(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[str]:
    """A unit whose clock can be shifted. The clock is reset afterwards."""
    unit = next(unit for unit in cluster.units() if unit != cluster.leader())
    if not prepare(cluster, unit, tmp_path):
        pytest.skip("needs a C compiler")
    yield unit
    reset_clock(cluster, unit)


def prepare(cluster: Cluster, unit: str, folder: pathlib.Path) -> bool:
    """Build the library and install it on the unit. Return False if there is no C compiler."""
    compiler = shutil.which("cc")
    if compiler is None:
        return False
    source, library = pathlib.Path(__file__).with_name("clock.c"), folder / "clock.so"
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, source], check=True, timeout=60)
    cluster.juju.scp(str(library), f"{unit}:/tmp/clock.so")
    cluster.shell(unit, f"install -m 755 /tmp/clock.so {LIBRARY}")
    return True


def shift(cluster: Cluster, unit: str, days: int) -> None:
    """Move the clock of the unit's hooks and keeper."""
    fake = f"LD_PRELOAD={LIBRARY} CLOCK_OFFSET={days * DAY}"
    lines = "".join(f"Environment={setting}\\n" for setting in fake.split())
    dispatch = CHARM.format(unit.replace("/", "-")) + "/dispatch"
    cluster.shell(
        unit,
        f"sed -i '2i export {fake}' {dispatch}; mkdir -p {KEEPER}; "
        f"printf '[Service]\\n{lines}' > {KEEPER}/clock.conf; "
        "systemctl daemon-reload; systemctl restart etcd-keeper",
    )


def reset_clock(cluster: Cluster, unit: str) -> None:
    """Reset the unit's clock."""
    dispatch = CHARM.format(unit.replace("/", "-")) + "/dispatch"
    cluster.shell(
        unit,
        f"sed -i '/^export LD_PRELOAD/d' {dispatch}; rm -rf {KEEPER}; "
        "systemctl daemon-reload; systemctl restart etcd-keeper",
    )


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
