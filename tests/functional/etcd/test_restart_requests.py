"""The actions that request a rolling restart, on a real etcd."""

from __future__ import annotations

import access_site
import pytest
from cryptography import x509

from cluster.model.mode import Mode
from etcd.server import service
from hook.context.unit import Node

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
