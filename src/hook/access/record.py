"""Stores the state of client access in the peer relation.

The leader stores the `AccessRecord`. Each unit reports its trust version: the number of the list
of trusted client certificates that its etcd has loaded.
"""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING

import msgspec

from cluster.access.model import DB_USER, AccessRecord
from etcd.server import service
from relations.peer.schema import PeerError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from hook.context.unit import Node, PreparedNode
    from relations.peer.relation import Peers

_LOADED = "client-trust"  # key in a unit's extras
PASSWORDS_SECRET = "client-passwords"  # noqa: S105 - the label
_PASSWORDS_KEY = "passwords"
ORIGINAL_KEY = "default-common-name"  # in the application's state
_LATER_NAME = "operator"


def read_record(peers: Peers) -> AccessRecord:
    """Return the leader's record.

    Raises:
        PeerError: it is malformed.
    """
    try:
        return msgspec.json.decode(peers.client_access() or "{}", type=AccessRecord)
    except msgspec.DecodeError as error:
        raise PeerError(
            f"Cannot read the list of etcd-client users in the peer relation: {error}. "
            "Nothing was changed"
        ) from error


def write_record(peers: Peers, record: AccessRecord) -> None:
    """Store the record. Only the leader may do so."""
    text = msgspec.json.encode(record, order="sorted").decode()
    peers.set_client_access("" if record == AccessRecord() else text)


def report_loaded_version(node: PreparedNode, version: int) -> None:
    """Publish which version of the trusted client certificate list this unit's etcd has loaded.

    `version` is the version on disk. It is not reported while etcd must still restart to load it.
    """
    if _reported(node, node.unit) != version and node.ready and not service.needs_restart():
        node.peers.set_extra(_LOADED, str(version))


def loaded_versions(node: Node) -> list[int]:
    """Return the version of the trusted client certificate list that each unit has loaded.

    Units that have no data or are being removed are left out.
    """
    return [
        _reported(node, unit.name) for unit in node.peers.units() if unit.alive and unit.disk.token
    ]


def _reported(node: Node, unit: str) -> int:
    try:
        return int(node.peers.extras(unit).get(_LOADED, "0"))
    except (PeerError, ValueError):
        return 0


# The passwords of JSON gateway clients are kept in a Juju secret. etcd stores only hashes, and the
# charm needs the passwords to create the users again after a restore.


def read_passwords(peers: Peers) -> dict[str, str]:
    """Return the passwords by user.

    Raises:
        PeerError: Juju does not provide the secret now.
    """
    return json.loads((peers.secret(PASSWORDS_SECRET) or {}).get(_PASSWORDS_KEY, "{}"))


def write_passwords(peers: Peers, passwords: Mapping[str, str]) -> None:
    """Replace all passwords. Only the leader may do so."""
    peers.set_secret(PASSWORDS_SECRET, {_PASSWORDS_KEY: json.dumps(passwords, sort_keys=True)})


def fingerprint_passwords(password: str, generation_token: str) -> str:
    """Return a value that changes whenever a user's password must be set again.

    The value also changes with every restore, which may bring back an earlier password. It is safe
    to publish, because the passwords are random and too long to guess.
    """
    return hashlib.sha256(f"{generation_token}:{password}".encode()).hexdigest()[:16]


# Operators may hold certificates that the charm has no record of.
#
# The charm's first release issued certificates named `client`, and kept no record of them. They
# need that etcd user once authentication is on, also on a standby that takes the cluster's place.


def may_have_unrecorded(node: Node) -> bool:
    """Return whether certificates named `client` may be in use without a record of them.

    EasyRSA's global client certificate has that name too.
    """
    return original_name(node.peers) == DB_USER or (
        node.settings.trust_client_authority and node.external_ca
    )


def original_name(peers: Peers) -> str:
    """Return the default common name of the release that deployed the cluster."""
    return peers.state().get(ORIGINAL_KEY, _LATER_NAME)


def record_original_name(peers: Peers, name: str) -> None:
    """On the leader, record the result of `original_name`."""
    peers.set_state(ORIGINAL_KEY, name)
