"""Relations that the controller has deleted, but that the unit's agent still lists.

`ops.testing` cannot show this, so these tests use ops' real backend with fake hook tools.
"""

from __future__ import annotations

import json
import subprocess
import types

import ops
import pytest

from cluster.model.unit_record import Unit
from machine import processes
from relations import certificates, cos, db, etcd_client, haproxy, liveness, s3
from relations.peer import network

OLD, NEW, PEER = 5, 6, 0
ENDPOINTS = {
    "certificates": lambda charm: certificates.Certificates(charm).related,
    "db": lambda charm: db.Db(charm).related,
    cos.ENDPOINT: lambda charm: cos.Cos(charm).related,
    etcd_client.ENDPOINT: lambda charm: etcd_client.EtcdClients(charm).related,
    haproxy.ENDPOINT: lambda charm: haproxy.Haproxy(charm).related,
    s3.ENDPOINT: lambda charm: s3.S3(charm).choice() is not s3.selection.OFF,
}


class Agent:
    """The hook tools in a hook of the relation `OLD`, for which the controller gives `error`."""

    def __init__(self) -> None:
        self.error = "ERROR relation not found"
        self.ids = {"cluster": [PEER]}
        meta = ops.CharmMeta(
            {
                "name": "etcd",
                "peers": {"cluster": {"interface": "any"}},
                "provides": {name: {"interface": "any"} for name in ENDPOINTS},
            }
        )
        self.model = ops.Model(meta, ops.model._ModelBackend("etcd/0"))

    def run(self, argv, *_, **__) -> subprocess.CompletedProcess[str]:
        tool = argv[0]
        relation = int(argv[argv.index("-r") + 1].split(":")[-1]) if "-r" in argv else OLD
        if tool == "relation-ids":
            output = [f"{name}:{each}" for name in argv for each in self.ids.get(name, ())]
        elif tool == "relation-list":
            output = ["other/0"]
        elif relation == OLD and self.error:
            raise subprocess.CalledProcessError(1, argv, "", self.error)
        elif tool == "network-get":
            output = {"ingress-addresses": ["127.0.0.2"]}
        else:
            output = {"ingress-address": "127.0.0.2"}
        return subprocess.CompletedProcess(argv, 0, json.dumps(output), "")


@pytest.fixture
def agent(monkeypatch) -> Agent:
    monkeypatch.setenv("JUJU_VERSION", "4.0.15")
    made = Agent()
    monkeypatch.setattr(subprocess, "run", made.run)
    monkeypatch.setattr(processes, "hook_tool", made.run)
    return made


@pytest.mark.parametrize("endpoint", ENDPOINTS)
def test_endpoint_ignores_deleted_relation(agent, endpoint):
    agent.ids[endpoint] = [OLD]
    assert not ENDPOINTS[endpoint](types.SimpleNamespace(model=agent.model))


@pytest.mark.parametrize(
    ("error", "live"),
    [
        ("", (OLD, NEW)),
        ("ERROR connection is shut down", (OLD, NEW)),
        ("ERROR permission denied", (NEW,)),
        ("ERROR relation 5 not found", (NEW,)),
        ('ERROR invalid value "5" for option -r: relation not found', (NEW,)),
    ],
)
def test_only_known_errors_end_a_relation(agent, error, live):
    agent.ids["db"], agent.error = [OLD, NEW], error
    assert liveness.live_ids(agent.model) == live


def test_relation_deleted_during_hook_is_left_to_the_next_hook(agent):
    agent.ids["db"], agent.error = [OLD], ""
    (relation,) = liveness.live_relations(agent.model, "db")
    agent.error = "ERROR relation not found"
    liveness.write(relation.data[agent.model.unit], {"key": "value"})
    assert liveness.live_ids(agent.model) == (OLD,)
    assert liveness.is_gone(OLD, "etcd/0")


def test_unit_has_addresses_in_hook_of_deleted_relation(agent):
    agent.error = "ERROR permission denied"
    found = network.unit_addresses(agent.model, Unit("etcd/0"))
    assert (found.peer, found.client) == ("127.0.0.2", "127.0.0.2")
