"""The passwords of JSON gateway clients, kept in a Juju secret.

etcd stores only hashes. The charm needs the passwords to create the users again after a restore.
"""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

    from relations.peer.relation import Peers

SECRET = "client-passwords"  # noqa: S105 - the label
_KEY = "passwords"


def read_passwords(peers: Peers) -> dict[str, str]:
    """Return the passwords by user.

    Raises:
        PeerError: Juju does not provide the secret now.
    """
    return json.loads((peers.secret(SECRET) or {}).get(_KEY, "{}"))


def write_passwords(peers: Peers, passwords: Mapping[str, str]) -> None:
    """Replace all passwords. Only the leader may do so."""
    peers.set_secret(SECRET, {_KEY: json.dumps(passwords, sort_keys=True)})


def fingerprint(password: str, generation_token: str) -> str:
    """Return a value that changes whenever a user's password must be set again.

    The value also changes with every restore, which may bring back an earlier password. It is safe
    to publish, because the passwords are random and too long to guess.
    """
    return hashlib.sha256(f"{generation_token}:{password}".encode()).hexdigest()[:16]
