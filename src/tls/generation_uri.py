"""Which generation a peer serves: a URI in its certificate, read by whoever dials its peer port.

The peer authority signs it and the handshake proves it. etcd compares addresses and host names
only, and reads its certificate again at every handshake: saying something new needs no restart.

A machine that missed a CA rotation verifies the peer through link certificates (`tls.authority`),
but the peer rejects that machine's own certificate. This does not matter: the CA's signature on
the peer's certificate is proof that the generation was committed. A certificate that cannot be
verified proves nothing, and is ignored.
"""

from __future__ import annotations

import contextlib
import dataclasses
import re
import socket
import ssl
import urllib.parse
from concurrent import futures
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable

TIMEOUT = 1.5  # seconds for one peer; a dead machine takes all of them
_PREFIX = "urn:etcd-charm:generation"
_TOKEN = 8  # characters of a token that tell it from others, as in the names of kept data
_MOST = 32  # peers asked at the same time
_REQUEST = b"GET /version HTTP/1.1\r\nHost: peer\r\nConnection: close\r\n\r\n"


@dataclasses.dataclass(frozen=True)
class GenerationId:
    """A generation, as a certificate names it.

    Attributes:
        number: its number; 0 for a certificate that names none.
        token: the beginning of its token.
    """

    number: int = 0
    token: str = ""

    @classmethod
    def of(cls, number: int, token: str) -> GenerationId:
        """The generation with this number and this whole token."""
        return cls(number, token[:_TOKEN])

    @classmethod
    def read(cls, uris: Iterable[str]) -> GenerationId:
        """What the URIs of a certificate say."""
        for uri in uris:
            prefix, _, rest = uri.rpartition(f"{_PREFIX}:")
            number, _, token = rest.partition(":")
            if not prefix and uri != rest and re.fullmatch("[0-9]{1,19}", number):
                return cls(int(number), token)
        return cls()

    @property
    def uri(self) -> str:
        """What a certificate says."""
        return f"{_PREFIX}:{self.number}:{self.token}"

    def replaces(self, other: GenerationId) -> bool:
        """Whether this is a later generation with other data.

        A rollback is a later number with the same token: the same data.
        """
        return self.number > other.number and self.token != other.token


def probe_peers(
    urls: Iterable[str], folder: pathlib.Path, timeout: float = TIMEOUT
) -> dict[str, GenerationId]:
    """Ask peers at the same time; those that do not answer are left out.

    Args:
        urls: peer URLs.
        folder: this unit's peer certificate, as `store.Store` publishes it.
        timeout: seconds for each.

    Raises:
        OSError: the certificate cannot be used.
    """
    wanted = tuple(dict.fromkeys(urls))
    if not wanted:
        return {}
    context = _context(folder)
    with futures.ThreadPoolExecutor(min(len(wanted), _MOST)) as pool:
        asked = {url: pool.submit(_ask, url, context, timeout) for url in wanted}
        found = {url: answer.result() for url, answer in asked.items()}
    return {url: answer for url, answer in found.items() if answer is not None}


def _context(folder: pathlib.Path) -> ssl.SSLContext:
    at = folder.resolve(strict=True)  # the three files of one publication
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # its authority signs for this cluster's units alone
    context.load_verify_locations(str(at / "ca.pem"))
    context.load_cert_chain(str(at / "cert.pem"), str(at / "key.pem"))
    return context


def _ask(url: str, context: ssl.SSLContext, timeout: float) -> GenerationId | None:
    """What the peer at `url` serves, None when none of this cluster answers there."""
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
    """Perform the handshake and return the peer's certificate, even if the peer rejects ours.

    Raises:
        OSError: the peer presented no certificate that could be verified.
    """
    try:
        peer.do_handshake()
    except ssl.SSLError as error:
        # With TLS 1.2, the only version of etcd before 3.4.25 and 3.5.8, the peer's rejection
        # arrives within the handshake. OpenSSL has verified the peer's chain by then: a failed
        # verification would have ended the handshake earlier, with another error.
        if "_ALERT_" not in (getattr(error, "reason", None) or ""):
            raise
        # `getpeercert` requires a completed handshake. The public `get_verified_chain` needs
        # Python 3.13 and returns undecoded bytes; this form of it exists from 3.10 on.
        chain = cast("Any", peer)._sslobj.get_verified_chain()
        if not chain:
            raise
        return chain[0].get_info()
    verified = peer.getpeercert() or {}
    with contextlib.suppress(OSError):  # etcd logs connections that ask for nothing
        peer.sendall(_REQUEST)
        peer.recv(4096)
    return verified
