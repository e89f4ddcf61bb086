"""Clients whose relations are suspended, before and after a refresh. The tests run in order."""

import pytest
import released_charms
import requirers
from cluster_under_test import Cluster, eventually
from requirers import await_access

from minijuju.machines import image
from minijuju.testing import packing


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, pack_charm, on_minijuju, tmp_path_factory) -> Cluster:
    """One unit of the release that deleted the secrets of a suspended relation, and clients."""
    if not on_minijuju:
        pytest.skip("Juju suspends only relations to an offer")
    juju.model_config({"minijuju-remote-applications": "new"})
    config = {"upgrade-policy": "none", "extra-settings": "metrics=extensive,max-wals=10"}
    juju.deploy(released_charms.pack("d2d8de25", etcd_charm), "etcd", config=config)
    python = (image.ensure() / "usr/bin/python3").readlink().name.removeprefix("python")
    target = tmp_path_factory.mktemp("library")
    library = packing.locked_libraries(requirers.ROOT, "charm-data", target, python)
    config = {"prefix": "/new/", **requirers.new_certificate("new")}
    requirer = pack_charm(requirers.CHARMS / "requirer-v1", files=library)
    juju.deploy(requirer, "new", to="0", config=config)
    idle = {"src/write.py": "import signal\nsignal.pause()"}
    juju.deploy(pack_charm(requirers.CHARMS / "consumer", files=idle), "consumer", to="0")
    juju.integrate("new:etcd-client", "etcd:etcd-client")
    cluster = Cluster(juju)
    cluster.says("etcd/0", "Healthy", 600)
    await_access(cluster, "new", expected=True)
    return cluster


def suspend_and_resume(cluster: Cluster, app: str, endpoint: str) -> str:
    """Suspend a relation until the application has lost access. Return the relation's ID."""

    def list_ids(unit: str) -> str:
        return cluster.juju.exec(f"relation-ids {endpoint}", unit=unit).stdout.strip()

    relation = list_ids("etcd/0").partition(":")[2]
    cluster.juju.cli("suspend-relation", relation)
    eventually(lambda: not list_ids("etcd/0") and not list_ids(f"{app}/0"), 120, every=5)
    await_access(cluster, app, expected=False)
    cluster.juju.cli("resume-relation", relation)
    return relation


@pytest.fixture(scope="module")
def relation(cluster, etcd_charm) -> str:
    """The ID of a relation that was locked out before the charm was refreshed."""
    relation = suspend_and_resume(cluster, "new", "etcd-client")
    cluster.says("etcd/0", "valid client certificate")
    cluster.juju.refresh("etcd", path=etcd_charm)
    return relation


@pytest.mark.usefixtures("relation")
def test_refused_extra_setting_blocks_refreshed_unit_and_leaves_etcd_alone(cluster):
    cluster.says("etcd/0", "separate settings with spaces", 400)
    assert cluster.units()["etcd/0"].is_blocked
    assert cluster.serves("etcd/0")
    assert "extensive,max-wals=10" in cluster.shell("etcd/0", "cat /etc/etcd/etcd.conf.yaml")
    cluster.juju.config("etcd", {"extra-settings": "metrics=extensive max-wals=10"})


def test_advice_repairs_relation_that_was_locked_out_before_refresh(cluster, relation):
    juju = cluster.juju
    cluster.says("etcd/0", f"`juju remove-relation {relation}`", 400)
    juju.cli("remove-relation", relation)

    def is_removed() -> bool:
        application = juju.status().apps["new"]
        if application.units["new/0"].is_error:
            juju.cli("resolved", "--no-retry", "new/0")
        return not application.relations

    eventually(is_removed, 180, every=5)
    juju.integrate("new:etcd-client", "etcd:etcd-client")
    # The earlier charm's etcd does not enforce a prefix, so the new relation needs an upgrade.
    cluster.says("etcd/0", "`juju run etcd/leader upgrade`")
    cluster.run("upgrade", confirm=True)
    # The earlier charm did not record whose keys these are.
    cluster.says("etcd/0", "add '/new/' to etcd's option shared-prefixes")
    juju.config("etcd", {"shared-prefixes": "/new/"})
    await_access(cluster, "new", expected=True)


def test_library_regains_access(cluster):
    suspend_and_resume(cluster, "new", "etcd-client")
    await_access(cluster, "new", expected=True)
    renewed = requirers.new_certificate("new")
    cluster.juju.config("new", renewed)
    requirers.await_in_use(cluster, "new", "new", renewed)
    await_access(cluster, "new", expected=True)


def test_db_client_regains_access(cluster):
    cluster.juju.integrate("consumer:db", "etcd:db")
    cluster.shell("consumer/0", "mkdir -p /var/lib/consumer")
    requirers.install(cluster, "consumer", "etcdctl", requirers.DB_ETCDCTL)
    await_access(cluster, "consumer", expected=True)
    suspend_and_resume(cluster, "consumer", "db")
    await_access(cluster, "consumer", expected=True)
    assert not cluster.failed_hooks()
