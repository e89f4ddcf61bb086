"""Run a released revision on some units and the current one on the others."""

import pathlib
import zipfile

import released_charms
from cluster_under_test import Cluster


def refresh_unit(cluster: Cluster, unit: str, charm: pathlib.Path) -> None:
    """Give one unit the sources of `charm` and run `upgrade-charm`, as Juju does for each unit."""
    cluster.juju.scp(str(charm), f"{unit}:/tmp/new.charm")
    cluster.juju.exec(
        "python3 -m zipfile -e /tmp/new.charm /tmp/new && rm -r src lib && "
        "cp -r /tmp/new/src /tmp/new/lib /tmp/new/*.yaml . && "
        "JUJU_DISPATCH_PATH=hooks/upgrade-charm JUJU_HOOK_NAME=upgrade-charm ./dispatch",
        unit=unit,
        wait=300,
    )


def released_with_current_options(current: pathlib.Path, folder: pathlib.Path) -> pathlib.Path:
    """Return the last release with today's `config.yaml`, which `refresh_unit` cannot replace."""
    released = released_charms.pack(released_charms.RELEASED[-1], current)
    target = folder / "released.charm"
    with (
        zipfile.ZipFile(released) as old,
        zipfile.ZipFile(current) as new,
        zipfile.ZipFile(target, "w") as mixed,
    ):
        for entry in old.infolist():
            source = new if entry.filename == "config.yaml" else old
            mixed.writestr(entry, source.read(entry.filename), compresslevel=1)
    return target
