"""The `etcd-client` endpoint, on a real etcd."""

import json
import subprocess
import uuid

import access_site
import ops
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from ops import testing

from cluster.access.model import Refusal
from etcd.server import service
from functional import minors
from tls import ca
from tls.ca import CA

pytestmark = pytest.mark.slow


@pytest.fixture
def site(cluster, monkeypatch):
    return access_site.Site(cluster, monkeypatch)


def username(site, relation):
    return site.secret(site.databag(relation)["secret-user"])["username"]


def test_clients_are_limited_to_their_prefix(site):
    signer = CA.create("shared CA")
    first, second = site.certificate("first", signer), site.certificate("second", signer)
    one, two = site.request("/first/", first), site.request("/second/", second)
    site.hook()
    assert site.databag(one) == {}
    site.settle()
    assert site.restarts == 1
    assert (username(site, one), username(site, two)) == ("first", "second")
    assert site.databag(one)["endpoints"] == site.urls[0].removeprefix("https://")
    assert [site.access(first, key) for key in ("/first/a", "/second/a")] == ["rw", "denied"]
    assert site.access(site.certificate("root", signer), "/first/a") == "untrusted"

    site.unrelate(one)
    site.hook()
    assert site.access(first, "/first/a") == "denied"
    site.settle()
    assert site.access(first, "/first/a") == "untrusted"
    assert site.access(second, "/second/a") == "rw"
    assert (site.users(), site.roles()) == ({"root", "second"}, {"root", "etcd-charm:second"})
    assert not [each for each in site.state.secrets if f".{one}." in (each.label or "")]


def test_already_trusted_client_certificate_needs_no_restart(site):
    tls = site.issue("app")
    relation = site.request("/app/", tls)
    site.settle()
    assert (site.restarts, username(site, relation)) == (0, "app")
    assert [site.access(tls, key) for key in ("/app/a", "/other")] == ["rw", "denied"]
    site.unrelate(relation)
    site.settle()
    site.hook()
    assert site.access(tls, "/app/a") == "denied"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["app", "renamed"])
def test_old_certificate_works_until_overlap_ends_after_renewal(site, name):
    old, new = site.certificate("app"), site.certificate(name)
    relation = site.request("/app/", old)
    site.settle()
    uri = site.databag(relation)["secret-user"]
    before = site.secret(uri)
    site.request("/app/", new, relation)
    site.hook()
    assert site.secret(uri) == before and site.access(old, "/app/a") == "rw"
    site.settle()
    assert site.secret(uri) != before and username(site, relation) == name
    assert site.access(old, "/app/a") == site.access(new, "/app/a") == "rw"
    site.configure(**{"authority-overlap": "0"})
    assert (site.access(old, "/app/a"), site.access(new, "/app/a")) == ("untrusted", "rw")
    assert site.users() == {"root", name}


def test_certificate_signed_by_pinned_client_certificate_is_rejected(site):
    tls = site.certificate("app")
    site.request("/app/", tls)
    site.settle()
    forged = CA(tls.cert.read_bytes(), tls.key.read_bytes()).sign("root")
    chain = site.files(forged.cert + tls.cert.read_bytes(), forged.key)
    assert site.access(chain, "/app/a") == "untrusted"


def test_go_client_offers_pinned_certificate(site):
    """Go offers a certificate only if the server names its issuer. rclone is such a client."""
    tls = site.certificate("app")
    site.request("/app/", tls)
    site.settle()
    files = (f"--ca-cert={tls.ca}", f"--client-cert={tls.cert}", f"--client-key={tls.key}")
    rclone = minors.BUILD / "rclone-debian" / "rclone"
    command = [rclone, "copyurl", "--stdout", "--retries=1", *files, f"{site.urls[0]}/version"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, env={})
    assert "etcdserver" in done.stdout, done.stderr


def test_certificate_that_go_cannot_parse_is_rejected(site):
    """If the charm added it to etcd's trusted certificates, no member could start."""
    key, model = ca.new_key(ca.KeyType.EC), CA.create("dates")
    dates = x509.load_pem_x509_certificate(model.cert)
    uri = x509.UniformResourceIdentifier("http://a..b/%zz")
    cert = (
        x509.CertificateBuilder()
        .subject_name(ca.subject("app"))
        .issuer_name(ca.subject("app"))
        .public_key(key.public_key())
        .serial_number(7)
        .not_valid_before(dates.not_valid_before_utc)
        .not_valid_after(dates.not_valid_after_utc)
        .add_extension(x509.SubjectAlternativeName([uri]), critical=False)
        .sign(key, hashes.SHA256())
    )
    tls = site.files(cert.public_bytes(serialization.Encoding.PEM), ca.key_pem(key))
    bad, good = site.request("/bad/", tls), site.request("/good/", site.certificate("good"))
    site.settle()
    assert (site.codes(bad), username(site, good)) == ([Refusal.CERTIFICATE], "good")
    assert site.status.problem.reason == "client-access"
    assert site.users() == {"root", "good"}


