"""A member that bootstraps again on an empty disk starts a twin: a cluster with the same ID."""

import shutil
import signal
import types

import etcd_cluster
import pytest

import errors
from cluster.model.generation import Generation, Source, Takeover, TakeoverPhase
from cluster.model.view import Service
from etcd import protowire
from etcd.admin import old_cluster
from etcd.datadir import inspection
from etcd.datadir.stamp import Stamp
from etcd.server import service
from etcd.server.config import InitialClusterState
from etcd.storage import wal
from hook.context.unit import Node
from hook.reconcile import observe
from support import bolt_edit, fake_unit
from support.any_record import replace
from support.unit_records import make_unit

TOKEN = "f00d"


def write(client, count):
    for number in range(count):
        client.put("key", str(number))


def start_twin(cluster, node):
    shutil.rmtree(node.data_dir)
    alone = f"{node.name}={node.peer_url}"
    node.start(initial_cluster=alone, token="t-1", initial=InitialClusterState.NEW)
    cluster.await_healthy([node])


@pytest.fixture(scope="module")
def site(etcd, tmp_path_factory):
    """Yield a twin, the one member left of the real cluster, and a member that it removed."""
    cluster = etcd_cluster.Cluster(tmp_path_factory.mktemp("twin"))
    try:
        (first,) = cluster.bootstrap(1).nodes
        real, removed = cluster.join(), cluster.join()
        cluster.await_healthy()
        client = cluster.client(real)
        write(client, 50)
        cluster.await_healthy()
        status = client.status()
        for node in (removed, first):
            client.remove(client.members().by_url(node.peer_url).id, deadline=60)
            node.stop()
        start_twin(cluster, first)
        assert cluster.client(first).status().cluster_id == status.cluster_id
        yield types.SimpleNamespace(
            cluster=cluster, twin=first, real=real, removed=removed, status=status
        )
    finally:
        cluster.close()


@pytest.fixture
def unit(site, tmp_path, monkeypatch):
    """Return a function that makes a unit whose own etcd is stopped."""
    monkeypatch.setattr(service, "state", lambda: Service.STOPPED)
    monkeypatch.setattr(fake_unit.Unit, "client", Node.client)
    monkeypatch.setattr(Node, "local_url", site.removed.client_url)
    monkeypatch.setattr(Node, "_tls", lambda *_: site.removed.tls)

    def make(*, old=(), units=(), data=True, **fields):
        urls = tuple(node.client_url for node in old)
        takeover = Takeover(TakeoverPhase.JOINING, site.status.cluster_id, "3.6", urls, **fields)
        record = Generation(
            1, TOKEN, Source.TAKEOVER, (), confirmed=True, takeover=takeover if old else None
        )
        node = fake_unit.create(tmp_path, fake_unit.Peers(record=record, others=units))
        if data:
            node.root.create_current(Stamp(TOKEN, 1, None, "etcd-0"))
            shutil.copytree(site.removed.data_dir, node.root.etcd_dir, dirs_exist_ok=True)
        return node

    return make


def unit_at(node):
    return make_unit("etcd/1", token=TOKEN, client_url=node.client_url)


def seen(node):
    members = observe.observe_etcd(node).members
    return members and [member.name for member in members]


def test_twin_of_an_old_member_is_ignored(site, unit):
    etcd = observe.observe_etcd(unit(old=[site.twin]))
    assert etcd.members is None
    assert etcd.other_cluster == site.twin.client_url


def test_twin_on_another_unit_is_ignored_if_it_is_behind_the_disk(site, unit):
    assert seen(unit(units=(unit_at(site.twin),))) is None


def test_unit_without_data_ignores_a_twin_that_is_behind_the_record(site, unit):
    assert seen(unit(old=[site.twin], data=False, index=site.status.raft_index)) is None


def test_unit_without_data_ignores_a_twin_that_lacks_another_units_member(site, unit):
    other = make_unit("etcd/2", token=TOKEN, member_id=site.status.member_id)
    assert seen(unit(units=(unit_at(site.twin), other), data=False)) is None


def test_twin_is_ignored_without_the_help_of_an_index(site, unit):
    node = unit(old=[site.twin])
    (node.root.etcd_dir / "member/snap/db").write_bytes(b"damaged")
    with node.client() as client, pytest.raises(errors.UnreachableError, match="never had"):
        client.members()


def test_cluster_with_another_id_is_ignored(cluster, site, unit):
    cluster.authority, cluster.tls = site.cluster.authority, site.cluster.tls
    write(cluster.bootstrap(1).client(), site.status.raft_index + 10)
    assert seen(unit(units=(unit_at(cluster.nodes[0]),))) is None


def test_real_cluster_is_found_after_the_twin_and_may_report_a_removal(site, unit):
    node = unit(old=[site.twin, site.real])
    assert seen(node) == [site.real.name]
    with node.client() as client:
        client.put("where", "real")
    assert site.cluster.client(site.twin).get("where") is None


def test_damaged_index_does_not_hide_the_real_cluster(site, unit):
    node = unit(units=(unit_at(site.real),))
    bolt_edit.raise_consistent_index(node.root.etcd_dir / "member/snap/db", 1 << 40)
    assert inspection.applied_index(node.root.etcd_dir) > 1 << 40
    assert seen(node) == [site.real.name]


def test_damaged_cluster_id_does_not_hide_the_real_cluster(site, unit):
    node = unit(units=(unit_at(site.real),))
    (log,) = wal.log_files(node.root.etcd_dir)
    with log.open("r+b") as file:
        head, real = file.read(100), site.status.cluster_id
        file.seek(head.index(protowire.int_field(2, real)))
        file.write(protowire.int_field(2, real ^ 1))
    assert seen(node) == [site.real.name]


def test_survey_rejects_the_urls_of_a_cluster_and_its_twin(site):
    urls = [site.twin.client_url, site.real.client_url]
    with pytest.raises(old_cluster.SurveyError, match="different clusters"):
        old_cluster.survey(urls, site.cluster.tls, site.real.tls, lambda _: True)


@pytest.mark.slow
def test_twin_that_is_still_listed_does_not_count_as_healthy(cluster):
    (first,) = cluster.bootstrap(1).nodes
    others = cluster.join(), cluster.join()
    first.stop(signal.SIGKILL)
    # With another peer port, the twin gets no raft message from the real leader.
    (port,) = etcd_cluster.free_ports(1)
    first.config = replace(first.config, listen_peer_urls=(f"https://127.0.0.1:{port}",))
    start_twin(cluster, first)
    cluster.await_healthy(others)
    members = cluster.client(*others).observe().members
    assert cluster.client(first).status().member_id == members[0].id
    assert [member.healthy for member in members] == [False, True, True]
