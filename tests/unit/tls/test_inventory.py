"""The listing of a unit's certificates and CAs."""

from __future__ import annotations

import pathlib
import time

import pytest

from cluster.analysis import wording
from commands.security import certificates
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
    found = inventory.read(disk, time.time())
    listed = [each["name"] for each in found]
    assert listed == [
        "server",
        "peer",
        "client",
        "authority",
        "authority",
    ]
    names = [each["subject"] for each in found]
    assert names[:3] == ["etcd-0"] * 3
    assert "client CA" in names[3] and "peer CA" in names[4]
    assert found[3]["needed-by"] == "users of the CA bundle of server, client"
    assert found[4]["needed-by"] == "users of the CA bundle of peer, client"


def test_records_have_usages_names_and_renewal(disk):
    now = time.time()
    server, _, client, client_ca, _ = inventory.read(disk, now)
    assert server["usages"] == ["server", "client"] and client["usages"] == ["client"]
    assert client_ca["usages"] == ["sign"] and client_ca["renewed"] == ""
    assert set(server["sans"]) == {"10.0.0.1", "etcd-0", "127.0.0.1"}
    assert server["issuer"] == client_ca["subject"] == client_ca["issuer"]
    assert server["days"] in (363, 364, 365) and client_ca["days"] > 3600
    facts = disk.load("server")
    assert server["renewed"] == wording.format_time(renewal.due_at(facts))


def test_table_fills_every_cell_and_fits_a_terminal(disk):
    lines = certificates.list_certificates(disk).text.splitlines()
    assert max(map(len, lines)) <= 120
    rows = [line.strip("|").split("|") for line in lines if line.startswith("|")]
    assert len(rows) == 6 and all(cell.strip() for row in rows for cell in row)


def test_expired_certificate_has_negative_days(disk):
    expiry = disk.load("server").not_after
    assert inventory.read(disk, expiry + DAY / 2)[0]["days"] == -1
    assert inventory.read(disk, expiry - DAY / 2)[0]["days"] == 0


def test_empty_store_lists_nothing(tmp_path):
    assert inventory.read(store.Store(tmp_path, owner=None), time.time()) == []


def test_facts_record_the_chain_validity(disk):
    facts, now = disk.load("server"), time.time()
    assert facts.chain_not_before < now
    assert facts.chain_not_after == pytest.approx(now + ca.CA_DAYS * DAY, abs=2 * DAY)