def test_relation_being_removed_causes_no_hook_error(site, monkeypatch):
    def grant(*_, **__):
        raise ops.ModelError("ERROR relation app:etcd-client etcd:etcd-client is not alive")

    monkeypatch.setattr(ops.Secret, "grant", grant)
    relation = site.request("/app/", site.certificate("app"))
    site.settle()
    site.unrelate(relation)
    site.hook()
    assert site.users() == {"root"}
    assert not [each for each in site.state.secrets if "etcd-client" in (each.label or "")]


def request_v1(site, prefixes):
    """Relate with one version 1 request for each prefix, and return the ID and certificates."""
    clients = {prefix: site.certificate(prefix.strip("/")) for prefix in prefixes}
    secrets = [testing.Secret({"mtls-cert": tls.cert.read_text()}) for tls in clients.values()]
    requests = [
        {"resource": prefix, "request-id": f"{n:016x}", "salt": "s" * 16, "secret-mtls": secret.id}
        for n, (prefix, secret) in enumerate(zip(prefixes, secrets, strict=True))
    ]
    data = {"version": "v1", "requests": json.dumps(requests)}
    return site.relate(testing.Relation("etcd-client", remote_app_data=data), *secrets), clients


def test_interface_version_1_answers_each_request(site):
    relation, clients = request_v1(site, ["/a/", "/b/"])
    site.settle()
    bag = site.databag(relation)
    answers = {each["resource"]: each for each in json.loads(bag["requests"])}
    assert set(json.loads(bag["data"])) == {each["request-id"] for each in answers.values()}
    for prefix, other in (("/a/", "/b/"), ("/b/", "/a/")):
        assert site.secret(answers[prefix]["secret-user"])["username"] == prefix.strip("/")
        assert "CERTIFICATE" in site.secret(answers[prefix]["secret-tls"])["tls-ca"]
        assert [site.access(clients[prefix], key) for key in (prefix, other)] == ["rw", "denied"]


def test_name_or_prefix_already_in_use_is_rejected(site):
    site.request("/app/", site.certificate("app"))
    site.settle()
    requests = (("/x/", "root"), ("/y/", "app"), ("/app/inner/", "other"), ("/", "third"))
    relations = [site.request(prefix, site.certificate(name)) for prefix, name in requests]
    site.hook()
    taken, overlaps = [Refusal.USER_TAKEN], [Refusal.PREFIX]
    assert [site.codes(each) for each in relations] == [taken, taken, overlaps, overlaps]
    assert site.users() == {"root", "app"}


def test_interface_version_0_is_rejected_across_models(site):
    relation = testing.Relation(
        "etcd-client", remote_app_data={"prefix": "/app/"}, remote_model_uuid=str(uuid.uuid4())
    )
    site.relate(relation)
    site.settle()
    assert site.codes(relation.id) == [Refusal.CERTIFICATE]
    assert "version 0 of the interface cannot work across models" in site.status.problem.message


def test_root_prefix_can_be_shared_if_listed_in_shared_prefixes(site):
    first, second = site.issue("first"), site.issue("second")
    one, two = site.request("/", first), site.request("/", second)
    site.settle()
    assert site.codes(two) == [Refusal.PREFIX]
    assert "shared-prefixes" in site.status.problem.message

    site.configure(**{"shared-prefixes": "/locks/, /"})
    assert site.status.problem is None
    keys = ("/a", "/z", "/etcd-charm/keeper", "other")
    assert [site.access(first, key) for key in keys] == ["rw", "rw", "r", "denied"]
    flags = (f"--cert={second.cert}", f"--key={second.key}", f"--cacert={second.ca}")
    etcdctl = [service.binary("etcdctl"), f"--endpoints={site.urls[0]}", *flags]
    listing = subprocess.check_output([*etcdctl, "get", "--prefix", "/"], env={}, timeout=60)
    assert listing.split() == [b"/a", b"value", b"/z", b"value"]

    site.unrelate(one)
    site.configure()
    assert [site.access(tls, "/a") for tls in (first, second)] == ["denied", "rw"]
    assert "'/' is still shared" in site.status.problem.message
