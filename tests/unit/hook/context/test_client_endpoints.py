"""The endpoints that an operator gets in a tarball of credentials."""

from __future__ import annotations

import dataclasses

import pytest

from cluster.model.view import Member
from etcd.client.responses import Membership
from hook.context import client_endpoints
from support import fake_unit
from support.unit_records import make_unit

URLS = tuple(f"https://10.0.0.{number}:2379" for number in range(3))
FIRST_TWO = {"started": True, "voters": ("etcd/0", "etcd/1")}


@dataclasses.dataclass
class Cluster:
    """An etcd of three members that responds to a client."""

    learner: int | None = None

    def members(self):
        listed = (
            Member(n, f"etcd-{n}", (), (url,), learner=n == self.learner)
            for n, url in enumerate(URLS)
        )
        return Membership(tuple(listed), cluster_id=7)


@pytest.fixture
def read_endpoints(tmp_path):
    """Return a function that gives the endpoints on `etcd/0`, after each unit's `reports`."""

    def read(cluster, *, leaving=None, state=None, **reports):
        me, *others = (
            make_unit(f"etcd/{n}", alive=n != leaving, client_url=url, **reports)
            for n, url in enumerate(URLS)
        )
        peers = fake_unit.Peers(published=me, others=tuple(others), app_state=state or {})
        return client_endpoints.archive_urls(fake_unit.create(tmp_path, peers, online=cluster))

    return read


def test_new_voter_is_listed_before_the_units_report_it(read_endpoints):
    assert read_endpoints(Cluster(), **FIRST_TWO) == URLS


def test_learner_is_left_out(read_endpoints):
    assert read_endpoints(Cluster(learner=2), started=True) == URLS[:2]


def test_departing_voter_is_left_out(read_endpoints):
    assert read_endpoints(Cluster(), leaving=2, started=True) == URLS[:2]


def test_last_known_voters_are_listed_during_an_outage(read_endpoints):
    assert read_endpoints(None, **FIRST_TWO) == URLS[:2]


def test_all_units_are_listed_before_the_first_start(read_endpoints):
    assert read_endpoints(None) == URLS


def test_stable_address_replaces_the_members(read_endpoints):
    state = {client_endpoints.STABLE_URLS: "https://etcd.lan:2379"}
    assert read_endpoints(Cluster(), state=state, started=True) == ("https://etcd.lan:2379",)
