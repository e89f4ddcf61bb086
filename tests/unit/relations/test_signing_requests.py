"""The newer protocol of the `certificates` relation, in which the unit keeps its private key."""

from __future__ import annotations

import datetime
import json
import pathlib

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from hypothesis import given, settings
from hypothesis import strategies as st
from ops import testing

from hook.migration import machine_state
from relations import certificates
from support.any_record import replace
from tls import certificate, csr
from tls.ca import KeyType

NAME = "etcd-0-1a2b3c4d"
SANS = ["198.18.0.10", "2001:db8::10", "etcd-0"]
State = certificates.RequestState


class Authority:
    """A CA that signs requests with an intermediate, like providers of the newer protocol."""

    def __init__(self) -> None:
        self.root_key, self.key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
        self.root = self._sign("root", "root", self.root_key.public_key(), self.root_key, True)
        self.ca = self._sign("middle", "root", self.key.public_key(), self.root_key, True)

    def _sign(self, subject, issuer, public, key, ca, sans=None) -> bytes:
        now = datetime.datetime.now(datetime.UTC)
        builder = (
            x509.CertificateBuilder()
            .subject_name(x509.Name.from_rfc4514_string(f"CN={subject}"))
            .issuer_name(x509.Name.from_rfc4514_string(f"CN={issuer}"))
            .public_key(public)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now)
            .not_valid_after(now + datetime.timedelta(days=90))
            .add_extension(x509.BasicConstraints(ca, None), critical=True)
        )
        if sans is not None:
            builder = builder.add_extension(sans, critical=False)
        return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    def respond(self, csr: bytes, **more: object) -> dict[str, object]:
        parsed = x509.load_pem_x509_csr(csr)
        assert parsed.is_signature_valid
        sans = parsed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        name = parsed.subject.rfc4514_string().removeprefix("CN=")
        leaf = self._sign(name, "middle", parsed.public_key(), self.key, False, sans).decode()
        return {
            "certificate_signing_request": csr.decode().strip(),
            "certificate": leaf.strip(),
            "ca": self.ca.decode().strip(),
            "chain": [leaf.strip(), self.ca.decode().strip(), self.root.decode().strip()],
            **more,
        }


AUTHORITY = Authority()
REQUEST = csr.make(NAME, SANS)


def relation(*entries: object, raw: str | None = None, **arguments) -> testing.Relation:
    text = json.dumps(entries) if raw is None else raw
    return testing.Relation(
        "certificates",
        remote_app_name="vault",
        local_unit_data={
            "common_name": NAME,
            "sans": json.dumps(certificate.normalize_sans(SANS)),
        },
        remote_app_data={"certificates": text} if text else {},
        **arguments,
    )


def read_response(juju, ca_relation: testing.Relation) -> certificates.Response:
    with juju.hook(testing.State(relations=[ca_relation])) as charm:
        return certificates.Certificates(charm).response(NAME, SANS, REQUEST)


def test_request_uses_both_protocols(juju):
    ca_relation = relation(raw="")
    with juju.hook(testing.State(relations=[ca_relation])) as charm:
        ours = certificates.Certificates(charm)
        ours.request(NAME, SANS, csr.make(NAME, SANS))
        ours.request(NAME, SANS, REQUEST)
    bag = juju.bag(ca_relation)
    assert json.loads(bag["certificate_signing_requests"]) == [
        {"certificate_signing_request": REQUEST.csr.decode().strip(), "ca": False}
    ]
    assert bag["common_name"] == NAME
    assert "PRIVATE" not in str(bag)


def test_signed_certificate_is_accepted(juju):
    other = AUTHORITY.respond(csr.make("etcd-1", SANS).csr)
    found = read_response(juju, relation(other, AUTHORITY.respond(REQUEST.csr)))
    assert found.state is State.READY
    assert found.key == REQUEST.key
    certificate.check_pair(found.cert, found.key, found.ca, NAME, SANS)


def test_ca_is_read_from_response_to_another_unit(juju):
    other = AUTHORITY.respond(csr.make("etcd-1", SANS).csr)
    ca_relation = relation(other)
    assert read_response(juju, ca_relation).state is State.WAITING
    with juju.hook(testing.State(relations=[ca_relation])) as charm:
        trusted = certificates.Certificates(charm).client_ca()
    assert AUTHORITY.ca in trusted


def test_revoked_certificate_waits_for_reissue(juju):
    revoked = AUTHORITY.respond(REQUEST.csr, revoked=True)
    found = read_response(juju, relation(revoked))
    assert found.state is State.WAITING
    assert "revoked" in found.message
    assert (
        read_response(juju, relation(revoked, AUTHORITY.respond(REQUEST.csr))).state is State.READY
    )


def error(csr: bytes, code: int, **more: str) -> dict[str, object]:
    """Return an error entry in the format of the tls-certificates library."""
    details = {"code": code, "name": "DOMAIN_NOT_ALLOWED", "message": "etcd-0 is no name of ours"}
    return {"csr": csr.decode(), "error": {**details, **more}}


def deny(juju, *errors: object, responses: tuple[object, ...] = (), raw: str = ""):
    """Return the response when the CA publishes these errors and certificates."""
    ca_relation = relation(*responses)
    bag = {**ca_relation.remote_app_data, "request_errors": raw or json.dumps(errors)}
    return read_response(juju, replace(ca_relation, remote_app_data=bag))


@pytest.mark.parametrize("code", [101, 102, 103, 999, 0])
def test_denied_request_gives_reason_and_remedy(juju, code):
    found = deny(juju, error(REQUEST.csr, code))
    assert found.state is State.FAILED
    assert "vault" in found.message and "etcd-0 is no name of ours" in found.message
    assert "198.18.0.10, 2001:db8::10, etcd-0" in found.remedy


