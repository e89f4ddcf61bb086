"""The older protocol of the `certificates` relation, in which the CA generates the key."""

from __future__ import annotations

import datetime
import functools
import json

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from hypothesis import given, settings
from hypothesis import strategies as st
from ops import testing

from relations import certificates
from tls import certificate
from tls.ca import CA, Pair

NAME = "etcd-0-1a2b3c4d"
SANS = ["198.18.0.10", "etcd-0"]
State = certificates.RequestState


@functools.cache
def signer() -> CA:
    return CA.create("easyrsa")


@functools.cache
def pair() -> Pair:
    return signer().sign(NAME, SANS)


def older_certificate() -> bytes:
    """Return a certificate for the key of `pair` with an earlier start date."""
    current = x509.load_pem_x509_certificate(pair().cert)
    builder = x509.CertificateBuilder(
        current.issuer, current.subject, current.public_key(), x509.random_serial_number()
    )
    builder = builder.not_valid_before(current.not_valid_before_utc - datetime.timedelta(days=300))
    key = serialization.load_pem_private_key(signer().key, None)
    cert = builder.not_valid_after(current.not_valid_after_utc).sign(key, hashes.SHA256())
    return cert.public_bytes(serialization.Encoding.PEM)


def provider_databag(unit: str = "etcd_0") -> dict[str, str]:
    return {
        "ca": signer().cert.decode(),
        "client.cert": "x",
        "client.key": "x",
        f"{unit}.server.cert": "Certificate:\n    Data:\n" + pair().cert.decode(),
        f"{unit}.server.key": pair().key.decode(),
    }


def relation(requested: bool = True, **bags: dict[str, str]) -> testing.Relation:
    requirer = {"common_name": NAME, "sans": json.dumps(SANS)} if requested else {}
    remote = {int(name.removeprefix("u")): bag for name, bag in bags.items()}
    return testing.Relation(
        "certificates",
        remote_app_name="easyrsa",
        local_unit_data=requirer,
        remote_units_data=remote,
    )


def read_response(juju, *relations: testing.Relation) -> certificates.Response:
    with juju.hook(testing.State(relations=relations)) as charm:
        return certificates.Certificates(charm).response(NAME, SANS)


def test_missing_relation_is_reported_as_not_related(juju):
    with juju.hook(testing.State()) as charm:
        requirer = certificates.Certificates(charm)
        assert not requirer.related
        requirer.request(NAME, SANS)
        assert requirer.response(NAME, SANS).state is State.NOT_RELATED
        assert requirer.client_ca() == b""


def test_unit_waits_for_provider_without_application_name(juju):
    with juju.hook(testing.State(relations=[relation()])) as charm:
        # ops reports no application for a relation that is half removed.
        charm.model.relations["certificates"][0].app = None
        requirer = certificates.Certificates(charm)
        assert requirer.client_ca() == b""
        found = requirer.response(NAME, SANS)
    assert found.state is State.WAITING


def test_request_uses_the_older_protocol(juju):
    ca_relation = relation(requested=False)
    with juju.hook(testing.State(relations=[ca_relation])) as charm:
        requirer = certificates.Certificates(charm)
        assert requirer.response(NAME, SANS).state is State.WAITING
        requirer.request(NAME, ["etcd-0", "198.18.0.10", "etcd-0"])
        requirer.request(NAME, SANS)
    assert juju.bag(ca_relation) == {
        "unit_name": "etcd_0",
        "common_name": NAME,
        "certificate_name": NAME,
        "sans": '["198.18.0.10", "etcd-0"]',
    }


def test_changed_addresses_need_a_new_request(juju):
    ca_relation = relation(u0=provider_databag())
    with juju.hook(testing.State(relations=[ca_relation])) as charm:
        requirer = certificates.Certificates(charm)
        assert requirer.response(NAME, ["198.18.0.11"]).state is State.WAITING
        requirer.request(NAME, ["198.18.0.11"])
    assert juju.bag(ca_relation)["sans"] == '["198.18.0.11"]'


