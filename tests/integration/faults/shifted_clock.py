"""Shift the time that a unit's hooks and keeper see, by preloading `clock.c`."""

import pathlib
import shutil
import subprocess

from cluster_under_test import Cluster

LIBRARY = "/usr/local/lib/clock.so"
DAY = 86400
KEEPER = "/run/systemd/system/etcd-keeper.service.d"
CHARM = "/var/lib/juju/agents/unit-{}/charm"


def prepare(cluster: Cluster, unit: str, folder: pathlib.Path) -> bool:
    """Build the library and install it on the unit. Return False if there is no C compiler."""
    if shutil.which("cc") is None:
        return False
    cluster.juju.scp(str(build_library(folder)), f"{unit}:/tmp/clock.so")
    cluster.shell(unit, f"install -m 755 /tmp/clock.so {LIBRARY}")
    return True


def build_library(folder: pathlib.Path) -> pathlib.Path:
    source, library = pathlib.Path(__file__).with_name("clock.c"), folder / "clock.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True, timeout=60)
    return library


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
