"""The endpoints and certificates that units publish to applications on the `db` relation."""

from __future__ import annotations

import functools
import json
import pathlib
import time
import types
from collections.abc import Callable

import pytest
from ops import testing

from cluster.model.mode import Mode
from cluster.model.rotation_record import RotationStage
from cluster.model.view import Member
from etcd.server import service
from hook.certificates import cutoffs, db_clients
from hook.migration import pending, records
from relations import db
from relations.peer.relation import Peers
from support.any_record import replace
from support.unit_records import make_unit
from tls import certificate, revocation
from tls.ca import CA, ClusterCAs, Usage

STARTED = {"client_url": "https://198.18.0.11:2379", "started": True}


@functools.cache
def cluster_cas() -> ClusterCAs:
    return ClusterCAs.create("etcd")


class Unit:
    """One unit that keeps its state between hooks. Tests add and remove relations in between."""

    def __init__(self, juju, ca: pathlib.Path) -> None:
        self._juju = juju
        self._ca = ca
        self._peers = testing.PeerRelation(
            "cluster",
            id=1,
            local_unit_data={"unit": json.dumps({**STARTED, "client_url": "https://a:2379"})},
            peers_data={1: {"unit": json.dumps(STARTED)}, 2: {"unit": "{}"}},
        )
        self.relations = {number: testing.Relation("db", id=number) for number in (12,)}
        self.secrets = [
            testing.Secret(cluster_cas().to_secret(), owner="app", label="authorities")
        ]
        self.members: tuple[Member, ...] | None = None
        self.sans: tuple[str, ...] = ()

    def hook(
        self, *, leader: bool = True, started: bool = True, is_refresh: bool = False
    ) -> dict[int, dict[str, str]]:
        """Run one hook, and return this unit's databag on each `db` relation."""
        state = testing.State(
            leader=leader,
            relations=[self._peers, *self.relations.values()],
            secrets=self.secrets,
        )
        with self._juju.hook(state) as charm:
            node = types.SimpleNamespace(
                peers=Peers(charm),
                state=types.SimpleNamespace(me=make_unit("etcd/0", started=started)),
                members=self.members,
                mode=Mode(),
                schedule_reconcile_exactly=lambda _: None,
                admin_tls=lambda: types.SimpleNamespace(ca=self._ca),
                certificates=types.SimpleNamespace(
                    load=lambda _: types.SimpleNamespace(sans=self.sans)
                ),
            )
            if is_refresh or pending.has_old_records(node.peers):
                records.convert_records(node.peers)
            db_clients.publish_cross_model_addresses(node, db.Db(charm).cross_model_addresses())
            db_clients.publish(node, db.Db(charm), leader=leader)
            self.revoked = set(revocation.parse_revoked_serials(node.peers.revoked()))
            self.cut_off = [each.relation for each in cutoffs.list_cutoffs(node.peers)]
        out = self._juju.out
        self._peers = out.get_relation(self._peers.id)
        self.relations = {n: out.get_relation(n) for n in self.relations}
        self.secrets = list(out.secrets)
        return {n: self._juju.bag(relation) for n, relation in self.relations.items()}

    def set_peer_state(self, number: int, **fields: object) -> None:
        """Set the state that another unit has published."""
        bags = {**self._peers.peers_data, number: {"unit": json.dumps(fields)}}
        self._peers = replace(self._peers, peers_data=bags)

    def relate(self, number: int) -> None:
        self.relations[number] = testing.Relation("db", id=number)

    def replace(self, change: Callable[[ClusterCAs], ClusterCAs]) -> None:
        """Replace the cluster's CAs in the secret, as the leader would."""
        (secret,) = (each for each in self.secrets if each.label == "authorities")
        known = ClusterCAs.from_secret(secret.latest_content or secret.tracked_content)
        content = change(known).to_secret()
        for name in ("latest_content", "tracked_content"):
            object.__setattr__(secret, name, content)


@pytest.fixture
def unit(juju, tmp_path, monkeypatch) -> Unit:
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    (tmp_path / "ca.pem").write_bytes(cluster_cas().client.ca)
    juju.goals = {"etcd/0": "active", "etcd/1": "active", "etcd/2": "active"}
    return Unit(juju, tmp_path / "ca.pem")


def members(learner: int | None = None) -> tuple[Member, ...]:
    return tuple(
        Member(number, f"etcd-{number}", (), ("https://x:2379",), learner=number == learner)
        for number in range(3)
    )


def serial(bag: dict[str, str]) -> str:
    return certificate.parse(bag["client_cert"].encode(), cluster_cas().client.ca).serial


