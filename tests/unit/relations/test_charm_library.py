"""The charm library for client charms, tested against the data that this charm publishes."""

from __future__ import annotations

import pathlib

import ops
import pytest
from ops import testing

from charms.etcd.v0 import etcd
from relations import db

PUBLISHED = db.Credentials("cert", "key", "ca", "https://a:2379,https://b:2379", "3.5.16")
META = {"name": "app", "requires": {"etcd": {"interface": "etcd"}}}


class App(ops.CharmBase):
    pass


def with_requirer(work, *bags: dict[str, str], related: bool = True):
    """Call `work` with the requirer of a charm whose related units have these databags."""
    context = testing.Context(App, meta=META)
    relation = testing.Relation("etcd", remote_units_data=dict(enumerate(bags)))
    state = testing.State(relations=[relation] if related else [])
    with context(context.on.update_status(), state) as manager:
        return work(etcd.EtcdRequirer(manager.charm))


def test_published_credentials_are_read():
    found = with_requirer(lambda cluster: cluster.credentials(), {}, PUBLISHED.to_databag())
    assert found == etcd.Credentials(
        ("https://a:2379", "https://b:2379"), "cert", "key", "ca", "3.5.16"
    )
    assert found.connection_string == PUBLISHED.connection_string
    assert "key=" not in repr(found)


@pytest.mark.parametrize(
    "missing", ["client_cert", "client_key", "client_ca", "connection_string"]
)
def test_incomplete_credentials_are_ignored(tmp_path, missing):
    bag = {key: value for key, value in PUBLISHED.to_databag().items() if key != missing}
    assert with_requirer(lambda cluster: cluster.credentials(), bag) is None
    assert not with_requirer(lambda cluster: cluster.write(tmp_path / "etcd"), bag)
    assert not list(tmp_path.iterdir())


def test_no_relation_gives_no_credentials():
    assert not with_requirer(lambda cluster: cluster.related, related=False)
    assert with_requirer(lambda cluster: cluster.credentials(), related=False) is None


def test_write_reports_only_changes(tmp_path: pathlib.Path):
    def write(cluster: etcd.EtcdRequirer) -> list[bool]:
        return [cluster.write(tmp_path / "etcd") for _ in range(2)]

    assert with_requirer(write, PUBLISHED.to_databag()) == [True, False]
    files = {path.name: path for path in (tmp_path / "etcd").iterdir()}
    assert set(files) == set(etcd.FILES)
    assert files["client.key"].read_text() == "key"
    assert files["client.key"].stat().st_mode & 0o777 == 0o600
    assert with_requirer(write, {**PUBLISHED.to_databag(), "client_ca": "new"}) == [True, False]


@pytest.mark.parametrize("removed", [{0}, {2}, {0, 1}, {0, 2}])
def test_databag_of_removed_unit_is_ignored(removed):
    first = min({0, 1, 2} - removed)
    current = {**PUBLISHED.to_databag(), "first_unit": str(first)}
    stale = {**PUBLISHED.to_databag(), "client_cert": "old"}
    bags = [stale if number in removed else current for number in range(3)]
    assert with_requirer(lambda cluster: cluster.credentials(), *bags).client_cert == "cert"


@pytest.mark.parametrize("first", ["", "x", "-1", "9"])
def test_unusable_first_unit_still_gives_credentials(first):
    bag = {**PUBLISHED.to_databag(), "first_unit": first}
    assert with_requirer(lambda cluster: cluster.credentials(), bag).client_cert == "cert"
