"""What `generate-client-certificates` reports is what the holder can do, on a real etcd."""

import json
import time

import access_site
import pytest
from ops import testing

from cluster.access.model import Refusal
from cluster.model import versions
from cluster.model.generation import Snapshot
from cluster.model.mode import Mode, Operation
from etcd.client import auth
from etcd.client.api import Client
from hook.access import restores
from hook.context import repair_log
from hook.context.unit import Node
from support.any_record import replace
from tls import client_archive
from unit import charm_context

pytestmark = pytest.mark.slow


@pytest.fixture
def site(cluster, monkeypatch):
    return access_site.Site(cluster, monkeypatch)


def enable_by_hand(site):
    for command in ("user add root:secret", "auth enable"):
        site.cluster.etcdctl(*command.split())


@pytest.mark.parametrize("limits", [{"prefix": "/app/"}, {"read_only": True}])
def test_limited_certificate_is_refused_while_authentication_is_off(site, limits):
    with pytest.raises(testing.ActionFailed, match="juju config etcd authentication=true"):
        site.issue("auditor", **limits)
    assert not client_archive.PATH.exists() and site.users() == set()
    assert not site.cluster.client().auth_enabled()


def test_limits_apply_before_any_hook_has_seen_the_option(site):
    alice = site.issue("alice")
    site.relate(testing.Relation("db"))
    site.state = replace(site.state, config={"authentication": True})
    auditor = site.issue("auditor", prefix="/app/", read_only=True)
    assert site.results["access"] == "read-only /app/" and "warning" not in site.results
    assert [site.access(auditor, key) for key in ("/app/a", "/secret/x")] == ["r", "denied"]
    assert site.access(alice, "/secret/x") == "rw"
    assert site.users() == {"root", "alice", "auditor", "client"}
    site.settle()
    assert site.access(auditor, "/secret/x") == "denied"


def test_gateway_credentials_name_their_access_before_authentication(site):
    site.issue("patroni", prefix="/service/", json_gateway=True)
    assert site.results["access"] == "admin until authentication is on, then read-write /service/"
    site.settle()
    assert not site.cluster.client().auth_enabled() and site.status.problem is None
    site.configure(authentication=True)
    site.issue("patroni", prefix="/service/", json_gateway=True)
    assert site.results["access"] == "read-write /service/"


def test_leader_is_blocked_while_limits_are_not_enforced(site):
    site.configure(authentication=True)
    site.issue("auditor", read_only=True)
    site.configure(authentication=False)
    assert "auditor" in site.status.problem.message
    site.action("revoke-client-certificate", common_name="auditor")
    site.settle()
    assert site.status.problem is None


def test_relation_does_not_lock_out_other_clients(site):
    site.issue("postgres")
    tls = site.certificate("app")
    relation = site.request("/app/", tls)
    site.settle()
    assert site.codes(relation) == [Refusal.AUTHENTICATION_OFF]
    assert not site.cluster.client().auth_enabled() and site.access(tls, "/a") == "untrusted"
    site.configure(authentication=True)
    assert site.codes(relation) == [] and site.access(tls, "/app/a") == "rw"


def test_admin_who_disables_authentication_is_reported(site):
    site.configure(authentication=True)
    alice = site.issue("alice")
    assert site.results["access"] == "admin" and repair_log.read() == ()
    with Client(site.urls, alice, 5.0) as client:
        auth.apply_changes(client, [auth.AuthChange(auth.AuthOperation.DISABLE)], {})
    site.hook()
    assert site.cluster.client().auth_enabled()
    site.configure(authentication=False)
    site.configure(authentication=True)
    assert [repair.kind for repair in repair_log.read()] == ["authentication"]


def test_access_follows_users_that_are_managed_by_hand(site):
    enable_by_hand(site)
    bob = site.issue("bob")
    assert (site.results["access"], site.access(bob, "/a")) == ("none", "denied")
    site.cluster.etcdctl("user", "add", "bob", "--no-password")
    site.issue("bob")
    assert site.results["access"] == "as set in etcd"


def test_certificates_work_on_a_restored_copy_with_authentication(site, monkeypatch):
    early = site.issue("early")
    context = charm_context.context()
    with context(context.on.update_status(), site.state) as running:
        restored = Snapshot(extra_state="authentication")
        with monkeypatch.context() as restoring:
            restoring.setattr(Node, "mode", Mode(operations=(Operation.RESTORE,)))
            restores.manage_users_if_turned_on(running.charm.build_node(), restored)
            site.state = running.run()  # The old data still serves.
    enable_by_hand(site)  # The restored data.
    site.settle()
    late = site.issue("late")
    assert site.results["access"] == "admin"
    assert site.access(early, "/a") == site.access(late, "/a") == "rw"


def test_gateway_password_survives_expiry_but_not_revocation(site):
    def issue() -> tuple[str, str]:
        tls = site.issue("patroni", json_gateway=True, validity_days=1)
        return site.results["login"], tls.key.with_name("password").read_text().strip()

    def expire() -> None:
        peers = site.state.get_relations("cluster")[0]
        listed = json.loads(peers.local_app_data["handed-out"])
        for entry in listed.values():
            entry[2] = int(time.time()) - 60
        extras = json.loads(peers.local_unit_data["extras"])
        extras = {key: text for key, text in extras.items() if key != "handed-out"}
        site.relate(
            replace(
                peers,
                local_app_data={**peers.local_app_data, "handed-out": json.dumps(listed)},
                local_unit_data={**peers.local_unit_data, "extras": json.dumps(extras)},
            )
        )

    login, first = issue()
    assert login == "new password"
    site.configure(authentication=True)
    expire()
    site.settle()
    assert site.users() == {"root"}
    assert issue() == ("same password", first)
    site.settle()
    assert "OK" in site.cluster.etcdctl("--user", f"patroni:{first}", "put", "a", "b")
    site.action("revoke-client-certificate", common_name="patroni")
    site.settle()
    login, second = issue()
    assert login == "new password" and second != first


def test_etcd_that_leaks_reads_gets_renewals_but_no_new_prefix(site, monkeypatch):
    site.configure(authentication=True)
    site.issue("auditor", prefix="/app/")
    monkeypatch.setattr(versions, "_PREFIX_FIXES", ((3, 99, 0),))
    with pytest.raises(testing.ActionFailed, match="outside its prefix"):
        site.issue("other", prefix="/app/")
    assert "other" not in site.users()
    site.issue("auditor", prefix="/app/")
    assert "reads all keys" in site.results["access"]
    site.issue("reader", read_only=True)
