"""`Client` and `Election` against real etcd."""

import time

import etcd_cluster
import pytest

import errors
from etcd import proto
from etcd.admin import formatting, health
from etcd.changelog.events import ContinuityChecker
from etcd.changelog.watch_stream import WatchStream
from etcd.client import election
from etcd.client.api import Client
from etcd.offline import salvage, snapshot
from etcd.server import service
from etcd.storage import bbolt
from functional import signing
from support import waiting
from support.ports import closed_port
from tls import pem_files


def test_status_agrees_with_member_list(cluster):
    cluster.bootstrap(1)
    client = cluster.client()
    membership = client.observe()
    status = client.status()
    assert [m.name for m in membership.members] == ["etcd-0"]
    member = membership.members[0]
    assert member.healthy and not member.learner and member.raft_index > 0
    assert status.member_id == member.id == status.leader
    assert status.cluster_id == membership.cluster_id != 0
    assert status.db_size > 0 and status.db_in_use > 0
    assert status.version.startswith("3.")
    assert client.alarms() == ()


def test_client_reads_writes_and_compacts_keys(cluster):
    cluster.bootstrap(1)
    client = cluster.client()
    assert client.put_if_unchanged("a", "1", 0)
    assert not client.put_if_unchanged("a", "2", 0)
    found = client.get("a")
    assert found is not None and found.value == b"1"
    assert client.put_if_unchanged("a", "3", found.mod_revision)
    assert not client.put_if_unchanged("a", "4", found.mod_revision)
    revision = client.put("b", "x")
    assert revision == client.revision()
    assert [kv.key for kv in client.get_prefix("")] == [b"a", b"b"]
    assert client.delete("a") and not client.delete("a")
    url, newest = cluster.nodes[0].client_url, client.revision()
    client.compact(newest, physical=True)
    client.defragment(url)
    assert client.hash_kv(url, newest).revision == newest
    client.put("c", "x")
    with pytest.raises(errors.CompactedError):
        client.hash_kv(url, newest - 1)


def test_negative_lease_id_can_be_looked_up(cluster):
    """Clients may choose lease IDs. The archiver would stall on one that it cannot look up."""
    cluster.bootstrap(1)
    client = cluster.client()
    request = proto.LeaseGrantRequest(TTL=600, ID=-5)
    client.transport.call("Lease/LeaseGrant", request)
    client.put("a", "x", -5)
    chain = ContinuityChecker(client.members().cluster_id, 1)
    stream = WatchStream(client.endpoints[0], cluster.tls, 2)
    (change,) = next(filter(None, map(chain.decode_next, stream)))
    stream.close()
    assert client.granted_ttl(change.lease) == client.granted_ttl(-5) == 600


def test_another_candidate_is_elected_when_lease_expires(cluster):
    cluster.bootstrap(1)
    client = cluster.client()
    first, second = (election.Election(client, "holder", name) for name in ("etcd/0", "etcd/1"))
    for each in (first, second):
        each.set_candidates(["etcd/0", "etcd/1"])
    assert first.campaign() and first.campaign()
    assert not second.campaign()
    assert second.holder() == "etcd/0"
    lease = client.get("holder").lease
    assert client.granted_ttl(lease) == 15
    client.revoke(lease)  # as etcd does when the lease expires
    assert second.campaign() and second.holder() == "etcd/1"
    assert not first.campaign()
    second.resign()
    assert second.holder() == ""
    assert first.usurper == second.usurper == ""


def test_election_blames_no_client_for_a_keepers_old_key(cluster):
    cluster.bootstrap(1)
    client = cluster.client()
    candidate = election.Election(client, "holder", "etcd-0")
    restored = client.put("holder", "old-1")
    candidate.set_candidates(["etcd-1"], first_revision=restored)
    assert candidate.campaign() and not candidate.usurper
    candidate.resign()
    client.put("holder", "etcd-1", client.grant(600))
    candidate.set_candidates([])  # The holder's unit was removed.
    assert candidate.campaign() and not candidate.usurper


