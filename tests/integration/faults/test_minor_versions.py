"""Upgrades from etcd 3.4 to 3.7, and downgrades as far as etcd allows."""

import pathlib
import time

import pytest
import release as releases
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(3000)]
VERSION_CHANGES = (
    *(("upgrade", minor) for minor in ("3.5", "3.6", "3.7")),
    *(("downgrade", minor) for minor in ("3.6", "3.5")),
)


@pytest.fixture
def first(tmp_path: pathlib.Path) -> dict[str, str]:
    """The resources for a cluster that starts with etcd 3.4."""
    if not (releases.BUILT / "3.4").exists():
        pytest.skip("the distribution has no etcd 3.4")
    return {"etcd": str(releases.packed(tmp_path / "first.tar.gz", releases.built("3.4")))}


def stage(cluster: Cluster, programs: pathlib.Path, folder: pathlib.Path) -> str:
    """Make all units stage a release of these binaries, and return its version."""
    version = releases.version_of(programs)
    releases.stage(cluster, releases.packed(folder / "etcd.tar.gz", programs), version)
    return version


def change_version(
    cluster: Cluster, verb: str, programs: pathlib.Path, folder: pathlib.Path
) -> None:
    """Upgrade or downgrade all units to these binaries, as the pre-upgrade check suggests."""
    before = releases.versions(cluster)
    wanted = releases.version_of(programs)
    if verb == "downgrade" and programs.resolve() == releases.BUNDLED.resolve():
        # The charm's own default release counts as no resource, so the status announces nothing.
        releases.attach(cluster, releases.packed(folder / "etcd.tar.gz", programs))
        eventually(lambda: "run" in cluster.run(verb).results, 300, every=5)
    else:
        stage(cluster, programs, folder)
        assert cluster.run("pre-upgrade-check").results["run"].endswith(f" {verb} confirm=true")
    assert releases.versions(cluster) == before
    cluster.run(verb, confirm=True)

    def done() -> bool:
        message = cluster.units()[cluster.leader()].workload_status.message
        assert "was rolled back" not in message, message
        return releases.versions(cluster) == {wanted}

    print(f"{verb} to {wanted}")
    eventually(done, 300, every=5)
    cluster.wait_healthy(3)


def test_minor_version_changes_under_load(
    juju_model, etcd_charm: pathlib.Path, first: dict[str, str], tmp_path: pathlib.Path
):
    with juju_model() as juju:
        juju.deploy(etcd_charm, "etcd", num_units=3, resources=first)
        cluster = Cluster(juju).wait_healthy(3)
        with cluster.writing(tmp_path) as load:
            for verb, minor in VERSION_CHANGES:
                began, before = time.monotonic(), load.unanswered
                change_version(cluster, verb, releases.built(minor), tmp_path)
                gap, failed = load.longest_gap(began), load.unanswered - before
                print(f"{verb} to {minor}: longest gap {gap:.2f} s, {failed} without an answer")
        cluster.check(3, load)
        assert load.longest_gap() < 5


def test_former_learners_survive_version_changes(
    juju_model, etcd_charm: pathlib.Path, first: dict[str, str], tmp_path: pathlib.Path
):
    """Without writes, old entries stay in the log, and an early 3.5 does not store promotions."""
    with juju_model() as juju:
        juju.deploy(etcd_charm, "etcd", resources=first, config={"upgrade-policy": "none"})
        cluster = Cluster(juju).wait_healthy(1)
        cluster.put("written", "by 3.4")
        juju.add_unit("etcd", num_units=2)
        cluster.wait_healthy(3)
        if (releases.PACKAGED / "etcd").exists():
            change_version(cluster, "upgrade", releases.PACKAGED, tmp_path)
            juju.add_unit("etcd", num_units=2)
            cluster.wait_healthy(5)
            juju.remove_unit("etcd/0", "etcd/1")
            cluster.wait_healthy(3)
        for verb, minor in VERSION_CHANGES:
            change_version(cluster, verb, releases.built(minor), tmp_path)
        assert cluster.get("written") == "by 3.4"
        assert len(cluster.hashes()) == 1
        stage(cluster, releases.built("3.4"), tmp_path)
        assert "restore a backup from before" in cluster.refusal("downgrade", confirm=True)
