"""What a hook publishes to haproxy, to its peers and to clients, on real `ops` relations."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import time
import types
from typing import TYPE_CHECKING, Any

import charm_context
import pytest
from ops import testing

import charm
from cluster.analysis import routing
from cluster.model.view import Disk, Etcd, Member
from etcd.admin import drain
from hook.context import client_endpoints
from hook.context.settings import Settings
from hook.context.unit import Observation
from hook.reconcile import load_balancer
from hook.reconcile.load_balancer import LoadBalancer
from machine import files
from relations import haproxy
from relations.peer import goal_state, schema
from support import fake_unit, state_files
from support.any_record import replace
from support.unit_records import make_unit

if TYPE_CHECKING:
    from collections.abc import Iterator

HAPROXY = "10.0.0.99"
STABLE = (f"https://{HAPROXY}:2379",)
DIRECT = tuple(f"https://10.0.0.{number}:2379" for number in range(3))
MEMBERS = tuple(Member(n + 1, f"etcd-{n}", (), (DIRECT[n],), healthy=True) for n in range(3))


def unit_bag(number: int, **extras: str) -> dict[str, str]:
    unit = make_unit(f"etcd/{number}", client_url=DIRECT[number], token="one", started=True)
    return {"unit": schema.encode_unit(unit), "extras": json.dumps(extras)}


@dataclasses.dataclass
class Hook:
    """One hook of etcd/0, the leader, in a healthy cluster of three."""

    charm: charm.EtcdCharm
    node: Any
    balancer: LoadBalancer

    @property
    def route(self) -> dict[str, Any]:
        relation = self.charm.model.relations[haproxy.ENDPOINT][0]
        return {key: json.loads(text) for key, text in relation.data[self.charm.app].items()}


@pytest.fixture
def goals(monkeypatch) -> dict[str, str]:
    units = {f"etcd/{number}": "active" for number in range(3)}
    monkeypatch.setattr(goal_state, "goal_state", lambda: units)
    return units


@pytest.fixture
def start(monkeypatch, tmp_path, goals) -> Iterator[Any]:
    """Return a function that starts a hook."""
    monkeypatch.setattr(files, "MEMORY", tmp_path)
    state_files.redirect(monkeypatch, tmp_path, drain.ANSWER_FILE, load_balancer.LEAVING_FILE)
    monkeypatch.setattr(charm.EtcdCharm, "_on_event", lambda self, event: None)

    def start(
        endpoints: str | None = f'["{HAPROXY}:2379"]',
        covers: str = HAPROXY,
        state: dict[str, str] | None = None,
        option: tuple[str, ...] = (),
        **extras: str,
    ) -> Hook:
        peers = testing.PeerRelation(
            "cluster",
            local_app_data={"state": json.dumps(state or {})},
            local_unit_data=unit_bag(0),
            peers_data={n: unit_bag(n, covers=covers, **extras) for n in (1, 2)},
        )
        relations: list[testing.RelationBase] = [peers]
        if endpoints is not None:
            data = {"endpoints": endpoints}
            relations.append(testing.Relation(haproxy.ENDPOINT, remote_app_data=data))
        context = charm_context.context()
        before = testing.State(relations=relations, leader=True)
        made = stack.enter_context(context(context.on.update_status(), before)).charm
        node = fake_unit.create(
            tmp_path,
            made.peers,
            settings=Settings(client_urls=option),
            seen=Observation(Etcd(members=MEMBERS), Disk()),
            reuse_addresses=True,
        )
        certificate = types.SimpleNamespace(sans=(HAPROXY, "etcd.lan"))
        monkeypatch.setattr(type(node.certificates), "load", lambda *_: certificate)
        return Hook(made, node, LoadBalancer(node, made.haproxy))

    with contextlib.ExitStack() as stack:
        yield start


def test_route_passes_tls_to_healthy_members(start):
    hook = start()
    hook.balancer.publish_address()
    assert hook.balancer.update(MEMBERS)
    route = hook.route
    assert route["hosts"] == ["10.0.0.0", "10.0.0.1", "10.0.0.2"]
    assert (route["port"], route["backend_port"], route["tls_terminate"]) == (2379, 2379, False)
    assert set(route["check"]) == {"interval", "rise", "fall"}
    assert set(route["timeout"]) == {"server", "connect", "queue"}
    relation = hook.charm.model.relations[haproxy.ENDPOINT][0]
    assert relation.data[hook.charm.unit]["address"] == '"10.0.0.0"'
    assert client_endpoints.client_urls(hook.node) == STABLE
    assert not hook.balancer.update(MEMBERS)
    assert not hook.balancer.notice


def test_no_route_before_a_member_serves(start):
    hook = start(endpoints="[]")
    hook.balancer.update(None)
    assert hook.route == {}
    assert "juju status remote" in hook.balancer.notice


def test_clients_keep_member_urls_until_certificates_cover_balancer_address(start):
    hook = start(covers="")
    assert not hook.balancer.update(MEMBERS)
    assert hook.balancer.sans() == {HAPROXY}
    assert client_endpoints.client_urls(hook.node) == DIRECT
    assert "etcd/1, etcd/2" in hook.balancer.notice


def test_old_address_is_published_until_certificates_cover_the_new_one(start):
    old = {client_endpoints.STABLE_URLS: "https://old.lan:2379"}
    hook = start(endpoints=None, state=old, option=("https://etcd.lan:443",))
    hook.balancer.update(MEMBERS)
    assert hook.balancer.sans() == {"old.lan", "etcd.lan"}
    assert client_endpoints.archive_urls(hook.node) == ("https://old.lan:2379",)


def test_client_address_option_overrides_the_relation(start):
    hook = start(covers=f"{HAPROXY} etcd.lan", option=("https://etcd.lan:443",))
    hook.balancer.update(MEMBERS)
    assert client_endpoints.client_urls(hook.node) == ("https://etcd.lan:443",)


def test_removing_balancer_restores_member_urls(start):
    drain.record_answer([])
    hook = start(None, state={client_endpoints.STABLE_URLS: STABLE[0], "load-balancer": "true"})
    assert hook.balancer.update(MEMBERS)
    assert client_endpoints.client_urls(hook.node, previous=STABLE) == DIRECT
    assert hook.charm.peers.state() == {}
    assert not drain.is_balanced()


def test_client_with_public_address_gets_member_urls_instead_of_haproxy(start):
    hook = start(reached=json.dumps({"7": "203.0.113.1"}))
    hook.balancer.update(MEMBERS)
    assert "https://203.0.113.1:2379" in client_endpoints.client_urls(hook.node, 7)
    assert client_endpoints.client_urls(hook.node, 8) == STABLE


def test_leader_answers_a_drain_request(start, tmp_path):
    hook = start(drains="etcd-2")
    hook.balancer.update(MEMBERS)
    assert hook.route["hosts"] == ["10.0.0.0", "10.0.0.1"]
    assert (tmp_path / "load-balancer").read_text() == "etcd-2"


def test_isolated_member_asks_leader_to_drain_it(start):
    hook = start(state={"load-balancer": "true"})
    hook.charm.peers.is_leader = lambda: False
    isolated = (replace(MEMBERS[0], healthy=False), *MEMBERS[1:])
    for members, drains in ((isolated, "etcd-0"), (MEMBERS, None), (None, "etcd-0")):
        hook.balancer.update(members)
        assert hook.charm.peers.extras("etcd/0").get("drains") == drains


@pytest.mark.parametrize(
    ("text", "urls"),
    [
        ('["2001:db8::1:2379", "lb.lan:80"]', ("https://[2001:db8::1]:2379", "https://lb.lan:80")),
        ('["a b", 5, "lb.lan"]', ("https://lb.lan:2379",)),
        ('{"a": 1}', ()),
        ("not JSON", ()),
    ],
)
def test_malformed_endpoints_are_ignored(start, text, urls):
    assert start(endpoints=text).charm.haproxy.urls(2379) == urls


def departure() -> Any:
    return object.__new__(charm.ops.RelationDepartedEvent)


def test_removal_is_postponed_only_once(start, goals, monkeypatch):
    hook = start()
    hook.balancer.update(MEMBERS)
    goals["etcd/0"] = "dying"
    slept: list[float] = []
    monkeypatch.setattr(time, "sleep", slept.append)
    hook.node.event = departure()
    assert hook.balancer.drain_for_removal()
    assert hook.route["hosts"] == ["10.0.0.1", "10.0.0.2"]
    assert hook.charm.peers.extras("etcd/0")["drains"] == "etcd-0"
    assert client_endpoints.stable_urls(hook.node) == STABLE
    assert not hook.balancer.drain_for_removal()
    assert 0 < sum(slept) <= routing.REMOVAL_DELAY


@pytest.mark.parametrize("case", ["storage", "last-peer", "all-units", "no-load-balancer"])
def test_removal_is_not_postponed_if_draining_cannot_help(start, goals, monkeypatch, case):
    hook = start(None) if case == "no-load-balancer" else start()
    hook.balancer.update(MEMBERS)
    goals.update(dict.fromkeys(goals if case == "all-units" else ["etcd/0"], "dying"))
    if case == "last-peer":
        monkeypatch.setattr(hook.charm.peers, "joined", frozenset)
    event = object.__new__(charm.ops.StorageDetachingEvent) if case == "storage" else departure()
    hook.node.event = event
    assert not hook.balancer.drain_for_removal()
