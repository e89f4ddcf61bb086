"""The cluster's own CAs, one for peers and one for clients, kept in one Juju secret.

A CA that nears its expiry is renewed: it gets a new certificate with the same key and name. Either
certificate verifies everything that the CA signs, so a client that read the CA long ago keeps
working until its copy expires. Only an operator starts a rotation, which replaces the key.

When the peer CA is rotated, the old CA signs the new CA's public key. The result is a link
certificate ("new with old" in RFC 4210, section 4.4). Peers present the link certificates after
their own certificate.

A machine that was cut off before the rotation trusts only an old CA. The link certificates let
that machine verify a current peer. It can then learn that the cluster was restored or recovered
without it, and stop its etcd (`keeper.fencing`). A link works in one direction only: it does not
make current members trust anything that an old CA signed.

Every CA here has a path length of 0. That forbids intermediate CAs, unless the intermediate has
the same name as its issuer (RFC 5280, section 4.2.1.9). A new peer CA therefore keeps the name of
the CA that it replaces.

A drill has production's client CA, so that production's clients can verify it and log in. It must
issue nothing with which a client could log in to production. So that CA signs only certificates
for servers there, and a second CA, `CA.drill`, signs those of clients.
"""

from __future__ import annotations

import datetime
import enum
import hashlib
import ipaddress
import json
import re
import secrets
import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import records
from cluster.model import rotation_record
from cluster.model.rotation_record import Rotation, RotationStage, short_fingerprint
from machine import codec, untrusted
from tls import certificate

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes

CA_DAYS = 3650
CA_RENEW_DAYS = 730
"""A CA is renewed when it has fewer days left."""
LEAF_DAYS = 365
MAX_LINKS = 8
"""How many certificates that link an old peer CA to its successor are kept.

Go checks at most 100 signatures per handshake. All links have the same name, so Go tries each link
against every other link. That takes about 50 checks for eight links.
"""
ROTATION = codec.Codec(
    Rotation, {"domain": codec.Form(re.compile("|".join(rotation_record.DOMAINS)))}
)
"""The stored form of a rotation record, in the secret and in the databag."""
SKEW = datetime.timedelta(hours=24)
"""Certificates are backdated by this much, because the clocks of machines differ."""
CA_SKEW = datetime.timedelta(days=90)
"""A new CA is backdated by this much, in case the leader's clock is ahead.

Once that clock is corrected, a unit replaces its certificates. Nothing replaces a CA.
"""


class KeyType(enum.Enum):
    """The algorithm of a private key."""

    EC = "ec"  # P-256
    RSA = "rsa"


class Usage(enum.Enum):
    """What a certificate may be used for."""

    CLIENT = "client"
    SERVER = "server"
    BOTH = "both"  # for peers, and for servers: etcd's HTTP gateway connects to etcd as a client


class Pair(records.Redacted, frozen=True):
    """A PEM certificate and its unencrypted PEM private key."""

    REDACTED = ("key",)

    cert: bytes
    key: bytes


