"""The provider side of the `db` relation."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from ops import testing

from etcd.server import config as etcd_config
from relations import db
from support.any_record import replace

CREDENTIALS = db.Credentials("cert", "key", "ca", "https://198.18.0.10:2379", "3.5.16")
KEYS = {"client_cert", "client_key", "client_ca", "connection_string", "version"}


def relation() -> testing.Relation:
    return testing.Relation("db", remote_app_name="calico")


@settings(max_examples=300, deadline=None)
@given(hosts=st.lists(st.ip_addresses().map(str), max_size=9), order=st.randoms())
def test_connection_string_ignores_order(hosts, order):
    urls = [etcd_config.url(host, 2379) for host in hosts]
    shuffled = urls[:]
    order.shuffle(shuffled)
    text = db.connection_string(shuffled)
    assert text == db.connection_string(urls)
    assert set(filter(None, text.split(","))) == set(urls)


@pytest.mark.parametrize("field", sorted(KEYS))
def test_incomplete_credentials_are_not_published(juju, field):
    db_relation = relation()
    incomplete = replace(CREDENTIALS, **{field: ""})
    with (
        juju.hook(testing.State(relations=[db_relation])) as charm,
        pytest.raises(ValueError, match=field),
    ):
        db.Db(charm).publish(incomplete, db_relation.id)
    assert juju.bag(db_relation) == {}


def test_publish_changes_only_one_relation(juju):
    one, two = relation(), relation()
    with juju.hook(testing.State(relations=[one, two])) as charm:
        provider = db.Db(charm)
        assert provider.related
        assert provider.relation_ids == tuple(sorted((one.id, two.id)))
        for each in (one, two):
            provider.publish(CREDENTIALS, each.id)
        provider.publish(replace(CREDENTIALS, version="3.5.17"), two.id)
    assert juju.bag(one) == CREDENTIALS.to_databag()
    assert juju.bag(two) == {**CREDENTIALS.to_databag(), "version": "3.5.17"}


def test_cross_model_addresses_are_public_only(juju):
    """Addresses of this machine are left out, and so are clients in this model."""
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


def test_unnamed_application_is_skipped(juju):
    with juju.hook(testing.State(relations=[relation()])) as charm:
        # ops reports no application for a relation that is half removed.
        charm.model.relations["db"][0].app = None
        assert db.Db(charm).cross_model_addresses() == {}


def test_relation_ids_are_empty_without_relation(juju):
    with juju.hook(testing.State()) as charm:
        provider = db.Db(charm)
        assert not provider.related
        assert provider.relation_ids == ()


def test_credentials_repr_hides_the_key():
    assert "key=" not in repr(CREDENTIALS)


def test_cross_model_relations_are_recognised(juju):
    remote = testing.Relation("db", id=5, remote_app_name=f"remote-{'0a' * 16}")
    local = testing.Relation("db", id=6, remote_app_name="remote-control")
    with juju.hook(testing.State(relations=[remote, local])) as charm:
        assert db.Db(charm).cross_model_relation_ids == (5,)
