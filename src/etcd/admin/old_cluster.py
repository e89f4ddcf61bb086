"""Examine a cluster that is being taken over. Nothing here changes that cluster."""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import ssl
import time
import urllib.parse
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, cast

import msgspec

import errors
from cluster.model.view import Member
from cluster.takeover.preconditions import OldCluster
from etcd.client import auth, election, https, metrics
from etcd.client.api import Client
from machine import untrusted
from tls import certificate
from tls.generation_uri import GenerationId
from tls.pem_files import TLSFiles

TIMEOUT = 5.0  # seconds for one request
SAMPLE_SECONDS = 5.0  # how long the requests of clients are counted
_MAX_RESPONSE = 1 << 20  # bytes
_EXPIRED_CODE = 10  # OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED
_WRITES = ("Put", "Txn", "DeleteRange", "LeaseGrant", "LeaseKeepAlive")


class SurveyError(errors.EtcdError):
    """The old cluster cannot be examined. The message says why, and what to do."""


def survey(
    urls: Sequence[str],
    client_tls: TLSFiles,
    peer_tls: TLSFiles,
    is_old: Callable[[Member], bool],
) -> OldCluster:
    """Return the state of the cluster at `urls`, all of which must respond.

    `is_old` selects the members to examine.

    Raises:
        SurveyError: a URL does not respond, the URLs are of several clusters, or the cluster has
            no quorum.
    """
    with Client(urls, client_tls, TIMEOUT) as client:
        _check_one_cluster(client)
        try:
            membership = client.observe()
            authentication = client.auth_enabled()
        except errors.EtcdError as error:
            raise SurveyError(f"The old cluster does not serve requests: {error}") from error
        members = tuple(filter(is_old, membership.members))
        reachable = [m.client_urls[0] for m in members if m.healthy]
        started = [m for m in members if m.name and m.peer_urls]
        peers = {m.id: _probe_peer(m, membership.cluster_id, peer_tls) for m in started}
        return OldCluster(
            membership.cluster_id,
            members,
            membership.leader,
            membership.alarms or (),
            quota=max((_quota(client, url) for url in reachable), default=0),
            client_errors=_client_errors(client, members),
            peer_errors={key: probe.error for key, probe in peers.items() if probe.error},
            managed=any(probe.managed for probe in peers.values()) or _has_keeper(client),
            authentication=authentication,
            root_error=_root_error(client) if authentication else "",
            v2_keys=_v2_keys(reachable, client_tls),
        )


def _check_one_cluster(client: Client) -> None:
    """Raise SurveyError unless all endpoints have the same cluster ID and the same members."""
    clusters: dict[tuple[int, frozenset[int]], str] = {}
    for probe in client.statuses():
        if probe.status is None:
            raise SurveyError(f"{probe.error}. Check this URL, the credentials and the network")
        if probe.status.learner:  # It serves no member list, so it cannot mislead the survey.
            continue
        try:
            listed = client.members_at(probe.endpoint, TIMEOUT)
        except errors.EtcdError as error:
            raise SurveyError(f"The old cluster does not serve requests: {error}") from error
        clusters.setdefault((listed.cluster_id, listed.member_ids), probe.endpoint)
    if len(clusters) > 1:
        first, second, *_ = clusters.values()
        raise SurveyError(
            f"{first} and {second} belong to different clusters. Set take-over to the URLs of one"
        )


def _client_errors(client: Client, members: Sequence[Member]) -> dict[int, str]:
    silent = [m for m in members if m.client_urls and not m.version]
    probes = client.statuses([m.client_urls[0] for m in silent], TIMEOUT / 2)
    return {
        member.id: probe.error or f"another member responds at {probe.endpoint}"
        for member, probe in zip(silent, probes, strict=True)
        if probe.status is None or probe.status.member_id != member.id
    }


def _quota(client: Client, url: str) -> int:
    with contextlib.suppress(errors.EtcdError):
        return metrics.quota(client.metrics(url))
    return 0


def _has_keeper(client: Client) -> bool:
    with contextlib.suppress(errors.EtcdError):
        key = client.get(election.KEEPER_KEY)
        return key is not None and bool(key.lease)
    return False


def _root_error(client: Client) -> str:
    try:
        auth.read_store(client)
    except errors.EtcdError as error:
        return str(error)
    return ""