def test_election_replaces_a_forged_key(cluster):
    """Any client with write access can write the election key, and renew a lease for it."""
    cluster.bootstrap(1)
    client = cluster.client()
    first, second = (election.Election(client, "holder", name) for name in ("etcd-0", "etcd-1"))
    for each in (first, second):
        each.set_candidates(["etcd-0", "etcd-1"])
    forged = [("ghost", 0), ("ghost", client.grant(600)), ("etcd-0", 0), ("\x1b[31m", 0)]
    for name, lease in forged:
        client.put("holder", name, lease)
        assert second.holder() == ""
        assert second.campaign() and second.holder() == "etcd-1"
        assert second.usurper == repr(name)
        assert not first.campaign()
        second.resign()
    client.put("holder", "etcd-0", client.grant(600))  # the forged key names a running candidate
    assert second.holder() == "etcd-0" and not second.campaign()
    first.remove_forged_key()
    assert first.holder() == "" and second.campaign()


def test_member_joins_as_learner_first(cluster):
    cluster.bootstrap(1)
    client = cluster.client()
    node = cluster.node()
    added = client.add_learner([node.peer_url])
    again = client.add_learner([node.peer_url])
    assert again.id == added.id and added.learner
    with pytest.raises((errors.NotInSyncError, errors.UnhealthyError)):
        client.promote(added.id)
    with pytest.raises(errors.RefusedError, match="already has a learner"):
        client.add_learner([f"https://127.0.0.1:{closed_port()}"], deadline=0)
    node.start(initial_cluster=etcd_cluster.initial_cluster(client, node))
    until = time.monotonic() + waiting.TIMEOUT
    while not (by_id := client.observe().by_id(added.id)) or not by_id.healthy:
        assert time.monotonic() < until
        time.sleep(0.1)
    assert by_id.learner
    assert client.status(node.client_url).learner
    etcd_cluster.promote(client, added.id)
    assert not client.promote(added.id)
    assert [m.learner for m in client.members().members] == [False, False]
    assert client.remove(added.id)
    assert not client.remove(added.id)


def test_add_learner_rejects_a_used_address(
    cluster,
):
    """DHCP can reassign a dead machine's address before its unit is removed."""
    cluster.bootstrap(1)
    client = cluster.client()
    (first,) = client.members().members
    with pytest.raises(errors.RefusedError, match=f"{first.name} is still registered"):
        client.add_learner(first.peer_urls)


def test_move_leader_waits_for_the_transfer(cluster):
    cluster.bootstrap(3)
    client = cluster.client()
    leader = client.leader()
    target = next(m.id for m in client.members().members if m.id != leader)
    assert client.move_leader(target)
    assert client.leader() == target
    assert not client.move_leader(target)


def test_request_fails_over_to_next_endpoint(cluster):
    cluster.bootstrap(3)
    client = cluster.client()
    client.put("a", "1")
    cluster.nodes[0].stop(9)
    cluster.await_healthy(nodes=cluster.nodes[1:])  # stopping the raft leader causes an election
    client.put("a", "2")
    membership = client.observe()
    assert sorted((m.name, m.healthy) for m in membership.members) == [
        ("etcd-0", False), ("etcd-1", True), ("etcd-2", True),
    ]  # fmt: skip


def test_lost_quorum_raises_no_quorum_error(cluster):
    cluster.bootstrap(2)
    cluster.nodes[1].stop(9)
    client = cluster.client(cluster.nodes[0], timeout=3)
    cluster.await_no_leader(cluster.nodes[0])
    with pytest.raises(errors.NoQuorumError, match="no quorum"):
        client.members()
    assert len(client.members(linearizable=False).members) == 2
    with pytest.raises(errors.NoQuorumError):
        client.leader()


def test_stopped_member_is_unreachable(cluster):
    node = cluster.node()
    client = cluster.client(timeout=2)
    with pytest.raises(errors.UnreachableError, match="connection refused"):
        client.members()
    assert not any(p.status and p.status.leader for p in client.statuses())
    assert node.client_url in client.statuses()[0].error


def test_certificate_from_another_ca_is_rejected(cluster, tmp_path):
    cluster.bootstrap(1)
    foreign = signing.Authority(tmp_path / "foreign").issue("root")
    mixed = pem_files.TLSFiles(cluster.tls.ca, foreign.cert, foreign.key)
    with (
        Client([cluster.nodes[0].client_url], mixed, 2) as intruder,
        pytest.raises(errors.UnreachableError),
    ):
        intruder.members()
    with (
        Client([cluster.nodes[0].client_url], foreign, 2) as intruder,
        pytest.raises(errors.UnreachableError, match="certificate is not trusted"),
    ):
        intruder.members()


