"""Send requests to a member on its peer port. This works while clients are blocked."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import urllib.parse
from typing import TYPE_CHECKING, Any, cast

from cluster.model.view import PeerPort
from etcd import proto
from etcd.client import https
from tls.generation_uri import GenerationId

if TYPE_CHECKING:
    import ssl

    from etcd.client.responses import EndpointStatus
    from tls.pem_files import TLSFiles

TIMEOUT = 1.0  # seconds
_REMOVAL_TIMEOUT = 3.0  # seconds
_ECHO_TIMEOUT = 3.0  # seconds
_ECHO_BYTES = 48 << 10  # Go starts with small TLS records. This many bytes fill jumbo frames too.
_SMALL_SEGMENT = 536  # bytes; every network must carry TCP segments of this size
_TRANSFER_TIMEOUT = 3.0  # seconds
_MAX_RESPONSE = 1 << 20  # bytes


def probe(peer_url: str) -> PeerPort:
    """Return a peer port's state, to distinguish a dead machine from a stopped or frozen etcd.

    The kernel accepts a connection even for a frozen process. Only a running etcd notices that the
    other side has hung up, and closes the connection too.
    """
    url = urllib.parse.urlsplit(peer_url)
    try:
        connection = socket.create_connection((url.hostname, url.port or 0), TIMEOUT)
    except ConnectionRefusedError:
        return PeerPort.CLOSED
    except (OSError, ValueError):
        return PeerPort.UNREACHABLE
    with connection:
        try:
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)
        except OSError as error:
            return PeerPort.SILENT if isinstance(error, TimeoutError) else PeerPort.OPEN
    return PeerPort.OPEN


def loses_large_packets(peer_url: str, tls: TLSFiles) -> bool:
    """Return whether small packets pass to and from a member, but large packets do not.

    The large packets are tried twice, so that a member that was only busy is not reported. `tls`
    is this unit's peer certificate.
    """
    try:
        return (
            not _echoes(peer_url, tls, large=True)
            and _echoes(peer_url, tls, large=False)
            and not _echoes(peer_url, tls, large=True)
        )
    except (OSError, ValueError):
        return False


def _echoes(peer_url: str, tls: TLSFiles, *, large: bool) -> bool:
    """Return whether a member responds in time to a request whose text it has to repeat.

    etcd redirects a path that starts with two slashes. That involves neither raft nor the data.

    Raises:
        OSError: the port is unreachable, or the member rejects the connection.
    """
    url = urllib.parse.urlsplit(peer_url)
    context = https.context(tls.ca, tls.cert, tls.key)
    records = socket.getaddrinfo(url.hostname, url.port, type=socket.SOCK_STREAM)
    family, kind, _, _, address = records[0]
    with socket.socket(family, kind) as plain:
        if not large:  # This limits the member's packets too.
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, _SMALL_SEGMENT)
        plain.settimeout(TIMEOUT)
        plain.connect(address)
        plain.settimeout(_ECHO_TIMEOUT)
        try:
            with context.wrap_socket(plain, server_hostname=url.hostname) as secure:
                path = b"x" * (_ECHO_BYTES if large else 1)
                secure.sendall(b"GET //%b HTTP/1.0\r\n\r\n" % path)
                with secure.makefile("rb") as response:
                    response.read(len(path))  # etcd can take seconds to close the connection.
        except TimeoutError:
            return False
    return True


def has_started(peer_url: str, generation: GenerationId, tls: TLSFiles) -> bool:
    """Return whether a member of `generation` runs at `peer_url` and has been part of a quorum.

    This checks whether the member's own entry in its member list has client URLs. A restored
    member starts without client URLs, and registers them through raft. So the URLs appear only
    after a quorum has committed that registration and the member has applied it.

    The member's peer certificate must name `generation`. `tls` is this unit's peer certificate.
    """
    try:
        served, members = _read_members(peer_url, tls)
        return served == generation and any(
            peer_url in member["peerURLs"] and member.get("clientURLs") for member in members
        )
    except (OSError, ValueError, KeyError, TypeError, http.client.HTTPException):
        return False


def has_removed(
    peer_url: str, member_id: int, status: EndpointStatus, tls: TLSFiles
) -> bool | None:
    """Return True if a cluster has removed a member, and False if it does not know that member.

    Return None if the member at `peer_url` says neither. `status` is from any member of that
    cluster, and `tls` is this unit's peer certificate.

    Only the request for a raft stream reveals a removal (etcd, rafthttp/http.go). This request
    names no recipient, so etcd never opens the stream.
    """
    headers = _raft_headers(status)
    try:
        with contextlib.closing(https.connect(peer_url, tls, _REMOVAL_TIMEOUT)) as connection:
            connection.request("GET", f"/raft/stream/message/{member_id:x}", headers=headers)
            code = connection.getresponse().status
    except (OSError, ValueError, http.client.HTTPException):
        return None
    return {410: True, 404: False}.get(code)


def request_leader_transfer(
    peer_url: str, leader: EndpointStatus, successor: int, tls: TLSFiles
) -> None:
    """Ask the raft leader at `peer_url` to hand over. The caller must check whether it does.

    This sends the raft message with which a follower would ask. It works while the leader's
    database is locked. The client port's `MoveLeader` does not, because it reads the caller's
    roles from that database. `tls` is this unit's peer certificate.
    """
    # A raft message starts with the numbers `type`, `to` and `from`. `proto` lacks that message,
    # but a hard state is three numbers with the same encoding.
    kind = proto.RaftMessageType.MsgTransferLeader
    message = proto.RaftHardState(term=kind, vote=leader.member_id, commit=successor)
    with (
        contextlib.suppress(OSError, ValueError, http.client.HTTPException),
        contextlib.closing(https.connect(peer_url, tls, _TRANSFER_TIMEOUT)) as connection,
    ):
        connection.request("POST", "/raft", message.SerializeToString(), _raft_headers(leader))
        connection.getresponse()


def _raft_headers(status: EndpointStatus) -> dict[str, str]:
    return {
        "X-Etcd-Cluster-ID": f"{status.cluster_id:x}",
        "X-Server-Version": status.version,
        "X-Min-Cluster-Version": "3.0.0",
    }


def _read_members(peer_url: str, tls: TLSFiles) -> tuple[GenerationId, list[dict[str, Any]]]:
    """Return the cluster generation that a member's certificate names, and its member list."""
    with contextlib.closing(https.connect(peer_url, tls, TIMEOUT)) as connection:
        connection.request("GET", "/members")
        certificate: Any = cast("ssl.SSLSocket", connection.sock).getpeercert()
        members = json.loads(connection.getresponse().read(_MAX_RESPONSE))
    uris = (value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI")
    return GenerationId.read(uris), members
