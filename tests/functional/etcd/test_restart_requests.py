"""The changes that request a restart, or the end of a client's connections, on a real etcd."""

import access_site
import pytest

from cluster.model.mode import Mode
from etcd.server import service
from hook.certificates import cutoffs
from hook.context.unit import Node

pytestmark = pytest.mark.slow


@pytest.fixture
def cut_off(monkeypatch) -> list[int | None]:
    """The relation of each cutoff that the leader requests."""
    requests = []
    monkeypatch.setattr(cutoffs, "request", lambda _, relation: requests.append(relation))
    return requests


def test_restart_action_makes_one_request(cluster, monkeypatch):
    site = access_site.Site(cluster, monkeypatch)
    requests = set()
    monkeypatch.setattr(service, "record_restart_request", lambda _, each: requests.add(each))
    monkeypatch.setattr(Node, "mode", Mode())  # The site has no generation record.
    site.action("restart")
    site.hook()
    site.hook()
    assert len(requests - {""}) == 1


def test_revoked_certificate_is_cut_off_on_every_machine(cluster, monkeypatch, cut_off):
    site = access_site.Site(cluster, monkeypatch)
    site.issue("alice")
    site.hook()
    assert not cut_off
    site.action("revoke-client-certificate", common_name="alice")
    site.hook()
    assert cut_off == [None]


@pytest.mark.parametrize("issued", [True, False], ids=["issued by the charm", "its own"])
def test_application_is_cut_off_when_it_loses_keys(cluster, monkeypatch, cut_off, issued):
    site = access_site.Site(cluster, monkeypatch)
    tls = site.issue("app") if issued else site.certificate("app")
    relation = site.request("/app/inner/", tls)
    site.settle()
    cut_off.clear()

    for prefix, expected in (("/app/", 0), ("/other/", 1)):
        site.request(prefix, tls, relation)
        site.settle()
        assert site.access(tls, f"{prefix}key") == "rw"
        assert cut_off == [relation] * expected

    site.unrelate(relation)
    site.settle()
    site.hook()
    assert cut_off == [relation] * 2
