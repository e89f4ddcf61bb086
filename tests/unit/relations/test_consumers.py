"""What every unit tells the consumers of the `db` relation, and which certificates they have."""

from __future__ import annotations

import dataclasses
import functools
import json
import pathlib
import time
import types
from collections.abc import Callable

import pytest
from ops import testing

from cluster.model.rotation_record import Stage
from cluster.model.view import Member
from etcd.server import service
from hook.certificates import db_clients
from hook.context import deployment
from relations import db
from relations.peer.relation import Peers
from tls import certificate, revocation
from tls.ca import Authorities, Authority, Usage

STARTED = {"client_url": "https://198.18.0.11:2379", "started": True}


@functools.cache
def cluster() -> Authorities:
    return Authorities.create("etcd")


class Unit:
    """One unit, whose hooks follow each other; relations come and go between them."""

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
        self.secrets = [testing.Secret(cluster().to_secret(), owner="app", label="authorities")]
        self.members: tuple[Member, ...] | None = None
        self.sans: tuple[str, ...] = ()

    def hook(self, *, leader: bool = True, started: bool = True) -> dict[int, dict[str, str]]:
        """What the unit tells each consumer after one hook."""
        state = testing.State(
            leader=leader,
            relations=[self._peers, *self.relations.values()],
            secrets=self.secrets,
        )
        with self._juju.hook(state) as charm:
            node = types.SimpleNamespace(
                peers=Peers(charm),
                state=types.SimpleNamespace(
                    me=types.SimpleNamespace(started=started), members=self.members
                ),
                admin_tls=lambda: types.SimpleNamespace(ca=self._ca),
                certificates=types.SimpleNamespace(
                    load=lambda _: types.SimpleNamespace(sans=self.sans)
                ),
            )
            db_clients.publish_cross_model_addresses(node, db.Db(charm).cross_model_addresses())
            db_clients.publish(node, db.Db(charm), leader=leader)
            self.revoked = set(revocation.parse_revoked_serials(node.peers.revoked()))
        out = self._juju.out
        self._peers = out.get_relation(self._peers.id)
        self.relations = {n: out.get_relation(n) for n in self.relations}
        self.secrets = list(out.secrets)
        return {n: self._juju.bag(relation) for n, relation in self.relations.items()}

    def tell(self, number: int, **said: object) -> None:
        """Have another unit say this of itself."""
        bags = {**self._peers.peers_data, number: {"unit": json.dumps(said)}}
        self._peers = dataclasses.replace(self._peers, peers_data=bags)

    def relate(self, number: int) -> None:
        self.relations[number] = testing.Relation("db", id=number)

    def replace(self, change: Callable[[Authorities], Authorities]) -> None:
        """Have the leader replace the cluster's authorities."""
        (secret,) = (each for each in self.secrets if each.label == "authorities")
        known = Authorities.from_secret(secret.latest_content or secret.tracked_content)
        content = change(known).to_secret()
        for name in ("latest_content", "tracked_content"):
            object.__setattr__(secret, name, content)


@pytest.fixture
def unit(juju, tmp_path, monkeypatch) -> Unit:
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    (tmp_path / "ca.pem").write_bytes(cluster().client.ca)
    juju.goals = {"etcd/0": "active", "etcd/1": "active", "etcd/2": "active"}
    return Unit(juju, tmp_path / "ca.pem")


def members(learner: int | None = None) -> tuple[Member, ...]:
    return tuple(
        Member(number, f"etcd-{number}", (), ("https://x:2379",), learner=number == learner)
        for number in range(3)
    )


def serial(bag: dict[str, str]) -> str:
    return certificate.parse(bag["client_cert"].encode(), cluster().client.ca).serial


def test_given_a_started_member_when_settled_then_the_consumer_has_all_it_needs(unit):
    bag = unit.hook()[12]
    assert bag["connection_string"] == "https://198.18.0.11:2379,https://a:2379"
    assert bag["version"] == "3.5.16"
    facts = certificate.parse(bag["client_cert"].encode(), bag["client_ca"].encode())
    assert facts.common_name == "client"


