"""Parse the credentials for a cluster that is being taken over, from the operator's secret."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping

import msgspec

from cluster.analysis import wording
from tls import certificate
from tls.ca import CA, Pair
from tls.certificate import CertificateError

PEER, SERVER, CLIENT = "peer", "server", "client"
_CA, _PEER_CA = "ca", "peer-ca"
_OWNERS = (_CA, _PEER_CA, PEER, SERVER, CLIENT)
_KEY = re.compile(rb"-----BEGIN ([A-Z ]*PRIVATE KEY)-----.*?-----END \1-----", re.DOTALL)


class OldCredentials(msgspec.Struct, frozen=True):
    """The old cluster's CAs, and the means to present certificates that they have signed.

    Attributes:
        client_ca: the PEM bundle that verifies the old servers and their clients.
        peer_ca: the PEM bundle that verifies the old peers.
        signers: the CA that can sign a unit's `peer`, `server` or `client` certificate.
        pairs: a finished `peer`, `server` or `client` certificate, which all units share.
        peer_problem: why a peer certificate that came with its CA's key is unusable, or "". This
            is not an error, so that the key still renews certificates after that one has expired.
    """

    client_ca: bytes
    peer_ca: bytes
    signers: Mapping[str, CA] = msgspec.field(default_factory=dict[str, CA])
    pairs: Mapping[str, Pair] = msgspec.field(default_factory=dict[str, Pair])
    peer_problem: str = ""


def parse(content: Mapping[str, str]) -> OldCredentials:
    """Check the fields of the secret, and return them.

    A field may be named after its file: `ca-crt`, `ca-pem` and `ca-cert` are the same, as are
    `healthcheck-client-key` and `client-key`. A certificate's file may also hold its key.

    Raises:
        CertificateError: a field is unknown, missing or unusable. The message names it.
    """
    certs: dict[str, bytes] = {}
    keys: dict[str, bytes] = {}
    for field, text in sorted(content.items()):
        owner, is_key = _classify(field)
        pem = b"\n".join(line.strip() for line in text.encode().splitlines())
        if key := _KEY.search(pem):
            keys[owner] = key[0] + b"\n"
        if found := b"".join(certificate.split(pem)):
            certs[owner] = found
        if not (key if is_key else found):
            what = "private key" if is_key else "certificate"
            raise CertificateError(f"{field} is not a PEM {what}. Use {field}#file=PATH")
    if lone := sorted((keys.keys() | {_CA}) - certs.keys()):
        raise CertificateError(f"{lone[0]}-cert is missing")
    peer_owner = _PEER_CA if _PEER_CA in certs else _CA
    client_ca, peer_ca = (certificate.checked_ca_bundle(certs[x]) for x in (_CA, peer_owner))
    for owner in (_CA, peer_owner):
        _check_expiry(owner, max(map(_expiry, certificate.split(certs[owner]))))
    signers = {
        name: _signer(owner, certs[owner], keys[owner])
        for name, owner in ((PEER, peer_owner), (SERVER, _CA), (CLIENT, _CA))
        if owner in keys
    }
    pairs = {
        name: _pair(name, certs[name], keys.get(name), peer_ca if name == PEER else client_ca)
        for name in (PEER, SERVER, CLIENT)
        if name in certs and name not in signers
    }
    if PEER in certs and PEER in signers:
        try:
            pairs[PEER] = _pair(PEER, certs[PEER], keys.get(PEER), peer_ca)
        except CertificateError as error:
            return OldCredentials(client_ca, peer_ca, signers, pairs, str(error))
    return OldCredentials(client_ca, peer_ca, signers, pairs)


def _expiry(cert: bytes) -> float:
    return certificate.validity(cert)[1]


def _check_expiry(owner: str, expiry: float) -> None:
    if expiry <= time.time():
        raise CertificateError(f"{owner}-cert expired at {wording.format_time(expiry)}. Renew it")


def _classify(field: str) -> tuple[str, bool]:
    """Return whose file a field holds, and whether the field is a private key."""
    name = field.lower().removesuffix("-pem")
    owner = re.sub(r"-(cert|crt|key)$", "", name)
    owner = CLIENT if owner.endswith(f"-{CLIENT}") else owner
    if owner not in _OWNERS:
        known = ", ".join(f"{each}-cert" for each in _OWNERS)
        raise CertificateError(f"the field {field} is unknown. Use {known}, and their keys")
    return owner, name.endswith("-key")


def _signer(owner: str, bundle: bytes, key: bytes) -> CA:
    # A CA that was renewed with the same key may be in the bundle twice.
    for pem in sorted(certificate.split(bundle), key=_expiry, reverse=True):
        if _belongs_to(owner, pem, key):
            _check_expiry(owner, _expiry(pem))
            signer = CA(pem, key)
            with certificate.parse_errors(f"{owner}-key"):
                signer.signing_key()
            return signer
    raise CertificateError(f"{owner}-key does not belong to {owner}-cert")


def _pair(name: str, cert: bytes, key: bytes | None, ca: bytes) -> Pair:
    if key is None:
        raise CertificateError(f"{name}-key is missing")
    if not _belongs_to(name, cert, key):
        raise CertificateError(f"{name}-key does not belong to {name}-cert")
    try:
        facts = certificate.parse(cert, ca)
    except CertificateError as error:
        raise CertificateError(f"{name}-cert: {error}") from error
    if facts.usable_until <= time.time():
        raise CertificateError(f"{name}-cert or its CA has expired")
    leaf = certificate.load_all(cert, f"{name}-cert")[0]
    # A peer both accepts and opens connections, so its certificate needs both usages.
    for server in {PEER: (True, False), SERVER: (True,), CLIENT: (False,)}[name]:
        if not certificate.allows_usage(leaf, server=server):
            use = "server" if server else "client"
            raise CertificateError(f"the key usage of {name}-cert does not allow a {use}")
    return Pair(cert, key)


def _belongs_to(owner: str, cert: bytes, key: bytes) -> bool:
    leaf = certificate.load_all(cert, f"{owner}-cert")[0]
    with certificate.parse_errors(f"{owner}-cert"):
        leaf.public_key()  # `cryptography` parses the key only on access
    try:
        return certificate.key_matches(leaf, key)
    except CertificateError as error:
        raise CertificateError(f"{owner}-key: {error}") from error
