"""Units are added during a change of minor version, and start with the members' version."""

import pathlib

import pytest
import release as releases
from cluster_under_test import Cluster, eventually

pytestmark = [pytest.mark.minijuju, pytest.mark.timeout(1800)]
OLD, NEW = "3.5", "3.6"
LEFT = "ls /usr/local/lib/etcd.lent 2>/dev/null; systemctl is-active etcd-loan || true"


def packed(folder: pathlib.Path, minor: str) -> pathlib.Path:
    return releases.packed(folder / f"{minor}.tar.gz", releases.built(minor))


def version(minor: str) -> str:
    return releases.version_of(releases.built(minor))


@pytest.fixture
def cluster(juju_model, etcd_charm: pathlib.Path, tmp_path: pathlib.Path, request):
    """Three units that run one minor version and have staged the other."""
    runs, staged = request.param
    with juju_model() as juju:
        resources = {"etcd": str(packed(tmp_path, runs))}
        config = {"etcd-source": "package"}  # so that new units cannot use a bundled release
        juju.deploy(etcd_charm, "etcd", num_units=3, resources=resources, config=config)
        made = Cluster(juju).wait_healthy(3)
        releases.stage(made, packed(tmp_path, staged), version(staged))
        yield made


def pause_in_the_middle(cluster: Cluster, verb: str) -> None:
    cluster.run(verb, confirm=True)
    eventually(lambda: releases.versions(cluster) == {version(OLD), version(NEW)}, 300)
    cluster.run("pause-upgrade")
    cluster.says(cluster.leader(), "resume-upgrade")


def add(cluster: Cluster) -> str:
    before = set(cluster.units())
    cluster.juju.add_unit("etcd")
    (unit,) = set(cluster.units()) - before
    return unit


@pytest.mark.parametrize("cluster", [(OLD, NEW)], indirect=True, ids="-".join)
def test_new_unit_starts_older_version_in_upgrade(cluster: Cluster, tmp_path: pathlib.Path):
    with cluster.writing(tmp_path) as load:
        pause_in_the_middle(cluster, "upgrade")
        unit = add(cluster)
        cluster.says(unit, "of 4 units done, paused")
        assert cluster.status(unit)["version"] == version(OLD)
        eventually(lambda: set(cluster.everywhere(LEFT).values()) == {"inactive"}, every=3)
        cluster.run("resume-upgrade")
        eventually(lambda: releases.versions(cluster) == {version(NEW)}, 300, every=5)
    cluster.check(4, load)
    assert load.longest_gap() < 5


@pytest.mark.parametrize("cluster", [(NEW, OLD)], indirect=True, ids="-".join)
def test_unit_waits_for_downgrade_to_finish(cluster: Cluster, tmp_path: pathlib.Path):
    with cluster.writing(tmp_path) as load:
        pause_in_the_middle(cluster, "downgrade")
        cluster.says(add(cluster), "for the downgrade")
        assert len(cluster.members(cluster.leader())["members"]) == 3
        cluster.run("resume-upgrade")
        cluster.wait_healthy(4)
    cluster.check(4, load)
    assert releases.versions(cluster) == {version(OLD)}


@pytest.mark.parametrize("cluster", [(NEW, OLD)], indirect=True, ids="-".join)
def test_units_join_after_recovery_in_downgrade(cluster: Cluster):
    """The survivor still runs the newer etcd, but its data says that a downgrade is enabled."""
    cluster.put("written", "before")
    pause_in_the_middle(cluster, "downgrade")
    survivor = next(u for u in cluster.units() if cluster.status(u)["version"] == version(NEW))
    cluster.lose_all_but(survivor)
    cluster.says(survivor, "recover")
    cluster.recover()
    cluster.wait_healthy(1)
    add(cluster)
    cluster.wait_healthy(2)
    assert releases.versions(cluster) == {version(NEW)}
    assert cluster.get("written") == "before"