def test_started_member_publishes_credentials(unit):
    bag = unit.hook()[12]
    assert bag["connection_string"] == "https://198.18.0.11:2379,https://a:2379"
    assert bag["version"] == "3.5.16"
    facts = certificate.parse(bag["client_cert"].encode(), bag["client_ca"].encode())
    assert facts.common_name == "client"


def test_endpoints_list_voters_but_not_learners(unit):
    unit.set_peer_state(1, started=False, client_url="https://b:2379")
    unit.set_peer_state(2, started=True, client_url="https://c:2379")
    unit.members = members(learner=2)
    assert unit.hook()[12]["connection_string"] == "https://a:2379,https://b:2379"


def test_endpoints_stay_while_quorum_is_lost(unit):
    unit.set_peer_state(2, started=True, client_url="https://c:2379")
    unit.members = members(learner=2)
    published = unit.hook()
    unit.members = None
    assert unit.hook() == published


def test_credentials_are_stable_across_hooks(unit):
    first = unit.hook()
    assert unit.hook() == first == unit.hook(leader=False)


def test_missing_secret_keeps_credentials(unit):
    first, secrets = unit.hook(), unit.secrets
    unit.secrets = [each for each in secrets if each.label != db_clients.CREDENTIALS]
    assert unit.hook() == first
    assert len(unit.secrets) == len(secrets) - 1
    unit.secrets = secrets
    assert unit.hook() == first


def test_removed_relation_revokes_only_its_cert(unit):
    unit.relate(13)
    first = unit.hook()
    assert serial(first[12]) != serial(first[13])
    del unit.relations[13]
    assert unit.hook()[12] == first[12]
    assert unit.revoked == {serial(first[13])}
    unit.relate(14)
    last = unit.hook()
    assert last[12] == first[12]
    assert serial(last[14]) not in unit.revoked
    del unit.relations[12], unit.relations[14]
    unit.hook()
    assert unit.revoked == {serial(each) for each in (*first.values(), last[14])}


def test_only_a_removed_relation_is_cut_off(unit, monkeypatch):
    unit.hook()
    later = time.time() + (db_clients.DAYS + 1) * 86400
    with monkeypatch.context() as patch:
        patch.setattr(db_clients, "RENEW_BELOW", db_clients.DAYS + 1)
        unit.hook()
        patch.setattr(db_clients.time, "time", lambda: later)
        unit.hook()
    assert unit.revoked and not unit.cut_off, "the old certificate has only expired"
    unit.relations.clear()
    unit.hook()
    unit.hook()
    assert unit.cut_off == [12]


def test_resumed_relation_gets_new_certificate(unit):
    """Juju breaks a suspended relation, and resumes it under the same ID."""
    first = unit.hook()[12]
    unit.relations.clear()
    unit.hook()
    unit.relate(12)
    again = unit.hook()[12]
    assert unit.revoked == {serial(first)}
    assert serial(again) not in unit.revoked
    assert unit.hook()[12] == again


def test_removal_revokes_renewed_certificates(unit, monkeypatch):
    history = [unit.hook()[12]]
    for days in (db_clients.DAYS + 1, db_clients.DAYS + 1, db_clients.RENEW_BELOW):
        monkeypatch.setattr(db_clients, "RENEW_BELOW", days)
        history.append(unit.hook()[12])
    assert unit.revoked == set()
    unit.relations.clear()
    unit.hook()
    assert unit.revoked == {serial(each) for each in history}
    assert len(unit.revoked) == 3


def test_departing_leader_revokes_nothing(unit, juju):
    unit.hook()
    juju.goals["etcd/0"] = "dying"
    unit.relations.clear()
    unit.hook()
    assert unit.revoked == set()


@pytest.mark.parametrize("counted_for", [None, 3600])
def test_shared_certificate_is_revoked_after_grace_period(unit, monkeypatch, counted_for):
    """`counted_for` is the part of the grace that has passed under a release from 0.2 to 2.0."""
    pair = cluster_cas().client.sign("client", (), Usage.CLIENT)
    content = {"client-cert": pair.cert.decode(), "client-key": pair.key.decode()}
    unit.secrets.append(testing.Secret(content, owner="app", label=db_clients.CREDENTIALS))
    shared = certificate.parse(pair.cert, cluster_cas().client.ca)
    now = int(time.time())
    if counted_for:
        entry = [shared.serial, int(shared.not_after), now - counted_for]
        state = {"consumers": json.dumps({"given": {"shared": entry}})}
        unit._peers = replace(unit._peers, local_app_data={"state": json.dumps(state)})
    published = unit.hook(is_refresh=True)[12]
    assert serial(published) != shared.serial
    ends = now + records.SHARED_GRACE - (counted_for or 0)
    for at, revoked in ((ends - 60, set()), (ends + 60, {shared.serial})):
        monkeypatch.setattr(time, "time", lambda at=at: at)
        assert unit.hook()[12] == published
        assert unit.revoked == revoked
    assert pending.SHARED_CERTIFICATE not in unit._peers.local_app_data["state"]