@pytest.mark.parametrize(
    "bag",
    [
        {},
        {"ca": "x"},
        {"ca": "x", "client.cert": "x", "client.key": "x"},
        provider_databag("etcd_1"),
        {key: value for key, value in provider_databag().items() if key != "etcd_0.server.key"},
        {key: value for key, value in provider_databag().items() if key != "ca"},
    ],
)
def test_unit_waits_for_incomplete_response(juju, bag):
    found = read_response(juju, relation(u0=bag))
    assert found.state is State.WAITING
    assert "easyrsa" in found.message


def test_unit_waits_for_ca_without_units(juju):
    assert read_response(juju, relation()).state is State.WAITING


@pytest.mark.parametrize(
    "bags", [{"u0": provider_databag()}, {"u0": {}, "u1": provider_databag(), "u2": {}}]
)
def test_response_is_read_from_any_ca_unit(juju, bags):
    found = read_response(juju, relation(**bags))
    assert found.state is State.READY
    assert (found.cert, found.key, found.ca) == (pair().cert, pair().key, signer().cert)
    assert certificate.check_pair(found.cert, found.key, found.ca, NAME, SANS)
    assert "PRIVATE" not in repr(found)


@pytest.mark.parametrize("later", [0, 1])
def test_newest_certificate_of_ca_units_wins(juju, later):
    """Vault's leader issues a new certificate while another Vault unit is down."""
    bags = [provider_databag(), provider_databag()]
    bags[1 - later]["etcd_0.server.cert"] = older_certificate().decode()
    found = read_response(
        juju, relation(u0=bags[0], u1=bags[1], u2={**provider_databag(), "ca": "garbage"})
    )
    assert (found.state, found.cert) == (State.READY, pair().cert)


def test_chain_is_added_to_trusted_cas(juju):
    root = CA.create("root")
    found = read_response(juju, relation(u0={**provider_databag(), "chain": root.cert.decode()}))
    assert found.ca == signer().cert + root.cert


@pytest.mark.parametrize(
    ("key", "what"),
    [
        ("etcd_0.server.cert", "the certificate is not PEM"),
        ("etcd_0.server.key", "the private key is not PEM"),
        ("ca", "the CA certificate is not PEM"),
    ],
)
@pytest.mark.parametrize("garbage", ["nonsense", "-----BEGIN"])
def test_invalid_pem_suggests_remove_relation(juju, key, what, garbage):
    found = read_response(juju, relation(u0={**provider_databag(), key: garbage}))
    assert found.state is State.FAILED
    assert what in found.message
    assert (found.remedy, found.remove_command) == (
        "fix easyrsa",
        "`juju remove-relation etcd easyrsa`",
    )


def test_malformed_ca_is_not_trusted(juju):
    malformed = "-----BEGIN CERTIFICATE-----\nMIIBB=AAA\n-----END CERTIFICATE-----"
    with juju.hook(
        testing.State(relations=[relation(u0={**provider_databag(), "ca": malformed})])
    ) as charm:
        requirer = certificates.Certificates(charm)
        assert requirer.response(NAME, SANS).state is State.FAILED
        assert requirer.client_ca() == b""


def test_ca_is_known_before_its_response(juju):
    with juju.hook(
        testing.State(relations=[relation(u0={}, u1={"ca": signer().cert.decode()})])
    ) as charm:
        assert certificates.Certificates(charm).client_ca() == signer().cert


def test_broken_relation_is_not_related(juju):
    ca_relation = relation(u0=provider_databag())
    context = juju.context
    with context(
        context.on.relation_broken(ca_relation), testing.State(relations=[ca_relation])
    ) as manager:
        requirer = certificates.Certificates(manager.charm)
        assert not requirer.related
        requirer.request(NAME, SANS)
        assert requirer.response(NAME, SANS).state is State.NOT_RELATED


@settings(max_examples=1000, deadline=None)
@given(
    application=st.text("abz019-", min_size=1, max_size=90).map("a".__add__),
    number=st.integers(0, 10**6),
    uuid=st.uuids().map(str),
)
def test_common_name_is_short_valid_file_name(application, number, uuid):
    name = certificates.common_name(application, f"{application}/{number}", uuid)
    assert len(name) <= 64
    assert name.endswith(f"-{number}-{uuid[:8]}")
    assert not set(name) & set("/ \n'\"")
    assert name == f"{application[: len(name) - len(f'-{number}-{uuid[:8]}')]}-{number}-{uuid[:8]}"