def test_given_a_learner_and_a_voter_that_is_away_when_settled_then_consumers_hear_of_the_voter(
    unit,
):
    unit.tell(1, started=False, client_url="https://b:2379")
    unit.tell(2, started=True, client_url="https://c:2379")
    unit.members = members(learner=2)
    assert unit.hook()[12]["connection_string"] == "https://a:2379,https://b:2379"


def test_given_a_learner_when_no_quorum_answers_for_a_moment_then_consumers_keep_what_they_have(
    unit,
):
    unit.tell(2, started=True, client_url="https://c:2379")
    unit.members = members(learner=2)
    told = unit.hook()
    unit.members = None
    assert unit.hook() == told


def test_given_it_was_told_when_settled_again_then_it_is_the_same_for_everybody(unit):
    first = unit.hook()
    assert unit.hook() == first == unit.hook(leader=False)


def test_given_credentials_that_juju_does_not_find_when_settled_then_consumers_keep_theirs(unit):
    first, secrets = unit.hook(), unit.secrets
    unit.secrets = [each for each in secrets if each.label != db_clients.CREDENTIALS]
    assert unit.hook() == first
    assert len(unit.secrets) == len(secrets) - 1
    unit.secrets = secrets
    assert unit.hook() == first


def test_given_two_consumers_when_one_goes_then_its_certificate_alone_is_refused(unit):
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


def test_given_the_only_consumer_when_its_relation_is_resumed_then_it_gets_another_certificate(
    unit,
):
    """Juju ends a relation that is suspended, and goes on with it by the same number."""
    first = unit.hook()[12]
    unit.relations.clear()
    unit.hook()
    unit.relate(12)
    again = unit.hook()[12]
    assert unit.revoked == {serial(first)}
    assert serial(again) not in unit.revoked
    assert unit.hook()[12] == again


def test_given_a_renewed_certificate_when_its_consumer_goes_then_the_one_of_before_is_refused_too(
    unit, monkeypatch
):
    had = [unit.hook()[12]]
    for days in (db_clients.DAYS + 1, db_clients.DAYS + 1, db_clients.RENEW_BELOW):
        monkeypatch.setattr(db_clients, "RENEW_BELOW", days)
        had.append(unit.hook()[12])
    assert unit.revoked == set()
    unit.relations.clear()
    unit.hook()
    assert unit.revoked == {serial(each) for each in had}
    assert len(unit.revoked) == 3


def test_given_a_renewed_certificate_when_an_earlier_revision_leads_then_it_has_none_to_refuse(
    unit, monkeypatch
):
    """It refuses each that stands behind anything but the number of a relation."""
    unit.hook()
    monkeypatch.setattr(db_clients, "RENEW_BELOW", db_clients.DAYS + 1)
    unit.hook()
    state = json.loads(unit._peers.local_app_data["state"])
    assert json.loads(state["consumers"])["given"].keys() == {"12"}


def test_given_a_leader_that_is_removed_when_its_relations_end_then_nothing_is_revoked(unit, juju):
    unit.hook()
    juju.goals["etcd/0"] = "dying"
    unit.relations.clear()
    unit.hook()
    assert unit.revoked == set()


def test_given_a_certificate_that_all_share_when_refreshed_then_it_is_refused_a_day_later(
    unit, monkeypatch
):
    pair = cluster().client.sign("client", (), Usage.CLIENT)
    content = {"client-cert": pair.cert.decode(), "client-key": pair.key.decode()}
    unit.secrets.append(testing.Secret(content, owner="app", label=db_clients.CREDENTIALS))
    shared = certificate.parse(pair.cert, cluster().client.ca).serial
    assert serial(unit.hook()[12]) != shared
    unit.hook()
    assert unit.revoked == set()
    later = time.time() + db_clients.SHARED_GRACE + 5
    monkeypatch.setattr(db_clients.time, "time", lambda: later)
    told = unit.hook()[12]
    assert unit.revoked == {shared}
    assert unit.hook()[12] == told