class CA(records.Redacted, frozen=True):
    """A CA with its private key.

    Attributes:
        cert: the PEM certificate of the CA that currently signs.
        key: its PEM private key. That of the cluster's own CAs is EC P-256.
        trust: the PEM certificates of the other trusted CAs, during a rotation or in a drill.
        rotation: the progress of the rotation, or None if there is none.
        successor: the new CA, until it starts to sign the members' certificates.
        links: the PEM link certificates from earlier CAs to this CA, newest first.
        earlier: the PEM certificates that a trusted CA had before its renewals, oldest first.
        drill: in a drill, the CA that signs client certificates. `trust` has its certificate.
    """

    REDACTED = ("key",)

    cert: bytes
    key: bytes
    trust: bytes = b""
    rotation: Rotation | None = None
    successor: Pair | None = None
    links: bytes = b""
    earlier: bytes = b""
    drill: Pair | None = None

    @property
    def ca(self) -> bytes:
        """The PEM bundle of all trusted CAs.

        The bundle is sorted, so that it stays the same when another CA takes over signing. Any
        change to the bundle restarts the members.
        """
        return b"".join(sorted(certificate.split(certificate.bundle(self.cert, self.trust))))

    @property
    def copies(self) -> bytes:
        """The PEM of the trusted CAs, including their certificates from before any renewal."""
        return self.ca + self.earlier

    @property
    def first_fingerprint(self) -> str:
        """The `fingerprint` that the signing CA had at first. A renewal does not change it."""
        first, *_ = every = certificate.load_all(self.earlier + self.cert, "the CA")
        same = first.public_key() == every[-1].public_key()
        return certificate.fingerprint(self.earlier + self.cert if same else self.cert)

    def renewed(self, now: float) -> CA:
        """Return this CA with a later expiry, or unchanged if it is not due or is being rotated.

        The start of its validity stays, so the result is valid even if this clock is ahead.
        """
        (old,) = certificate.load_all(self.cert, "the CA")
        if self.rotation or not is_due(old.not_valid_after_utc.timestamp(), now):
            return self
        end = datetime.datetime.fromtimestamp(int(now + CA_DAYS * certificate.DAY), datetime.UTC)
        name = old.subject
        period = (old.not_valid_before_utc, end)
        extensions = [(each.value, each.critical) for each in old.extensions]
        key = self.signing_key()
        cert = build_certificate(name, name, key.public_key(), period, extensions, key)
        return structs.replace(self, cert=cert, earlier=self.earlier + self.cert)

    def with_links(self, cert: bytes) -> bytes:
        """Return the first certificate in `cert`, followed by this CA's link certificates."""
        return certificate.split(cert)[0] + self.links

    @property
    def client_signer(self) -> CA:
        """The CA that signs client certificates.

        During a rotation, this is the new CA as soon as every member trusts the new CA.
        """
        clients_migrating = (
            self.rotation is not None and self.rotation.stage is RotationStage.MIGRATE_CLIENTS
        )
        signer = (self.successor if clients_migrating else None) or self.drill
        return CA(signer.cert, signer.key) if signer else self

    def for_drill(self, own: Pair) -> CA:
        """Return this CA as a drill uses it, with `own` as the signer of client certificates.

        A rotation stays where it is, with both CAs trusted, because its new CA is production's.
        """
        trust = certificate.bundle(self.trust, own.cert)
        return structs.replace(self, trust=trust, rotation=None, successor=None, drill=own)

    def rotated(
        self,
        domain: str,
        done: RotationStage | None,
        common_name: str,
        now: float,
        *,
        again: bool = False,
    ) -> CA:
        """Return this CA with its rotation started or advanced by one stage.

        The CA is returned unchanged if `done` is not the rotation's current stage.

        Args:
            domain: `peer` if this is the peer CA, or `client` if it is the client CA.
            done: the stage that has finished, or None to start a rotation.
            common_name: the name of a new client CA. A new peer CA keeps the name of the old one.
            now: Unix seconds.
            again: stay in the stage `done`, and reset its start time to `now`.
        """
        if done is not (self.rotation and self.rotation.stage):
            return self
        if self.rotation is None:
            new = CA.create(self._common_name() if domain == rotation_record.PEER else common_name)
            old_id, new_id = (short_fingerprint(each.fingerprint) for each in (self, new))
            record = Rotation(domain, old_id, new_id, since=now)
            successor = Pair(new.cert, new.key)
            trust = self.trust + new.cert
            return structs.replace(self, trust=trust, rotation=record, successor=successor)
        if again:
            return structs.replace(self, rotation=structs.replace(self.rotation, since=now))
        after = self.rotation.next_stage(now)
        if after is None:
            return CA(self.cert, self.key, links=self.links)
        if after.stage is RotationStage.PRESENT and self.successor is not None:
            links = self._links_to(self.successor.cert) if domain == rotation_record.PEER else b""
            successor = self.successor
            trust = self.cert + certificate.without(self.trust, successor.cert)
            return CA(successor.cert, successor.key, trust, after, None, links, self.earlier)
        if after.stage is RotationStage.FORGET:
            return structs.replace(self, trust=b"", earlier=b"", rotation=after)
        return structs.replace(self, rotation=after)

    def _common_name(self) -> str:
        return certificate.common_name_of(certificate.load_all(self.cert, "the CA")[0].subject)

    def signing_key(self) -> ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey:
        """Return the parsed private key."""
        from cryptography.hazmat.primitives import serialization
        from cryptography.hazmat.primitives.asymmetric import ec, rsa

        key = serialization.load_pem_private_key(self.key, password=None)
        if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
            raise ValueError("the CA's key is neither an elliptic curve key nor an RSA key")
        return key

    def _links_to(self, successor: bytes) -> bytes:
        """Sign the next CA's public key with this CA, producing a link certificate.

        A machine that trusts only this CA can verify the next CA (`successor`) through the link.
        Return the new link certificate together with those from earlier rotations.
        """
        from cryptography import x509

        old, new = (x509.load_pem_x509_certificate(each) for each in (self.cert, successor))
        if new.subject != old.subject:
            # An earlier charm revision began this rotation and gave the new CA another name. A
            # link certificate would not verify.
            return b""
        key = self.signing_key()
        extensions = [
            (x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), False),
            *((each.value, each.critical) for each in new.extensions),
        ]
        period = (old.not_valid_before_utc, old.not_valid_after_utc)
        name = old.subject
        link = build_certificate(name, name, new.public_key(), period, extensions, key)
        return b"".join([link, *certificate.split(self.links)][:MAX_LINKS])

    @property
    def fingerprint(self) -> str:
        """The hexadecimal SHA-256 of the CA's own certificate.

        Every certificate that this CA signs has this value in `Facts.signer`.
        """
        return certificate.fingerprint(self.cert)

    @classmethod
    def create(cls, common_name: str, days: int = CA_DAYS) -> CA:
        """Create a self-signed CA that is valid for `days`."""
        from cryptography import x509

        key = new_key(KeyType.EC)
        name = subject(common_name)
        now = _now()
        extensions = [
            (x509.BasicConstraints(ca=True, path_length=0), True),
            (_key_usage(authority=True), True),
            (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False),
        ]
        period = (now - CA_SKEW, now + datetime.timedelta(days=days))
        cert = build_certificate(name, name, key.public_key(), period, extensions, key)
        return cls(cert, key_pem(key))

    def sign(
        self,
        common_name: str,
        sans: Iterable[str] = (),
        usage: Usage = Usage.BOTH,
        days: float = LEAF_DAYS,
        uris: Iterable[str] = (),
        key_type: KeyType = KeyType.EC,
    ) -> Pair:
        """Generate a key and issue a certificate for it.

        Args:
            common_name: the CN, at most 64 characters (RFC 5280, ub-common-name).
            sans: IP addresses and host names.
            usage: the extended key usage.
            days: the lifetime. It is shortened if the CA expires earlier.
            uris: URI SANs, which play no part in address checks.
            key_type: the algorithm of the new key.

        Raises:
            ValueError: a name is not allowed in a certificate.
        """
        from cryptography import x509
        from cryptography.x509.oid import ExtendedKeyUsageOID as Oid

        issuer = x509.load_pem_x509_certificate(self.cert)
        signer = self.signing_key()
        key = new_key(key_type)
        # Keep the certificate's dates within the CA's validity period, so that signing works even
        # if this machine's clock is wrong by years.
        now = min(max(_now(), issuer.not_valid_before_utc), issuer.not_valid_after_utc)
        until = min(now + datetime.timedelta(days=days), issuer.not_valid_after_utc)
        period = (max(now - SKEW, issuer.not_valid_before_utc), until)
        known = {Usage.SERVER: Oid.SERVER_AUTH, Usage.CLIENT: Oid.CLIENT_AUTH}
        usages = [oid for each, oid in known.items() if usage in (each, Usage.BOTH)]
        extensions: list[tuple[x509.ExtensionType, bool]] = [
            (x509.BasicConstraints(ca=False, path_length=None), True),
            (_key_usage(authority=False), True),
            (x509.ExtendedKeyUsage(usages), False),
            (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False),
            (_key_identifier(issuer, signer), False),
        ]
        names = [general_name(san) for san in certificate.normalize_sans(sans)]
        names += [x509.UniformResourceIdentifier(uri) for uri in uris]
        if names:
            extensions.append((x509.SubjectAlternativeName(names), False))
        name = subject(common_name)
        public = key.public_key()
        cert = build_certificate(name, issuer.subject, public, period, extensions, signer)
        return Pair(cert, key_pem(key))