def test_unit_waits_for_unavailable_ca_server(juju):
    found = deny(juju, error(REQUEST.csr, 201, message="", reason="no route to the server"))
    assert found.state is State.WAITING
    assert "no route to the server" in found.message


def test_error_of_another_request_is_ignored(juju):
    other = csr.make("etcd-1", SANS).csr
    assert deny(juju, error(other, 102)) == deny(juju)
    assert deny(juju).state is State.WAITING


def test_certificate_is_used_despite_older_error(juju):
    found = deny(juju, error(REQUEST.csr, 102), responses=(AUTHORITY.respond(REQUEST.csr),))
    assert found.state is State.READY


def test_denial_reason_is_sanitized(juju):
    found = deny(juju, error(REQUEST.csr, 999, message="\x1b[2J\n" + "a" * 5000, reason="\0"))
    assert found.message.isprintable() and len(found.message) < 400


@pytest.mark.parametrize(
    "raw",
    ["[", "{}", "7", "[" * 100_000, '[7, null, "x", {}, {"csr": 7}, {"csr": null, "error": 7}]'],
)
def test_malformed_error_list_is_ignored(juju, raw):
    assert deny(juju, raw=raw).state is State.WAITING


@pytest.mark.parametrize("details", [None, 7, [], "x", {}, {"code": []}, {"message": {"a": 1}}])
def test_error_without_reason_has_clean_message(juju, details):
    found = deny(juju, {"csr": REQUEST.csr.decode(), "error": details})
    assert found.message.isprintable()
    assert "None" not in found.message
    assert found.state is (State.FAILED if isinstance(details, dict) else State.WAITING)


@pytest.mark.parametrize("key", ["certificate", "ca"])
def test_invalid_pem_fails_the_request(juju, key):
    assert (
        read_response(juju, relation(AUTHORITY.respond(REQUEST.csr, **{key: "x"}))).state
        is State.FAILED
    )


@settings(max_examples=1000, deadline=None)
@given(
    text=st.text(max_size=30)
    | st.recursive(
        st.none() | st.integers() | st.text(max_size=5),
        lambda inner: (
            st.lists(inner, max_size=3)
            | st.dictionaries(st.sampled_from(["certificate", "ca", "chain", "revoked"]), inner)
        ),
    ).map(json.dumps)
)
def test_any_databag_is_read_without_crash(text):
    for entry in certificates._entries(text):
        cert, ca = certificates._chain(entry)
        assert isinstance(cert, bytes)
        assert isinstance(ca, bytes)


def test_unit_waits_for_older_provider_without_certificate(juju):
    found = read_response(juju, relation(raw="", remote_units_data={0: {"ca": "x"}}))
    assert found.state is State.WAITING


def test_request_is_kept_for_the_same_names(tmp_path):
    ours = csr.Requests(tmp_path / "tls" / "request.json")
    first = ours.ensure(NAME, SANS)
    assert ours.ensure(NAME, SANS[::-1]) == first
    assert ours.ensure(NAME, SANS[:1]) != first
    assert (tmp_path / "tls" / "request.json").stat().st_mode & 0o777 == 0o600
    assert "PRIVATE" not in repr(first)


def test_request_with_already_used_key_is_replaced_once(tmp_path):
    ours = csr.Requests(tmp_path / "request.json")
    first = ours.ensure(NAME, SANS)
    second = ours.ensure(NAME, SANS, spent=first.key)
    assert second != first
    assert ours.ensure(NAME, SANS, spent=first.key) == second


@pytest.mark.parametrize("text", ["", "{", "[]", "3", '{"for": 1}'])
def test_damaged_request_file_is_replaced(tmp_path, text):
    path = pathlib.Path(tmp_path / "request.json")
    path.write_text(text)
    ours = csr.Requests(path)
    assert ours.ensure(NAME, SANS) == ours.ensure(NAME, SANS)


def key_type(request: csr.SigningRequest) -> KeyType:
    key = x509.load_pem_x509_csr(request.csr).public_key()
    return KeyType.RSA if isinstance(key, rsa.RSAPublicKey) else KeyType.EC


def test_request_is_rsa_until_another_type_is_chosen(tmp_path):
    requests = csr.Requests(tmp_path / "request.json")
    assert key_type(requests.ensure(NAME, SANS)) is KeyType.RSA
    for wanted in (KeyType.EC, KeyType.RSA):
        request = requests.ensure(NAME, SANS, key_type=wanted)
        assert key_type(request) is wanted
        assert requests.ensure(NAME, SANS, key_type=wanted) == request


@pytest.mark.parametrize("signed", [True, False])
def test_request_of_earlier_revision_is_kept_only_if_signed(juju, tmp_path, monkeypatch, signed):
    old = csr.make(NAME, SANS, KeyType.EC)
    names = [NAME, list(certificate.normalize_sans(SANS))]
    path = tmp_path / "request.json"
    path.write_text(json.dumps({"for": names, "csr": old.csr.decode(), "key": old.key.decode()}))
    monkeypatch.setattr(csr.FILE, "path", path)
    responses = {"certificates": json.dumps([AUTHORITY.respond(old.csr)] if signed else [])}
    state = testing.State(relations=[testing.Relation("certificates", remote_app_data=responses)])
    with juju.hook(state) as charm:
        machine_state.keep_signed_request(
            certificates.Certificates(charm).has_signed, lambda: "rsa"
        )
    request = csr.Requests(path).ensure(NAME, SANS)
    renewed = csr.Requests(path).ensure(NAME, SANS, old.key)
    assert (request == old) is signed
    assert key_type(renewed) is KeyType.RSA