def test_replaced_ca_triggers_new_certificate(unit):
    bag = unit.hook()[12]
    other = ClusterCAs.create("etcd")
    unit.replace(lambda _: other)
    again = unit.hook()[12]
    assert again["client_cert"] != bag["client_cert"]
    assert certificate.parse(again["client_cert"].encode(), other.client.ca)


def test_expiring_ca_causes_no_renewal_loop(unit):
    expiring = CA.create("etcd", db_clients.RENEW_BELOW - 1)
    unit.replace(lambda cas: replace(cas, client=expiring))
    assert unit.hook() == unit.hook()


def test_rotation_reissues_once_new_ca_is_trusted(unit):
    published = [unit.hook()[12]["client_cert"]]
    for done in (None, RotationStage.TRUST, RotationStage.MIGRATE_CLIENTS, RotationStage.PRESENT):
        unit.replace(lambda cas, done=done: cas.rotated("client", done, "etcd", time.time()))
        published.append(unit.hook()[12]["client_cert"])
    assert published[0] == published[1] != published[2] == published[3] == published[4]
    assert not unit.revoked


def test_voter_is_listed_before_its_databag_arrives(unit):
    unit.members = members()
    assert unit.hook()[12]["connection_string"].endswith(",https://x:2379")


def test_cross_model_client_gets_public_address(unit):
    """The server certificate must cover the address first. Local clients are not affected."""
    unit.members = members()[:2]
    unit.relations[13] = testing.Relation(
        "db",
        id=13,
        remote_app_name=f"remote-{'0a' * 16}",
        local_unit_data={"ingress-address": "203.0.113.7"},
    )
    private = unit.hook()[12]["connection_string"]
    assert (
        private
        == unit.hook()[13]["connection_string"]
        == "https://198.18.0.11:2379,https://a:2379"
    )
    unit.sans = ("203.0.113.7",)
    published = {number: bag["connection_string"] for number, bag in unit.hook().items()}
    assert published == {12: private, 13: "https://198.18.0.11:2379,https://203.0.113.7:2379"}


def test_unstarted_cluster_publishes_nothing(unit):
    assert unit.hook(started=False) == {12: {}}


def test_joining_unit_publishes_other_members(unit, monkeypatch):
    """A client may read only this unit's databag, and would wait if that databag were empty."""
    fields = {"voters": ["etcd/1", "etcd/2"], "release": "3.5.16-0123456789ab", "started": True}
    unit.set_peer_state(1, client_url="https://b:2379", **fields)
    unit.set_peer_state(2, client_url="https://c:2379", started=False, token="t")
    monkeypatch.setattr(service, "version", lambda: pytest.fail("it is not installed"))
    bag = unit.hook(started=False)[12]
    assert bag["connection_string"] == "https://b:2379,https://c:2379"
    assert bag["version"] == "3.5.16"
    assert bag["client_cert"] and bag["client_key"] and bag["client_ca"]


def test_stopped_member_publishes_new_endpoints(unit, monkeypatch):
    """Clients read any unit's databag, so a unit that disagrees makes them restart repeatedly."""
    first = unit.hook()[12]
    unit.set_peer_state(2, started=True, client_url="https://c:2379")
    monkeypatch.setattr(service, "version", lambda: pytest.fail("it may not be installed"))
    unit.members = members()
    urls = f"{first['connection_string']},https://c:2379"
    assert unit.hook(started=False)[12] == {**first, "connection_string": urls}


def test_non_leader_waits_for_credentials(unit):
    assert unit.hook(leader=False) == {12: {}}


def test_client_name_differs_from_operator_name(unit):
    published = certificate.parse(unit.hook()[12]["client_cert"].encode(), cluster_cas().client.ca)
    assert published.common_name != "operator"


def test_first_unit_key_is_published_once_unit_zero_is_removed(unit, juju):
    assert "first_unit" not in unit.hook()[12]
    juju.goals = {"etcd/0": "dying", "etcd/1": "active", "etcd/2": "active"}
    assert unit.hook()[12]["first_unit"] == "1"
