"""What the charm finds out about a running cluster before it takes that cluster over."""

import pytest

from etcd.admin import old_cluster
from etcd.client import election
from functional import signing
from support.any_record import replace


@pytest.fixture
def node(cluster):
    return cluster.bootstrap(1).nodes[0]


def survey(cluster, node, peer_tls=None):
    return old_cluster.survey([node.client_url], cluster.tls, peer_tls or node.tls, lambda _: True)


def test_survey_changes_nothing_and_recognises_a_keeper(cluster, node):
    client = cluster.client()
    revision, found = client.revision(), survey(cluster, node)
    assert (found.managed, found.client_errors, found.peer_errors) == (False, {}, {})
    assert found.quota == node.config.quota_bytes
    assert client.revision() == revision

    assert election.Election(client, election.KEEPER_KEY, "other-0").campaign()
    assert survey(cluster, node).managed


def test_survey_finds_distrust_on_the_peer_port_in_each_direction(cluster, node, tmp_path):
    foreign = signing.Authority(tmp_path / "foreign").issue("peer")
    (error,) = survey(cluster, node, foreign).peer_errors.values()
    assert "its certificate is not trusted" in error
    trusting = replace(foreign, ca=node.tls.ca)
    (error,) = survey(cluster, node, trusting).peer_errors.values()
    assert "rejects this unit's peer certificate" in error


def test_activity_counts_writes_but_not_health_checks(cluster, node, monkeypatch):
    client = cluster.client()
    members = client.observe().members

    def measure(work):
        with monkeypatch.context() as patch:
            patch.setattr(old_cluster.time, "sleep", lambda _: work())
            (activity,) = old_cluster.measure_activity(client, members).values()
        return activity

    assert measure(client.health) == old_cluster.ClientActivity(watches=0, writes=0, reads=1)
    assert measure(lambda: client.put("key", "value")).has_clients