class ClusterCAs(msgspec.Struct, frozen=True):
    """The application's peer CA and client CA."""

    peer: CA
    client: CA

    @classmethod
    def create(cls, application: str) -> ClusterCAs:
        """Create both CAs."""
        return cls(*(CA.create(_name(application, domain)) for domain in rotation_record.DOMAINS))

    @property
    def rotations(self) -> tuple[Rotation, ...]:
        """The rotations in progress."""
        return tuple(each.rotation for each in (self.peer, self.client) if each.rotation)

    def rotated(
        self,
        domain: str,
        done: RotationStage | None,
        application: str,
        now: float,
        *,
        again: bool = False,
    ) -> ClusterCAs:
        """Return both CAs after starting or advancing the rotation of one of them.

        `domain` selects the CA: `peer` or `client`. See `CA.rotated` for the rest.
        """
        own: CA = getattr(self, domain)
        after = own.rotated(domain, done, _name(application, domain), now, again=again)
        return structs.replace(self, **{domain: after})

    def renewed(self, now: float) -> ClusterCAs:
        """Return both CAs after renewing those that are due."""
        return ClusterCAs(self.peer.renewed(now), self.client.renewed(now))

    @property
    def fingerprint(self) -> str:
        """A short hash that changes with the trusted CAs, the signing CAs or a rotation's stage.

        The hash reveals no secret, so it can be published.
        """
        parts = "\n".join(
            (
                self.peer.fingerprint,
                certificate.bundle_fingerprint(self.peer.ca),
                self.client.fingerprint,
                certificate.bundle_fingerprint(self.client.ca),
                *(f"{each.domain} {each.stage.value}" for each in self.rotations),
            )
        )
        return hashlib.sha256(parts.encode()).hexdigest()[:16]

    def to_secret(self) -> dict[str, str]:
        """Return the content of the Juju secret."""
        content: dict[str, str] = {}
        for domain, own in zip(rotation_record.DOMAINS, (self.peer, self.client), strict=True):
            content[f"{domain}-ca-cert"] = own.cert.decode()
            content[f"{domain}-ca-key"] = own.key.decode()
            if own.trust:
                content[f"{domain}-ca-trust"] = own.trust.decode()
            if own.links:
                content[f"{domain}-ca-links"] = own.links.decode()
            if own.earlier:
                content[f"{domain}-ca-earlier"] = own.earlier.decode()
            if own.rotation:
                content[f"{domain}-ca-rotation"] = ROTATION.to_json(own.rotation)
            if own.successor:
                content[f"{domain}-ca-next-cert"] = own.successor.cert.decode()
                content[f"{domain}-ca-next-key"] = own.successor.key.decode()
            if own.drill:
                content[f"{domain}-ca-drill-cert"] = own.drill.cert.decode()
                content[f"{domain}-ca-drill-key"] = own.drill.key.decode()
        return content

    @classmethod
    def from_secret(cls, content: Mapping[str, str]) -> ClusterCAs:
        """Read the content of the Juju secret.

        Raises:
            ValueError: a part is missing or is not PEM.
        """
        try:
            return cls(_load(content, "peer"), _load(content, "client"))
        except KeyError as error:
            raise ValueError(
                f"The secret 'authorities' cannot be read (it has no {error})"
            ) from error


