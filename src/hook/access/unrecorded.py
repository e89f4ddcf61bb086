"""Recognises a cluster whose operators may hold certificates that the charm has no record of.

The charm's first release issued certificates named `client`, and kept no record of them. They need
that etcd user once authentication is on. The release did not record its version either, so it is
recognised by its CAs: the names of its peer CA and client CA end in the same random suffix. The
leader records the result, because a CA rotation replaces that evidence.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.access.model import DB_USER
from relations.peer.schema import PeerError
from tls import certificate

if TYPE_CHECKING:
    from hook.context.unit import Node
    from relations.peer.relation import Peers

_KEY = "default-common-name"  # in the application's state
_LATER_NAME = "operator"


def may_exist(node: Node) -> bool:
    """Return whether certificates named `client` may be in use without a record of them.

    EasyRSA's global client certificate has that name too.
    """
    return original_name(node.peers) == DB_USER or (
        node.settings.trust_client_authority and node.external_ca
    )


def original_name(peers: Peers) -> str:
    """Return the default common name of the release that deployed the cluster.

    Raises:
        PeerError: the peer relation or the CA secret cannot be read.
    """
    if recorded := peers.state().get(_KEY):
        return recorded
    if not peers.authorities_fingerprint():
        return _LATER_NAME  # a new deployment, which has no CAs yet
    if (cas := peers.authorities()) is None:
        raise PeerError("Juju does not find the secret with the cluster's CAs")
    return DB_USER if _suffix(cas.peer.cert) == _suffix(cas.client.cert) else _LATER_NAME


def record_original_name(peers: Peers, name: str) -> None:
    """On the leader, record the result of `original_name`."""
    peers.set_state(_KEY, name)


def _suffix(ca: bytes) -> str:
    subject = certificate.load_all(ca, "the cluster's CA")[0].subject
    return certificate.common_name_of(subject).rpartition(" ")[2]
