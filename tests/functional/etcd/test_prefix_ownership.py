"""A related application asks for a prefix that already holds keys, on a real etcd."""

import access_site
import pytest

from cluster.access.model import AccessRecord, Refusal
from hook.access import record
from support.any_record import replace

pytestmark = pytest.mark.slow


@pytest.fixture
def site(cluster, monkeypatch) -> access_site.Site:
    return access_site.Site(cluster, monkeypatch)


def relate(site: access_site.Site, application: str, prefix: str, tls) -> int:
    relation = site.request(prefix, tls)
    site.relate(replace(site.state.get_relation(relation), remote_app_name=application))
    site.settle()
    return relation


def test_keys_of_another_client_need_consent(site):
    site.cluster.etcdctl("put", "/service/leader", "patroni")
    tls = site.certificate("app")
    relation = relate(site, "app", "/service/", tls)
    assert site.codes(relation) == [Refusal.PREFIX]
    assert site.access(tls, "/service/leader") == "untrusted"
    assert "shared-prefixes" in site.status.problem.message

    site.configure(**{"shared-prefixes": "/service/"})
    assert site.access(tls, "/service/leader") == "rw"
    site.configure()
    assert site.access(tls, "/service/leader") == "rw" and site.status.problem is None


def test_keys_stay_their_applications_after_its_relation(site):
    tls = site.certificate("app")
    relation = relate(site, "app", "/app/inner/", tls)
    assert site.access(tls, "/app/inner/key") == "rw"
    site.request("/app/", tls, relation)
    site.settle()
    assert site.access(tls, "/app/key") == "rw"

    site.cluster.etcdctl("put", "/app0", "of another client")
    site.request("/app", tls, relation)
    site.settle()
    assert site.codes(relation) == [Refusal.PREFIX] and site.access(tls, "/app/key") == "rw"
    site.unrelate(relation)
    site.settle()

    other = relate(site, "other", "/app/", site.certificate("app"))
    assert site.codes(other) == [Refusal.PREFIX]
    site.unrelate(other)
    renamed = site.certificate("renamed")
    relate(site, "app", "/app/", renamed)
    assert site.access(renamed, "/app/key") == "rw"


def test_application_gets_its_keys_in_restored_data(site, monkeypatch):
    tls = site.certificate("app")
    relation = relate(site, "app", "/app/", tls)
    assert site.access(tls, "/app/key") == "rw"
    site.unrelate(relation)
    with monkeypatch.context() as patch:  # A new deployment has only what is in etcd.
        patch.setattr(record, "read_record", lambda _: AccessRecord())
        site.hook()
    site.settle()
    assert "app" not in site.users()

    other = relate(site, "other", "/app/", site.certificate("other"))
    assert site.codes(other) == [Refusal.PREFIX]
    site.unrelate(other)
    relate(site, "app", "/app/", tls)
    assert site.access(tls, "/app/key") == "rw"
