"""A unit's machine, with a fake etcd that treats certificates as the real one does."""

from __future__ import annotations

import datetime
import functools
import ipaddress
import time
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.x509 import verification

from tls import store

if TYPE_CHECKING:
    import pathlib

_load = functools.lru_cache(x509.load_pem_x509_certificates)


class LockedOutError(AssertionError):
    """A connection that should work does not."""


def verify(chain: bytes, trusted: bytes, address: str = "") -> x509.Certificate:
    """Verify a client's chain now, or that of the server at `address`, and return the leaf.

    This uses none of the charm's code. Like Go, it accepts a leaf that is itself trusted.
    """
    (leaf, *others), roots = _load(chain), _load(trusted)
    now = datetime.datetime.fromtimestamp(time.time(), datetime.UTC)
    if leaf in roots and leaf.not_valid_before_utc <= now <= leaf.not_valid_after_utc:
        return leaf
    policy = verification.PolicyBuilder().store(verification.Store(roots)).time(now)
    if address:
        verifier = policy.build_server_verifier(x509.IPAddress(ipaddress.ip_address(address)))
    else:  # The default policy requires a SAN.
        verifier = policy.extension_policies(
            ca_policy=verification.ExtensionPolicy.webpki_defaults_ca(),
            ee_policy=verification.ExtensionPolicy.permit_all(),
        ).build_client_verifier()
    try:
        verifier.verify(leaf, others)
    except verification.VerificationError as error:
        raise LockedOutError(f"{'server' if address else 'client'} certificate: {error}") from None
    return leaf


class Member:
    """etcd reads its CAs only at start, and its certificates and the CRL at each handshake."""

    def __init__(self, application: str, number: int, folder: pathlib.Path):
        self.number, self.unit = number, f"{application}/{number}"
        self.id, self.address = number + 1, f"198.18.0.{number + 1}"
        self.folder = folder / f"{application}-{number}"
        self.folder.mkdir()
        self.disk = store.Store(self.folder / "tls", owner=None)
        self.on = True
        self.loaded: dict[str, bytes] = {}
        self.starts = 0
        self.status = ""
        self.advisories: list[str] = []
        self.timers: dict[str, float] = {}

    def read(self, name: str, part: str = "cert") -> bytes:
        return (self.disk.path(name) / f"{part}.pem").read_bytes()

    def start(self) -> None:
        self.loaded = {name: self.read(name, "ca") for name in ("peer", "gateway")}
        self.starts += 1

    def needs_restart(self) -> bool:
        return any(self.read(name, "ca") != cas for name, cas in self.loaded.items())

    def accept(self, chain: bytes, trust: str = "gateway") -> x509.Certificate:
        """Return a client's or peer's certificate, or raise LockedOutError if etcd rejects it."""
        leaf = verify(chain, self.loaded[trust])
        crl = x509.load_der_x509_crl((self.folder / "tls" / "revoked.crl").read_bytes())
        if crl.get_revoked_certificate_by_serial_number(leaf.serial_number):
            raise LockedOutError("the certificate is revoked")
        return leaf
