"""Defaults that depend on the charm revision with which a cluster was first deployed."""

from __future__ import annotations

import json
import time

import pytest
from ops import testing

from hook.context import config_rollout, deployment
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from support.any_record import replace
from tls import issued as tls_issued
from tls.ca import CA, ClusterCAs
from tls.issued import IssuedCertificate

RELATION = 7
OPTION = deployment.TRUST_OPTION
# The first release gave both CA names the same suffix. Later releases give each its own.
FIRST_RELEASE_CAS = ClusterCAs(
    CA.create("etcd peer CA 0a1b2c3d"),
    CA.create("etcd client CA 0a1b2c3d"),
)
LATER_CAS = ClusterCAs.create("etcd")
AGREED = {config_rollout.AGREED: json.dumps({OPTION: False})}


class Application:
    """The peer relation and the CA secret, carried from one hook to the next."""

    def __init__(self, juju, cas, state=None, issued=()):
        self._juju = juju
        self.cas = cas
        now = int(time.time())
        records = [IssuedCertificate("ab", name, now, now + 9999, "etcd/0") for name in issued]
        fingerprint = {"authorities-mark": cas.fingerprint} if cas else {}
        bag = {"state": json.dumps({**fingerprint, **(state or {})})}
        bag |= {"handed-out": tls_issued.to_text(records)} if records else {}
        self._peers = testing.PeerRelation("cluster", local_app_data=bag)

    def hook(self, config=None, relation=RELATION, leader=True):
        """Run one hook; return whether external clients are trusted, and the default name."""
        secrets = []
        if self.cas:
            secrets = [testing.Secret(self.cas.to_secret(), owner="app", label="authorities")]
        state = testing.State(leader=leader, relations=[self._peers], secrets=secrets)
        with self._juju.hook(state) as charm:
            cluster = Peers(charm)
            effective = deployment.effective_config(config or {}, cluster, relation)
            name = deployment.default_common_name(cluster)
        self._peers = self._juju.out.get_relation(self._peers.id)
        return effective.get(OPTION, False), name

    def set_state(self, values):
        bag = dict(self._peers.local_app_data)
        bag["state"] = json.dumps({**json.loads(bag["state"]), **values})
        self._peers = replace(self._peers, local_app_data=bag)


@pytest.mark.parametrize(
    ("cas", "state", "issued", "expected"),
    [
        pytest.param(None, {}, (), (False, "operator"), id="new"),
        pytest.param(FIRST_RELEASE_CAS, {}, (), (True, "client"), id="first"),
        pytest.param(LATER_CAS, AGREED, (), (False, "operator"), id="second"),
        pytest.param(LATER_CAS, {}, (), (False, "operator"), id="second, never healthy"),
        pytest.param(FIRST_RELEASE_CAS, AGREED, ("alice",), (False, "client"), id="both"),
        pytest.param(
            FIRST_RELEASE_CAS, AGREED, ("operator",), (False, "operator"), id="both, name in use"
        ),
        pytest.param(
            FIRST_RELEASE_CAS, {"backup-keys-mark": "x"}, (), (True, "client"), id="both, stalled"
        ),
    ],
)
def test_defaults_depend_on_first_deployed_revision_on_every_unit(
    juju, cas, state, issued, expected
):
    application = Application(juju, cas, state, issued)
    for leader in (False, True, False, True):
        assert application.hook(leader=leader) == expected


def test_defaults_survive_rotation_and_agreed_options(juju):
    application = Application(juju, FIRST_RELEASE_CAS)
    application.hook()
    application.cas = LATER_CAS
    application.set_state(AGREED)
    assert application.hook(leader=False) == (True, "client")
    assert application.hook() == (True, "client")


@pytest.mark.parametrize("value", [False, True])
def test_unsetting_trust_option_does_not_restore_legacy_default(juju, value):
    application = Application(juju, FIRST_RELEASE_CAS)
    application.hook()
    assert application.hook({OPTION: value}, leader=False) == (value, "client")
    assert application.hook({OPTION: value}) == (value, "client")
    assert application.hook() == (False, "client")


@pytest.mark.parametrize("at_refresh", [None, RELATION])
def test_ca_related_after_refresh_is_not_trusted(juju, at_refresh):
    application = Application(juju, FIRST_RELEASE_CAS)
    application.hook(relation=at_refresh)
    assert application.hook(relation=RELATION + 1, leader=False) == (False, "client")
    assert application.hook(relation=RELATION + 1) == (False, "client")


def test_inherited_trust_returns_after_suspension(juju):
    application = Application(juju, FIRST_RELEASE_CAS)
    application.hook()
    assert application.hook(relation=None) == (False, "client")
    assert application.hook() == (True, "client")


def test_departing_leader_does_not_end_trust(juju):
    application = Application(juju, FIRST_RELEASE_CAS)
    application.hook()
    juju.goals = {"etcd/0": "dying"}
    application.hook(relation=None)
    assert application.hook(leader=False) == (True, "client")


def test_missing_secret_records_nothing(juju):
    application = Application(juju, FIRST_RELEASE_CAS)
    relation = testing.PeerRelation("cluster", local_app_data=application._peers.local_app_data)
    state = testing.State(leader=True, relations=[relation])
    with juju.hook(state) as charm, pytest.raises(PeerError):
        deployment.effective_config({}, Peers(charm), None)
    assert juju.bag(relation, "local_app_data") == relation.local_app_data