def is_due(expires_at: float, now: float) -> bool:
    """Return whether one of the cluster's CAs should be renewed. Times are Unix seconds."""
    return expires_at - now < CA_RENEW_DAYS * certificate.DAY


def encode_rotations(rotations: Iterable[Rotation]) -> str:
    """Return the rotation records, which hold no secrets, for the databag; "" for none."""
    stored = [ROTATION.to_object(each) for each in rotations]
    return json.dumps(stored, sort_keys=True) if stored else ""


def decode_rotations(text: str) -> tuple[Rotation, ...]:
    """Parse the output of `encode_rotations`.

    Raises:
        InputError: the text is malformed.
    """
    return tuple(map(ROTATION.read, untrusted.json_list(text or "[]", count=1000)))


def _load(content: Mapping[str, str], domain: str) -> CA:
    cert = content[f"{domain}-ca-cert"].encode()
    key = content[f"{domain}-ca-key"].encode()
    if not certificate.split(cert) or b"PRIVATE KEY-----" not in key:
        raise ValueError(f"The secret 'authorities' cannot be read (its {domain} CA is not PEM)")
    rotation = content.get(f"{domain}-ca-rotation", "")
    next_cert = content.get(f"{domain}-ca-next-cert", "").encode()
    drill_cert = content.get(f"{domain}-ca-drill-cert", "").encode()
    return CA(
        cert,
        key,
        content.get(f"{domain}-ca-trust", "").encode(),
        ROTATION.read_json(rotation) if rotation else None,
        Pair(next_cert, content[f"{domain}-ca-next-key"].encode()) if next_cert else None,
        content.get(f"{domain}-ca-links", "").encode(),
        content.get(f"{domain}-ca-earlier", "").encode(),
        Pair(drill_cert, content[f"{domain}-ca-drill-key"].encode()) if drill_cert else None,
    )


