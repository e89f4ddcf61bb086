"""The unit's certificate signing request. Its private key never leaves the unit."""

from __future__ import annotations

import contextlib
import pathlib
from collections.abc import Iterable

import msgspec

import records
from machine import state_file
from machine.state_file import StateFile
from tls import ca, certificate
from tls.ca import KeyType

RSA_BITS = 2048
"""The RSA key size that the tls-certificates library requests, so every provider accepts it.

etcd signs with this key in every client handshake, and larger keys are several times slower.
"""


class SigningRequest(records.Redacted, frozen=True):
    """A PEM signing request and its PEM private key."""

    REDACTED = ("key",)

    csr: bytes
    key: bytes


class StoredRequest(records.Redacted, frozen=True):
    """A signing request and what it was made for. This is a stored record.

    Attributes:
        names: the common name and the subject alternative names.
        key_type: the value of `certificate-key-type` that it satisfies. "" means `ec`.
    """

    REDACTED = ("key",)

    names: tuple[str, tuple[str, ...]] = msgspec.field(name="for")
    csr: str
    key: str
    key_type: str = ""

    @property
    def request(self) -> SigningRequest:
        """The request and its key."""
        return SigningRequest(self.csr.encode(), self.key.encode())


FILE = StateFile(
    state_file.CONFIG_DIR / "tls/request.json",
    state_file.json_text(
        msgspec.json.Decoder(StoredRequest).decode,
        lambda stored: msgspec.json.encode(stored).decode(),
    ),
    default=None,
    mode=0o600,
    folder_mode=0o755,
)


class Requests:
    """The unit's single signing request, kept in a file that only root can read."""

    def __init__(self, path: pathlib.Path):
        self._file = FILE.at(path)

    def ensure(
        self,
        common_name: str,
        sans: Iterable[str],
        spent: bytes = b"",
        key_type: KeyType = KeyType.RSA,
    ) -> SigningRequest:
        """Return the stored request. Create a new request if the names or the key type changed.

        `spent` is the PEM key of a certificate that is due for renewal. A request with this key is
        replaced, because a CA signs each request only once.
        """
        names = (common_name, tuple(certificate.normalize_sans(sans)))
        with contextlib.suppress(FileNotFoundError, ValueError):
            stored = self._file.load()
            fits = stored.names == names and KeyType(stored.key_type or KeyType.EC) is key_type
            if fits and stored.request.key != spent:
                return stored.request
        request = make(common_name, sans, key_type)
        pem, key = request.csr.decode(), request.key.decode()
        self._file.write(StoredRequest(names, pem, key, key_type.value))
        return request


def make(common_name: str, sans: Iterable[str], key_type: KeyType = KeyType.RSA) -> SigningRequest:
    """Generate a key and a signing request for it."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization

    key = ca.new_key(key_type, RSA_BITS)
    builder = x509.CertificateSigningRequestBuilder().subject_name(ca.subject(common_name))
    names = [ca.general_name(san) for san in certificate.normalize_sans(sans)]
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    csr = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    return SigningRequest(csr, ca.key_pem(key))