def _v2_keys(urls: Sequence[str], tls: TLSFiles) -> tuple[str, ...] | None:
    for url in urls:
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError, AttributeError):
            nodes = json.loads(https.get(url, "/v2/keys/", tls, TIMEOUT))["node"].get("nodes", ())
            return tuple(sorted(untrusted.printable(node["key"], 60) for node in nodes))
    return None


class _PeerProbe(NamedTuple):
    error: str
    managed: bool = False


def _probe_peer(member: Member, cluster_id: int, tls: TLSFiles) -> _PeerProbe:
    """Connect to a member's peer port as a peer would.

    etcd checks a peer's certificate against the same CA in both directions, and also against the
    address that the peer connects from.
    """
    url = urllib.parse.urlsplit(member.peer_urls[0])
    managed = False
    try:
        with contextlib.closing(https.connect(member.peer_urls[0], tls, TIMEOUT)) as connection:
            try:
                connection.connect()
            except OSError as error:
                if isinstance(error, ssl.SSLError):
                    raise
                reason = error.strerror or error
                return _PeerProbe(f"{url.netloc}: {reason}. Open that port for this unit")
            socket: Any = connection.sock
            managed = _is_charm_certificate(member, cast("bytes", socket.getpeercert(True)))
            connection.request("GET", "/members")
            response = connection.getresponse()
            response.read(_MAX_RESPONSE)
    except ssl.SSLCertVerificationError as error:
        if error.verify_code == _EXPIRED_CODE:
            return _PeerProbe("its certificate or its CA has expired. Renew it")
        return _PeerProbe(
            f"its certificate is not trusted ({error.verify_message}). Supply its CA as "
            "peer-ca-cert"
        )
    except (OSError, ValueError, http.client.HTTPException):
        return _PeerProbe(
            "it rejects this unit's peer certificate. Supply a peer-cert that names the addresses "
            "of all units, and any name that --peer-cert-allowed-cn or -hostname requires. "
            "Without those flags, the key of its peer CA is enough",
            managed,
        )
    same = response.getheader("X-Etcd-Cluster-ID") == f"{cluster_id:x}"
    return _PeerProbe("" if same else f"{url.netloc} is not a peer port of this cluster", managed)


def _is_charm_certificate(member: Member, der: bytes) -> bool:
    """Return whether this charm made or requested a member's peer certificate."""
    leaf = certificate.load_all(ssl.DER_cert_to_PEM_cert(der).encode(), "the certificate")[0]
    _, uris = certificate.alternative_names(leaf)
    name = certificate.common_name_of(leaf.subject)
    requested = re.fullmatch(rf"{re.escape(member.name)}-[0-9a-f]{{8}}", name)
    return bool(GenerationId.read(uris).number or requested)


class ClientActivity(msgspec.Struct, frozen=True):
    """What clients did on one member within `SAMPLE_SECONDS`.

    Attributes:
        watches: the watch streams that were open at the end.
        writes: the writes, transactions and lease requests.
        reads: the range requests. They include health checks, so they do not imply a client.
    """

    watches: int
    writes: int
    reads: int

    @property
    def has_clients(self) -> bool:
        """Whether a client certainly still uses the member."""
        return bool(self.watches or self.writes)


def measure_activity(client: Client, members: Sequence[Member]) -> dict[int, ClientActivity]:
    """Return each member's activity by its ID. A member that serves no metrics is left out."""
    before = _read_counters(client, members)
    time.sleep(SAMPLE_SECONDS)
    return {
        key: ClientActivity(
            now.watches, max(now.writes - old.writes, 0), max(now.reads - old.reads, 0)
        )
        for key, now in _read_counters(client, members).items()
        if (old := before.get(key))
    }


def _read_counters(client: Client, members: Sequence[Member]) -> dict[int, ClientActivity]:
    found: dict[int, ClientActivity] = {}
    for member in (each for each in members if each.healthy):
        with contextlib.suppress(errors.EtcdError):
            page = client.metrics(member.client_urls[0])
            watches = int(metrics.total(page, "etcd_debugging_mvcc_watch_stream_total"))
            found[member.id] = ClientActivity(
                watches, _received(page, _WRITES), _received(page, ["Range"])
            )
    return found


def _received(page: str, methods: Sequence[str]) -> int:
    name = "grpc_server_msg_received_total"
    return int(sum(metrics.total(page, name, f'grpc_method="{method}"') for method in methods))
