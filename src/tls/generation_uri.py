"""Name a member's generation in its peer certificate, and read the generation of other members.

A generation is one start of the cluster from some data, such as a restored backup. The peer
certificate names the generation in a URI SAN, which anyone who connects to the peer port can read.
The peer CA signs the URI, and the handshake proves that the member holds the key.

Changing the URI needs no restart: etcd checks only addresses and host names, and reloads its
certificate on every handshake.

A machine that missed a CA rotation can still verify a peer, through link certificates (`tls.ca`).
The peer then rejects that machine's own certificate, but the machine has already received the URI.
The CA's signature proves that the leader committed that generation. A certificate that cannot be
verified proves nothing, and is ignored.
"""

from __future__ import annotations

import contextlib
import re
import socket
import ssl
import urllib.parse
from concurrent import futures
from typing import TYPE_CHECKING, Any, cast

import msgspec

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable

TIMEOUT = 1.5  # seconds per peer; an unreachable machine takes the full time
_PREFIX = "urn:etcd-charm:generation"
# How many characters of a generation's random token go into the URI. This is enough to tell
# tokens apart. The names of the retained data folders in `kept/` use the same length.
_TOKEN_LENGTH = 8
_MAX_PARALLEL_PROBES = 32
_REQUEST = b"GET /version HTTP/1.1\r\nHost: peer\r\nConnection: close\r\n\r\n"


class GenerationId(msgspec.Struct, frozen=True):
    """Identifies a generation in a certificate.

    Attributes:
        number: the generation's number, or 0 if the certificate names no generation.
        token: the first characters of the generation's random token.
    """

    number: int = 0
    token: str = ""

    @classmethod
    def of(cls, number: int, token: str) -> GenerationId:
        """Return the ID for a generation's number and full token."""
        return cls(number, token[:_TOKEN_LENGTH])

    @classmethod
    def read(cls, uris: Iterable[str]) -> GenerationId:
        """Return the ID in a certificate's URI SANs, or an ID with number 0 if there is none."""
        for uri in uris:
            prefix, _, rest = uri.rpartition(f"{_PREFIX}:")
            number, _, token = rest.partition(":")
            if not prefix and uri != rest and re.fullmatch("[0-9]{1,19}", number):
                return cls(int(number), token)
        return cls()

    @property
    def uri(self) -> str:
        """The URI to put into a certificate."""
        return f"{_PREFIX}:{self.number}:{self.token}"

    def replaces(self, other: GenerationId) -> bool:
        """Return whether this generation is later than `other` and has different data.

        A rollback to the data of `other` has a higher number but the same token, so the result is
        False.
        """
        return self.number > other.number and self.token != other.token


def probe_peers(
    urls: Iterable[str], folder: pathlib.Path, timeout: float = TIMEOUT
) -> dict[str, GenerationId]:
    """Connect to the peers in parallel, and map each URL to the generation in its certificate.

    Peers that do not respond are left out. `folder` holds this unit's peer certificate
    (`store.Store`). `timeout` is in seconds per peer.

    Raises:
        OSError: this unit's certificate cannot be loaded.
    """
    wanted = tuple(dict.fromkeys(urls))
    if not wanted:
        return {}
    context = _context(folder)
    with futures.ThreadPoolExecutor(min(len(wanted), _MAX_PARALLEL_PROBES)) as pool:
        probes = {url: pool.submit(_probe, url, context, timeout) for url in wanted}
        found = {url: result.result() for url, result in probes.items()}
    return {url: result for url, result in found.items() if result is not None}


def _context(folder: pathlib.Path) -> ssl.SSLContext:
    at = folder.resolve(strict=True)  # so that all three files are from the same version
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # The peer CA signs only for this cluster's units.
    context.load_verify_locations(str(at / "ca.pem"))
    context.load_cert_chain(str(at / "cert.pem"), str(at / "key.pem"))
    return context


def _probe(url: str, context: ssl.SSLContext, timeout: float) -> GenerationId | None:
    """Return the generation of the peer at `url`, or None if no member of the cluster is there."""
    try:
        parts = urllib.parse.urlsplit(url)
        with (
            socket.create_connection((parts.hostname or "", parts.port or 2380), timeout) as raw,
            context.wrap_socket(raw, do_handshake_on_connect=False) as peer,
        ):
            names = _verified_certificate(peer).get("subjectAltName", ())
    except (OSError, ValueError):
        return None
    return GenerationId.read(str(value) for kind, value in names if kind == "URI")


def _verified_certificate(peer: ssl.SSLSocket) -> dict[str, Any]:
    """Perform the handshake, and return the peer's verified certificate.

    This works even if the peer rejects this unit's certificate.

    Raises:
        OSError: the peer presented no certificate that could be verified.
    """
    try:
        peer.do_handshake()
    except ssl.SSLError as error:
        # etcd before 3.4.25 and 3.5.8 speaks only TLS 1.2, in which the peer's rejection arrives
        # during the handshake. OpenSSL has verified the peer's chain by then, because a failed
        # verification would have ended the handshake earlier with another error.
        if "_ALERT_" not in (getattr(error, "reason", None) or ""):
            raise
        # `getpeercert` requires a completed handshake. The public `get_verified_chain` needs
        # Python 3.13 and returns undecoded bytes. So use the private method.
        chain = cast("Any", peer)._sslobj.get_verified_chain()
        if not chain:
            raise
        return chain[0].get_info()
    verified = peer.getpeercert() or {}
    with contextlib.suppress(OSError):  # Send a request, or etcd would log the idle connection.
        peer.sendall(_REQUEST)
        peer.recv(4096)
    return verified
