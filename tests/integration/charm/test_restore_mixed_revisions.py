"""A restore during a refresh from the last released revision."""

import pathlib

import jubilant
import released_charms
from cluster_under_test import Cluster, eventually
from mixed_revisions import refresh_unit, released_with_current_options
from restore_faults import (
    CLOSED,
    PAUSE,
    PAUSE_STARTS,
    UNITS,
    accepts,
    await_restored,
    start_restore,
)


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
