"""Authentication that the charm manages, on a real etcd."""

import concurrent.futures
import contextlib
import http.client
import json
import urllib.parse

import access_site
import etcd_cluster
import pytest
from ops import testing

from etcd.client import auth, https

pytestmark = pytest.mark.slow


@pytest.fixture
def site(cluster, monkeypatch):
    return access_site.Site(cluster, monkeypatch)


def post(site, tls, path, body, token=""):
    """Send a request to the JSON gateway, and return the status and the body."""
    url = urllib.parse.urlsplit(site.urls[0])
    context = https.context(tls.ca, tls.cert, tls.key)
    headers = {"Accept": "*/*", **({"Authorization": token} if token else {})}
    connection = http.client.HTTPSConnection(url.hostname, url.port, context=context, timeout=10)
    with contextlib.closing(connection):
        connection.request("POST", f"/v3/{path}", json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def password(tls):
    return tls.key.with_name("password").read_text().strip()


def log_in(site, tls):
    user = tls.key.with_name("username").read_text().strip()
    status, body = post(site, tls, "auth/authenticate", {"name": user, "password": password(tls)})
    return json.loads(body)["token"] if status == 200 else ""


def test_authentication_stays_off_by_default(site):
    site.issue("alice")
    site.relate(testing.Relation("db"))
    site.settle()
    assert (site.users(), site.roles()) == (set(), set())


def test_enabling_authentication_keeps_access_for_existing_clients(site):
    alice = site.issue("alice")
    site.relate(testing.Relation("db"))
    assert site.action("check-authentication")["affected"] == "alice, client"
    site.configure(authentication=True)
    assert site.cluster.client().auth_enabled()
    assert site.users() == {"root", "alice", "client"}
    assert site.access(alice, "/any") == "rw"
    site.configure(authentication=False)
    assert not site.cluster.client().auth_enabled()


def test_certificate_access_limits_apply_without_another_hook(site):
    site.configure(authentication=True)
    writer = site.issue("writer", prefix="/app/")
    reader = site.issue("reader", prefix="/app/", read_only=True)
    assert [site.access(writer, key) for key in ("/app/a", "/apple")] == ["rw", "denied"]
    assert [site.access(reader, key) for key in ("/app/a", "/other")] == ["r", "denied"]
    with pytest.raises(testing.ActionFailed, match="other limits"):
        site.issue("reader")
    site.action("revoke-client-certificate", common_name="writer")
    site.settle()
    assert site.users() == {"root", "reader"}


def test_gateway_client_logs_in(site):
    tls = site.issue("patroni", prefix="/service/", json_gateway=True)
    site.configure(authentication=True)
    token = log_in(site, tls)
    inside, outside = {"key": "L3NlcnZpY2UvYQ=="}, {"key": "L290aGVy"}
    assert post(site, tls, "kv/put", inside, token)[0] == 200
    assert post(site, tls, "kv/put", outside, token)[0] == 403
    assert post(site, tls, "kv/put", inside)[0] != 200
    renewed = site.issue("patroni", prefix="/service/", json_gateway=True)
    assert password(renewed) == password(tls)
    databags = [each.local_app_data for each in site.state.relations]
    assert password(tls) not in f"{site.logged} {databags} {site.cluster.nodes[0].log.read_text()}"


def test_requests_succeed_while_users_change(site):
    site.configure(authentication=True)
    changes = [auth.AuthChange(auth.AuthOperation.ADD_ROLE, role=f"role-{n}") for n in range(100)]
    client, written = site.cluster.client(), 0
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        changing = pool.submit(auth.apply_changes, site.cluster.client(), changes, {})
        while not changing.done():
            client.put(f"key/{written}", "")
            written += 1
        changing.result()
    assert len(client.get_prefix("key/")) == written > 0


def test_charm_adds_only_relation_users_when_auth_was_enabled_manually(site):
    locked_out = site.issue("bob")
    site.relate(testing.Relation("db"))
    for command in ("user add root:secret", "user add alice:secret", "auth enable"):
        site.cluster.etcdctl(*command.split())
    alice = site.issue("alice")
    site.settle()
    assert site.users() == {"root", "alice", "client"}
    assert site.access(alice, "/any") == site.access(locked_out, "/any") == "denied"
    with pytest.raises(testing.ActionFailed, match="did not create"):
        site.issue("alice", json_gateway=True)


def test_users_and_roles_are_reconciled_after_restore(site):
    gateway = site.issue("patroni", json_gateway=True)
    site.configure(authentication=True)
    limited = site.issue("app", prefix="/app/")
    # The state of an earlier snapshot: other users, other passwords, authentication off.
    for command in (
        "auth disable",
        "user delete app",
        "user add gone:secret",
        "role add etcd-charm:gone",
        "user grant-role gone etcd-charm:gone",
        "user add theirs:secret",
    ):
        site.cluster.etcdctl(*command.split())
    change = auth.AuthChange(auth.AuthOperation.SET_PASSWORD, "patroni")
    auth.apply_changes(site.cluster.client(), [change], {})
    site.token = "second"
    site.hook()
    assert site.users() == {"root", "patroni", "app", "theirs"}
    assert [site.access(limited, key) for key in ("/app/a", "/b")] == ["rw", "denied"]
    assert log_in(site, gateway)


@pytest.mark.slow
def test_follower_promotes_with_auth_on(cluster, monkeypatch):
    site = access_site.Site(cluster, monkeypatch, members=2)
    site.configure(authentication=True)
    leader = cluster.client().leader()
    nodes = sorted(cluster.nodes, key=lambda n: cluster.client(n).status().member_id == leader)
    online = cluster.client(*nodes)
    joiner = site.new_member()
    added = online.add_learner([joiner.peer_url])
    joiner.start(initial_cluster=etcd_cluster.initial_cluster(online, joiner))
    etcd_cluster.promote(online, added.id)
    assert not any(member.learner for member in online.members().members)
