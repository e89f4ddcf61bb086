"""The actions that request a rolling restart, on a real etcd."""

import access_site
import pytest
from cryptography import x509

from cluster.model.mode import Mode
from etcd.server import service
from hook.context.unit import Node
from relations.peer.relation import Peers

pytestmark = pytest.mark.slow


def test_restart_is_requested_after_the_crl_is_written(cluster, monkeypatch):
    site = access_site.Site(cluster, monkeypatch)
    requests = {}

    def record(folder, request):
        crl = x509.load_der_x509_crl((folder / "revoked.crl").read_bytes())
        if request:
            requests.setdefault(request, {f"{entry.serial_number:x}" for entry in crl})

    monkeypatch.setattr(service, "record_restart_request", record)
    site.issue("alice")
    site.hook()
    assert not requests

    results = site.action("revoke-client-certificate", common_name="alice")
    site.hook()
    assert list(requests.values()) == [{results["revoked"]}]

    monkeypatch.setattr(Node, "mode", Mode())  # The site has no generation record.
    site.action("restart")
    site.hook()
    site.hook()
    assert len(requests) == 2


def test_restart_is_requested_when_an_application_loses_keys(cluster, monkeypatch):
    site = access_site.Site(cluster, monkeypatch)
    requests = []
    monkeypatch.setattr(Peers, "request_restart", lambda _: requests.append(True))
    tls = site.issue("app")
    relation = site.request("/app/inner/", tls)
    site.settle()
    requests.clear()

    for prefix, expected in (("/app/", 0), ("/other/", 1)):
        site.request(prefix, tls, relation)
        site.settle()
        assert site.access(tls, f"{prefix}key") == "rw"
        assert len(requests) == expected

    site.unrelate(relation)
    site.settle()
    site.hook()
    assert len(requests) == 2, "the members still trust its certificate"