def test_full_database_raises_nospace_alarm(cluster):
    cluster.bootstrap(1, quota_bytes=16 * 1024 * 1024)
    client = cluster.client()
    with pytest.raises(errors.NoSpaceError):
        for _ in range(40):
            client.put("big", b"x" * 1_000_000)
    assert [a.kind for a in client.alarms()] == ["NOSPACE"]
    probe = client.statuses()[0]
    assert "NOSPACE" in str(probe.status)
    client.compact(client.revision(), physical=True)
    client.defragment(cluster.nodes[0].client_url)
    assert client.disarm() == 1
    client.put("small", "x")


def test_peer_url_update_is_idempotent(cluster):
    cluster.bootstrap(3)
    client = cluster.client()
    member = client.members().members[2]
    assert client.update_peer_urls(member.id, [f"https://127.0.0.1:{closed_port()}"])
    assert not client.update_peer_urls(member.id, [f"https://127.0.0.1:{closed_port()}"])
    assert client.update_peer_urls(member.id, member.peer_urls)


def test_two_members_can_swap_addresses(cluster):
    """DHCP can swap addresses after a power cut, but etcd requires unique peer URLs."""
    cluster.bootstrap(3)
    client = cluster.client()
    _, one, other = client.members().members
    with pytest.raises(errors.RefusedError, match="already registered"):
        client.update_peer_urls(one.id, other.peer_urls)
    assert client.update_peer_urls(one.id, other.peer_urls, vacated=True)
    assert client.update_peer_urls(other.id, one.peer_urls, vacated=True)
    now = {m.id: m.peer_urls for m in client.members().members}
    assert (now[one.id], now[other.id]) == (other.peer_urls, one.peer_urls)


def test_ipv6_endpoint_works(cluster):
    cluster.bootstrap(1, host="::1")
    client = cluster.client()
    assert client.members().members[0].client_urls[0].startswith("https://[::1]:")


def test_auth_allows_root_and_rejects_others(cluster):
    cluster.bootstrap(1)
    client = cluster.client()
    assert client.auth_enabled() is False
    for command in (
        ["user", "add", "root", "--interactive=false", "--new-user-password=x"]
        if service.version() < (3, 5, 0)
        else ["user", "add", "root", "--no-password"],
        ["user", "grant-role", "root", "root"],
        ["auth", "enable"],
    ):
        cluster.etcdctl(*command)
    assert client.auth_enabled() is True
    client.put("a", "1")
    assert client.observe().members[0].healthy
    assert snapshot.verify(client.snapshot(cluster.folder / "s.db").path).auth_enabled
    with bbolt.File(cluster.folder / "s.db") as file:
        assert client.auth_revision_from_metrics() == bbolt.auth_revision(file) > 1
    other = Client(client.endpoints, cluster.authority.issue("nobody"), 3)
    with other, pytest.raises(errors.RefusedError, match="authentication is enabled"):
        other.put("a", "2")
    with Client(client.endpoints, cluster.authority.issue("nobody"), 3) as other:
        assert other.members().members == client.members().members
    cluster.nodes[0].stop()
    salvaged = salvage.salvage(cluster.nodes[0].data_dir, cluster.folder / "work")
    assert salvaged.auth_enabled


def test_health_reflects_the_loss_of_members(cluster):
    cluster.bootstrap(3)
    client = cluster.client(timeout=3)
    well = health.check_health(client, quota=8 * 1024**3, certificate_days={"server": 9})
    assert well.healthy, well.to_text()
    assert well.to_results()["voters"] == "3" and well.leader is not None
    shown = formatting.query_endpoints(client)
    assert client.status().endpoint in shown.table()
    major, minor, _ = service.version()
    assert well.to_results()["cluster-version"] == shown.cluster_version == f"{major}.{minor}.0"
    stored = f"{major}.{minor}.0" if minor > 5 else ""
    # etcd 3.6 records this a few seconds after it starts.
    until = time.monotonic() + waiting.TIMEOUT
    while {p.status.storage_version for p in client.statuses() if p.status} != {stored}:
        assert time.monotonic() < until
        time.sleep(0.5)
    assert {each["storage_version"] for each in formatting.query_endpoints(client).records()} == {
        stored
    }
    cluster.nodes[2].stop(9)
    sick = health.check_health(client)
    assert not sick.healthy and sick.leader is not None
    assert "etcd-2" in sick.member_name(sick.members[2].id)
    assert "connection refused" in sick.to_text()
    cluster.nodes[1].stop(9)
    cluster.await_no_leader(cluster.nodes[0])
    dead = health.check_health(client)
    assert not dead.healthy and dead.leader is None
    assert dead.to_results()["problem"] and len(dead.members) == 3
