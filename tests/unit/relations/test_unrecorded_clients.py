"""Recognising a cluster from the first release, whose certificates for `client` are unrecorded."""

from __future__ import annotations

import json
import types

import pytest
from ops import testing

from hook.access import record
from hook.context.settings import Settings
from hook.migration import records
from relations.peer.relation import Peers
from tls.ca import CA, ClusterCAs

# The first release gave both CA names the same suffix. Later releases give each its own.
FIRST_RELEASE_CAS = ClusterCAs(
    CA.create("etcd peer CA 0a1b2c3d"),
    CA.create("etcd client CA 0a1b2c3d"),
)
LATER_CAS = ClusterCAs.create("etcd")


def state(cas, recorded):
    bag = {"state": json.dumps({"authorities-mark": LATER_CAS.fingerprint, **recorded})}
    secrets = [testing.Secret(cas.to_secret(), owner="app", label="authorities")] if cas else []
    relation = testing.PeerRelation("cluster", local_app_data=bag)
    return testing.State(leader=True, relations=[relation], secrets=secrets)


@pytest.mark.parametrize(
    ("cas", "recorded", "expected"),
    [
        pytest.param(FIRST_RELEASE_CAS, {}, True, id="first"),
        pytest.param(LATER_CAS, {}, False, id="later"),
        pytest.param(LATER_CAS, {"default-common-name": "client"}, True, id="first, rotated"),
    ],
)
def test_first_release_is_recognised(juju, cas, recorded, expected):
    with juju.hook(state(cas, recorded)) as charm:
        records.convert_records(Peers(charm))
        node = types.SimpleNamespace(peers=Peers(charm), settings=Settings(), external_ca=True)
        assert record.may_have_unrecorded(node) is expected
