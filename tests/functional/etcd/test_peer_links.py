"""What etcd and the kernel show of the connections between a learner and a voter.

A member that listens on another port than it advertises can connect, but cannot be reached.
"""

import time

import etcd_cluster
import pytest

from cluster.model.view import Link
from etcd.admin import peer_links
from etcd.server import config as etcd_config
from machine.waiting import wait_until
from support.waiting import TIMEOUT

pytestmark = pytest.mark.slow


def elsewhere() -> tuple[str]:
    return (etcd_config.url("127.0.0.1", etcd_cluster.free_ports(1)[0]),)


def start_learner(cluster, **changes):
    client, node = cluster.client(), cluster.node()
    added = client.add_learner([node.peer_url])
    node.start(initial_cluster=etcd_cluster.initial_cluster(client, node), **changes)
    return client, node, added.id


def await_links(client, node, *expected: Link) -> None:
    """Wait until exactly these links are unverified, and check that the sockets agree."""

    def find() -> set[Link]:
        return set(peer_links.find_unverified(client, client.observe().members))

    assert wait_until(lambda: find() == set(expected), TIMEOUT, 1.0), find()
    if expected:
        time.sleep(6)  # one more round of probes
        assert find() == set(expected)
    members = client.members().members
    assert peer_links.has_all_connections(node.peer_url, members) == (not expected)


@pytest.mark.parametrize("authentication", [False, True])
def test_healthy_links_are_verified(cluster, authentication: bool):
    cluster.bootstrap(2)
    if authentication:
        cluster.etcdctl("user", "add", "root", "--no-password")
        cluster.etcdctl("auth", "enable")
    client, node, _ = start_learner(cluster)
    await_links(client, node)


def test_unreachable_learner_is_found_until_its_port_opens(cluster):
    client, node, learner = start_learner(cluster.bootstrap(1), listen_peer_urls=elsewhere())
    await_links(client, node, Link(client.leader(), learner))
    node.stop()
    await_links(client, node.start())


def test_unreachable_voter_is_found(cluster):
    first, hidden = cluster.bootstrap(2).nodes
    client, node = cluster.client(), cluster.node()
    voter = client.status(hidden.client_url).member_id
    learner = client.add_learner([node.peer_url]).id
    hidden.stop()
    hidden.start(listen_peer_urls=elsewhere())
    cluster.await_healthy([first, hidden])
    client.move_leader(client.status(first.client_url).member_id)
    node.start(initial_cluster=etcd_cluster.initial_cluster(client, node))
    await_links(client, node, Link(learner, voter))
