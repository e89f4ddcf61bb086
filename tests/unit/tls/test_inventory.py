"""The listing of a unit's certificates and CAs."""

from __future__ import annotations

import pathlib
import time

import pytest

from cluster.analysis import wording
from etcd.admin import formatting
from tls import ca, certificate, inventory, renewal, store
from tls.ca import ClusterCAs, Usage

DAY = 86400.0


@pytest.fixture
def disk(tmp_path: pathlib.Path) -> store.Store:
    """Return a store like a unit's: two CAs, and one bundle that contains both."""
    cas, root = ClusterCAs.create("etcd"), store.Store(tmp_path, owner=None)
    both = certificate.bundle(cas.client.ca, cas.peer.ca)
    sans = ("10.0.0.1", "etcd-0", "127.0.0.1")
    for name, signer, usage, trusted in (
        ("peer", cas.peer, Usage.BOTH, cas.peer.ca),
        ("server", cas.client, Usage.BOTH, cas.client.ca),
        ("client", cas.client, Usage.CLIENT, both),
    ):
        pair = signer.sign("etcd-0", sans if name != "client" else (), usage)
        root.publish(name, pair.cert, pair.key, trusted)
    return root


def test_each_certificate_and_ca_is_listed_once(disk):
    found = inventory.read(disk)
    assert [each.name for each in found] == ["server", "peer", "client", "authority", "authority"]
    names = [each.details.subject for each in found]
    assert names[:3] == ["etcd-0"] * 3
    assert "client CA" in names[3] and "peer CA" in names[4]
    assert found[3].needed_by == "users of the CA bundle of server, client"
    assert found[4].needed_by == "users of the CA bundle of peer, client"


def test_records_have_usages_names_and_renewal(disk):
    now = time.time()
    server, _, client, client_ca, _ = inventory.records(inventory.read(disk), now)
    assert server["usages"] == ["server", "client"] and client["usages"] == ["client"]
    assert client_ca["usages"] == ["sign"] and client_ca["renewed"] == ""
    assert set(server["sans"]) == {"10.0.0.1", "etcd-0", "127.0.0.1"}
    assert server["issuer"] == client_ca["subject"] == client_ca["issuer"]
    assert server["days"] in (363, 364, 365) and client_ca["days"] > 3600
    facts = disk.load("server")
    assert server["renewed"] == wording.format_time(renewal.due_at(facts))


def test_rows_fill_every_column(disk):
    rows = inventory.rows(inventory.read(disk), time.time())
    assert {len(row) for row in rows} == {len(inventory.COLUMNS)}
    assert all(cell for row in rows for cell in row)


def test_table_fits_a_terminal(disk):
    table = formatting.format_table(
        inventory.COLUMNS, inventory.rows(inventory.read(disk), time.time())
    )
    assert max(map(len, table.splitlines())) <= 120


def test_expired_certificate_has_negative_days(disk):
    server = inventory.read(disk)[0]
    assert server.days(server.details.not_after + DAY / 2) == -1
    assert server.days(server.details.not_after - DAY / 2) == 0


def test_empty_store_lists_nothing(tmp_path):
    assert inventory.read(store.Store(tmp_path, owner=None)) == []


def test_facts_record_the_chain_validity(disk):
    facts, now = disk.load("server"), time.time()
    assert facts.chain_not_before < now
    assert facts.chain_not_after == pytest.approx(now + ca.CA_DAYS * DAY, abs=2 * DAY)
