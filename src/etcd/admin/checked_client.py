"""A client that does not fail over to another cluster. See `cluster.analysis.identity`."""

from __future__ import annotations

import logging
import pathlib
from collections.abc import Sequence
from typing import NamedTuple

import errors
from cluster.analysis import identity
from cluster.analysis.identity import Identity
from etcd.admin import peer_port
from etcd.client import responses
from etcd.client.api import Client
from etcd.datadir import inspection
from tls.pem_files import TLSFiles

log = logging.getLogger(__name__)


class LocalMember(NamedTuple):
    """The client URL and the data directory of this unit's member."""

    url: str
    data_dir: pathlib.Path


class CheckedClient(Client):
    """A client that checks the cluster at an endpoint before it first fails over to it.

    The local member is not checked, so a healthy unit sends no additional request.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        tls: TLSFiles,
        known: Identity,
        peer_tls: TLSFiles,
        local: LocalMember | None = None,
    ) -> None:
        """Create a client. `local` is None unless this unit has data of the known cluster."""
        super().__init__(endpoints, tls, check=self._check_endpoint)
        self._known = known
        self._peer_tls = peer_tls
        self._local = local

    def _check_endpoint(self, url: str, timeout: float) -> None:
        """Return if the endpoint may be used.

        Raises:
            errors.OtherClusterError: it belongs to another cluster.
            errors.EtcdError: it does not respond, or it is behind and has no quorum.
        """
        local = self._local
        known = self._known
        if local and url == local.url:
            return
        applied = inspection.applied_index(local.data_dir) if local else 0
        listed = self.members_at(url, timeout, linearizable=False)
        status = self.status(url, timeout)
        if not _describe_mismatch(known.with_index(applied), status, _unlisted(known, listed)):
            return
        listed = self.members_at(url, timeout)  # A member that only lags catches up here.
        status = self.status(url, timeout)
        if local and applied > status.raft_index:
            # A damaged database can claim any index, which must not keep this unit from replacing
            # it. So the WAL has to agree. It is slow to read.
            known = known.with_index(min(applied, inspection.logged_index(local.data_dir)))
        unknown = [m for m in _unlisted(known, listed) if self._never_had(listed, status, m)]
        if reason := _describe_mismatch(known, status, unknown):
            log.warning("Ignoring another cluster at %s: %s", url, reason)
            raise errors.OtherClusterError(f"{url} belongs to another cluster: {reason}")

    def _never_had(
        self, listed: responses.Membership, status: responses.EndpointStatus, member_id: int
    ) -> bool:
        """Return whether a member says that it does not know an ID, and none has removed it."""
        denied = False
        for member in sorted(listed.members, key=lambda m: m.id != status.member_id):
            for url in member.peer_urls[:1]:
                removed = peer_port.has_removed(url, member_id, status, self._peer_tls)
                if removed:
                    return False
                denied = denied or removed is False
        return denied


def _unlisted(known: Identity, listed: responses.Membership) -> list[int]:
    return [member_id for member_id in known.members if listed.by_id(member_id) is None]


def _describe_mismatch(
    known: Identity, status: responses.EndpointStatus, unknown: Sequence[int]
) -> str:
    index = max(status.raft_index, status.raft_applied)
    return identity.describe_mismatch(known, status.cluster_id, index, unknown)
