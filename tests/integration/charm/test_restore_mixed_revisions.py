"""A restore during a refresh from the last released revision."""

from __future__ import annotations

import pathlib
import zipfile

import jubilant
import released_charms
from cluster_under_test import Cluster, eventually
from test_restore_hold import (
    CLOSED,
    PAUSE,
    PAUSE_STARTS,
    UNITS,
    accepts,
    await_restored,
    start_restore,
)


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


def released_with_current_options(
    current: pathlib.Path, folder: pathlib.Path, commit: str = released_charms.RELEASED[-1]
) -> pathlib.Path:
    """Return a release with today's `config.yaml`, which `refresh_unit` cannot replace."""
    released = released_charms.pack(commit, current)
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


def test_restore_works_with_leader_on_old_or_new_charm_revision(
    juju: jubilant.Juju, etcd_charm: pathlib.Path, tmp_path: pathlib.Path
):
    juju.deploy(released_with_current_options(etcd_charm, tmp_path), "etcd", num_units=UNITS)
    cluster = Cluster(juju).wait_healthy(UNITS)
    leader = cluster.leader()
    follower = next(unit for unit in cluster.units() if unit != leader)
    for refreshed in (follower, leader):  # the third unit stays on the released revision
        refresh_unit(cluster, refreshed, etcd_charm)
        start_restore(cluster)
        await_restored(cluster)
        assert all(accepts(cluster, unit, "client") for unit in cluster.units())
        print(f"restored after the refresh of {refreshed}", flush=True)
    assert not cluster.failed_hooks()


def test_restore_completes_when_charm_is_refreshed_during_it(juju_model, etcd_charm: pathlib.Path):
    """The old charm revision commits the restore, and the new revision completes it."""
    with juju_model() as juju:
        released = released_charms.pack(released_charms.RELEASED[-1], etcd_charm)
        juju.deploy(released, "etcd", num_units=UNITS)
        cluster = Cluster(juju).wait_healthy(UNITS)
        paused = [unit for unit in cluster.units() if unit != cluster.leader()]
        for unit in paused:
            cluster.shell(unit, PAUSE_STARTS)
        start_restore(cluster)
        adopted = f"test -e {CLOSED} && echo yes || true"
        eventually(lambda: set(cluster.everywhere(adopted).values()) == {"yes"})

        released_charms.start_refresh(cluster, etcd_charm)
        assert not any(accepts(cluster, unit, "client") for unit in cluster.units())
        for unit in paused:
            cluster.shell(unit, f"rm {PAUSE}")
        released_charms.await_bundled_etcd(cluster)  # The upgrade follows the restore.
        await_restored(cluster)
        assert all(accepts(cluster, unit, "client") for unit in cluster.units())
        released_charms.check_refreshed(cluster)