def test_given_its_authority_is_replaced_when_settled_then_a_new_certificate_is_told(unit):
    bag = unit.hook()[12]
    other = Authorities.create("etcd")
    unit.replace(lambda _: other)
    again = unit.hook()[12]
    assert again["client_cert"] != bag["client_cert"]
    assert certificate.parse(again["client_cert"].encode(), other.client.ca)


def test_given_an_authority_that_ends_soon_when_settled_again_then_no_other_certificate_is_told(
    unit,
):
    ending = Authority.create("etcd", db_clients.RENEW_BELOW - 1)
    unit.replace(lambda all_: dataclasses.replace(all_, client=ending))
    assert unit.hook() == unit.hook()


def test_given_a_rotation_when_all_believe_the_new_authority_then_consumers_get_its_certificate(
    unit,
):
    told = [unit.hook()[12]["client_cert"]]
    for done in (None, Stage.TRUST, Stage.LEARN, Stage.SHOW):
        unit.replace(lambda all_, done=done: all_.rotated("client", done, "etcd", time.time()))
        told.append(unit.hook()[12]["client_cert"])
    assert told[0] == told[1] != told[2] == told[3] == told[4]
    assert not unit.revoked


def test_given_a_consumer_in_another_model_when_settled_then_it_is_told_public_addresses(unit):
    """As soon as the certificates have them; who is in this model goes on by the private ones."""
    unit.members = members()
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
    told = {number: bag["connection_string"] for number, bag in unit.hook().items()}
    assert told == {12: private, 13: "https://198.18.0.11:2379,https://203.0.113.7:2379"}


def test_given_a_member_that_is_not_started_when_settled_then_nothing_is_told(unit):
    assert unit.hook(started=False) == {12: {}}


def test_given_a_unit_that_has_yet_to_join_when_settled_then_it_tells_what_the_members_tell(
    unit, monkeypatch
):
    """A consumer may read this one of all units, and wait for etcd where it says nothing."""
    said = {"voters": ["etcd/1", "etcd/2"], "release": "3.5.16-0123456789ab", "started": True}
    unit.tell(1, client_url="https://b:2379", **said)
    unit.tell(2, client_url="https://c:2379", started=False, token="t")
    monkeypatch.setattr(service, "version", lambda: pytest.fail("it is not installed"))
    bag = unit.hook(started=False)[12]
    assert bag["connection_string"] == "https://b:2379,https://c:2379"
    assert bag["version"] == "3.5.16"
    assert bag["client_cert"] and bag["client_key"] and bag["client_ca"]


def test_given_a_member_that_is_down_when_another_comes_then_its_consumers_hear_of_that_one(
    unit, monkeypatch
):
    """They read any unit: one that says something else has them restart again and again."""
    first = unit.hook()[12]
    unit.tell(2, started=True, client_url="https://c:2379")
    monkeypatch.setattr(service, "version", lambda: pytest.fail("it may not be installed"))
    unit.members = members()
    urls = f"{first['connection_string']},https://c:2379"
    assert unit.hook(started=False)[12] == {**first, "connection_string": urls}


def test_given_no_credentials_yet_when_a_follower_is_settled_then_nothing_is_told(unit):
    assert unit.hook(leader=False) == {12: {}}


def test_given_no_name_when_a_person_asks_then_it_is_not_the_one_of_the_consumers(unit):
    told = certificate.parse(unit.hook()[12]["client_cert"].encode(), cluster().client.ca)
    assert told.common_name != deployment.COMMON_NAME


def test_first_unit_is_published_once_unit_zero_is_gone(unit, juju):
    assert "first_unit" not in unit.hook()[12]
    juju.goals = {"etcd/0": "dying", "etcd/1": "active", "etcd/2": "active"}
    assert unit.hook()[12]["first_unit"] == "1"