def _name(application: str, domain: str) -> str:
    """Return a CA name with a random suffix.

    The peer CA and the client CA must get different suffixes. If they shared a suffix,
    `hook.migration.records` would conclude that the charm's first release created the cluster.
    """
    return f"{application[:40]} {domain} CA {secrets.token_hex(4)}"


def _now() -> datetime.datetime:
    return datetime.datetime.fromtimestamp(int(time.time()), datetime.UTC)


def subject(common_name: str) -> x509.Name:
    """Return a name that has only a CN, or an empty name if `common_name` is ""."""
    from cryptography import x509
    from cryptography.x509 import oid

    names = [x509.NameAttribute(oid.NameOID.COMMON_NAME, common_name)] if common_name else []
    return x509.Name(names)


def general_name(san: str) -> x509.GeneralName:
    """Return the SAN entry for an IP address or a host name."""
    from cryptography import x509

    try:
        return x509.IPAddress(ipaddress.ip_address(san))
    except ValueError:
        return x509.DNSName(san)


def _key_identifier(
    issuer: x509.Certificate, key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
) -> x509.AuthorityKeyIdentifier:
    """Return the identifier that the issuer gives its own key. Tools derive it in several ways."""
    from cryptography import x509

    try:
        own = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own)


def _key_usage(*, authority: bool) -> x509.KeyUsage:
    from cryptography import x509

    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=authority,
        crl_sign=authority,
        encipher_only=False,
        decipher_only=False,
    )


def build_certificate(
    name: x509.Name,
    issuer: x509.Name,
    public_key: CertificatePublicKeyTypes,
    validity: tuple[datetime.datetime, datetime.datetime],
    extensions: Iterable[tuple[x509.ExtensionType, bool]],
    signing_key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey,
) -> bytes:
    """Return a new PEM certificate. Each extension is paired with its critical flag."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization

    builder = x509.CertificateBuilder().subject_name(name).issuer_name(issuer)
    builder = builder.public_key(public_key).serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(validity[0]).not_valid_after(validity[1])
    for extension, critical in extensions:
        builder = builder.add_extension(extension, critical)
    return builder.sign(signing_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def new_key(
    key_type: KeyType, rsa_bits: int = 3072
) -> ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey:
    """Generate a private key."""
    from cryptography.hazmat.primitives.asymmetric import ec, rsa

    if key_type is KeyType.RSA:
        return rsa.generate_private_key(public_exponent=65537, key_size=rsa_bits)
    return ec.generate_private_key(ec.SECP256R1())


def key_pem(key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) -> bytes:
    """Return the key as unencrypted PEM (PKCS #8)."""
    from cryptography.hazmat.primitives import serialization

    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
