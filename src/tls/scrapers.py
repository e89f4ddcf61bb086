"""Client certificates that can read only the metrics page.

Each is signed by a CA whose key is discarded at once. etcd has never seen that CA, so it rejects
the certificate whether or not authentication is on. The keeper trusts each certificate by itself.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection

import errors
from tls import certificate, inventory
from tls.ca import CA, SKEW, KeyType, Pair, Usage
from tls.issued import IssuedCertificate

MAX_CERTIFICATES = 20


def create(name: str, days: int, key_type: KeyType) -> Pair:
    """Return a new certificate and its key."""
    return CA.create("etcd metrics").sign(name, (), Usage.CLIENT, days, key_type=key_type)


def read(bundle: str, revoked: Collection[str], now: float) -> dict[IssuedCertificate, bytes]:
    """Return each certificate in a bundle that is neither expired nor revoked, with its PEM."""
    found: dict[IssuedCertificate, bytes] = {}
    for pem in certificate.split(bundle.encode()):
        with contextlib.suppress(errors.Error):
            (each,) = inventory.details(pem)
            issued_at = int(each.not_before + SKEW.total_seconds())
            if each.not_after > now and each.serial not in revoked:
                record = each.serial, each.subject, issued_at, int(each.not_after)
                found[IssuedCertificate(*record, unit="", key_type=_key_type(pem))] = pem
    return found


def _key_type(pem: bytes) -> str:
    from cryptography.hazmat.primitives.asymmetric import rsa

    key = certificate.load_all(pem, "the certificate")[0].public_key()
    return (KeyType.RSA if isinstance(key, rsa.RSAPublicKey) else KeyType.EC).value
