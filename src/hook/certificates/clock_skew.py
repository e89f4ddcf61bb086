"""Detects wrong clocks from the validity dates of the members' certificates and of the CAs."""

from __future__ import annotations

import concurrent.futures
import ssl
import time
import urllib.parse
from typing import TYPE_CHECKING

from msgspec import structs

from cluster.model.view import PeerPort
from etcd.server import config as etcd_config
from tls import certificate

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.view import Etcd, Member
    from tls.store import Store

_TIMEOUT = 2.0  # seconds for a member to present its certificate


def is_skewed(endpoints: Sequence[str]) -> bool:
    """Return whether most of these members' certificates are invalid by the local clock."""
    if not endpoints:
        return False
    now = time.time()
    with concurrent.futures.ThreadPoolExecutor(len(endpoints)) as pool:
        periods = filter(None, pool.map(_read_validity, endpoints))
        return 2 * sum(not start <= now <= end for start, end in periods) > len(endpoints)


def add_findings(certificates: Store, etcd: Etcd) -> Etcd:
    """Return `etcd` with the certificates that are not valid yet: a member's, or the CAs'."""
    if etcd.members is not None:
        return structs.replace(etcd, members=tuple(map(_check_member, etcd.members)))
    own = (certificates.load(name) for name in (etcd_config.CLOSED_TLS, etcd_config.GATEWAY))
    start = max((facts.chain_not_before for facts in own if facts), default=0.0)
    return structs.replace(etcd, ca_valid_from=start) if start > time.time() else etcd


def _check_member(member: Member) -> Member:
    if member.peer_port is not PeerPort.OPEN:
        return member
    period = _read_validity(member.peer_urls[0])
    return structs.replace(member, clock_ahead=period is not None and period[0] > time.time())


def _read_validity(url: str) -> tuple[float, float] | None:
    """Return the start and the end of validity of the certificate at `url`, if it presents one."""
    parts = urllib.parse.urlsplit(url)
    address = (parts.hostname or "", parts.port or 0)
    try:
        pem = ssl.get_server_certificate(address, timeout=_TIMEOUT)
        return certificate.validity(pem.encode())
    except (OSError, certificate.CertificateError):
        return None
