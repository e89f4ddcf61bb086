from __future__ import annotations

import dataclasses

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from ops import testing

from etcd.server import config as etcd_config
from relations import db

GOOD = db.Credentials("cert", "key", "ca", "https://198.18.0.10:2379", "3.5.16")
KEYS = {"client_cert", "client_key", "client_ca", "connection_string", "version"}


def relation() -> testing.Relation:
    return testing.Relation("db", remote_app_name="calico")


@settings(max_examples=300, deadline=None)
@given(hosts=st.lists(st.ip_addresses().map(str), max_size=9), order=st.randoms())
def test_given_members_in_any_order_when_joined_then_every_unit_says_the_same(hosts, order):
    urls = [etcd_config.url(host, 2379) for host in hosts]
    shuffled = urls[:]
    order.shuffle(shuffled)
    text = db.connection_string(shuffled)
    assert text == db.connection_string(urls)
    assert set(filter(None, text.split(","))) == set(urls)


@pytest.mark.parametrize("field", sorted(KEYS))
def test_given_a_part_is_missing_when_published_then_nothing_is(juju, field):
    wanted = relation()
    part = dataclasses.replace(GOOD, **{field: ""})
    with (
        juju.hook(testing.State(relations=[wanted])) as charm,
        pytest.raises(ValueError, match=field),
    ):
        db.Db(charm).publish(part, wanted.id)
    assert juju.bag(wanted) == {}


def test_given_consumers_when_published_twice_then_each_has_all_and_the_second_is_nothing(juju):
    one, two = relation(), relation()
    with juju.hook(testing.State(relations=[one, two])) as charm:
        ours = db.Db(charm)
        assert ours.related
        assert ours.relation_ids == tuple(sorted((one.id, two.id)))
        for each in (one, two):
            assert ours.publish(GOOD, each.id)
            assert not ours.publish(GOOD, each.id)
        assert ours.publish(dataclasses.replace(GOOD, version="3.5.17"), two.id)
    assert juju.bag(one) == GOOD.to_databag()
    assert juju.bag(two) == {**GOOD.to_databag(), "version": "3.5.17"}


def test_given_consumers_in_other_models_when_asked_then_each_has_the_way_that_juju_opens(juju):
    """No address of this machine: etcd listens on one. None for who is in this model."""
    other = f"remote-{'0a' * 16}"
    relations = [
        testing.Relation(
            "db", id=number, remote_app_name=name, local_unit_data={"ingress-address": host}
        )
        for number, name, host in (
            (12, other, "203.0.113.7"),
            (13, other, "127.0.0.1"),
            (14, "calico", "203.0.113.7"),
        )
    ]
    with juju.hook(testing.State(relations=relations)) as charm:
        assert db.Db(charm).cross_model_addresses() == {"12": "203.0.113.7"}


def test_given_a_consumer_whom_juju_does_not_name_when_asked_then_no_hook_fails(juju):
    with juju.hook(testing.State(relations=[relation()])) as charm:
        charm.model.relations["db"][0].app = None  # as ops has it for one that is half removed
        assert db.Db(charm).cross_model_addresses() == {}


def test_given_no_consumer_when_published_then_nothing_happens(juju):
    with juju.hook(testing.State()) as charm:
        ours = db.Db(charm)
        assert not ours.related
        assert not ours.publish(GOOD, 1)


def test_given_credentials_when_printed_then_the_key_is_not_shown():
    assert "key=" not in repr(GOOD)


def test_cross_model_relations_are_recognised(juju):
    remote = testing.Relation("db", id=5, remote_app_name=f"remote-{'0a' * 16}")
    local = testing.Relation("db", id=6, remote_app_name="remote-control")
    with juju.hook(testing.State(relations=[remote, local])) as charm:
        assert db.Db(charm).cross_model_relation_ids == (5,)
