"""Elect one of several candidates, using a key in etcd."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Collection

import errors
from etcd.client import responses
from etcd.client.api import Client

log = logging.getLogger(__name__)

KEEPER_KEY = "/etcd-charm/keeper"
"""The key through which the keepers elect the unit that takes backups."""


class Election:
    """One candidate in an election. The winner holds a key that is attached to its lease.

    Any etcd client with write access can forge the key. So the key counts as valid only if it has
    a lease and its value is the name of a candidate. If that name is this candidate's, the lease
    must be this candidate's too.

    Attributes:
        usurper: the quoted value of the last forged key that this candidate replaced or removed.
    """

    def __init__(self, client: Client, key: str, name: str, ttl: int = 15) -> None:
        """Create a candidate, which writes its `name` to `key` when it wins.

        A winner that stops campaigning loses the key after `ttl` seconds.
        """
        self._client = client
        self._key = key
        self._name = name
        self._ttl = ttl
        self._lease = 0
        self._candidates: frozenset[str] = frozenset({name})
        self._former: set[str] = set()
        self._first_revision = 0
        self.usurper = ""

    def set_candidates(self, candidates: Collection[str], first_revision: int = 0) -> None:
        """Set the names that may hold the key. This candidate is always included.

        `first_revision` is the revision at which a restore or a recovery started the cluster.
        """
        self._first_revision = first_revision
        self._former |= self._candidates
        self._candidates = frozenset({*candidates, self._name})

    def campaign(self) -> bool:
        """Try to acquire or keep the key. Return whether this candidate holds it."""
        if self._lease and not self._client.keep_alive(self._lease):
            self._lease = 0
        found = self._client.get(self._key)
        if found is not None and self._is_valid(found):
            return bool(self._lease) and found.lease == self._lease
        if not self._lease:
            self._lease = self._client.grant(self._ttl)
        before = found.mod_revision if found is not None else 0
        if self._client.put_if_unchanged(self._key, self._name, before, self._lease):
            self._record_forgery(found)
            return True
        self.resign()
        return False

    def remove_forged_key(self) -> None:
        """Delete the key if it names this candidate but lacks this candidate's lease."""
        found = self._client.get(self._key)
        if found is None or _name(found) != self._name or self._is_valid(found):
            return
        if self._client.delete_if_unchanged(self._key, found.mod_revision):
            self._record_forgery(found)

    def _is_valid(self, found: responses.KeyValue) -> bool:
        if self._lease and found.lease == self._lease:
            return _name(found) == self._name
        return bool(found.lease) and _name(found) in self._candidates - {self._name}

    def _record_forgery(self, found: responses.KeyValue | None) -> None:
        """Record and log that another etcd client has written the election key.

        A key is not recorded if it came with restored data. Nor is one that a former candidate may
        have written, or this candidate under an earlier lease.
        """
        if found is None or found.mod_revision <= self._first_revision:
            return
        if found.lease and _name(found) in (self._name, *self._former):
            return
        self.usurper = repr(_name(found)[:40])
        log.warning(
            "An etcd client other than the charm wrote %s to the charm's election key %s",
            self.usurper,
            self._key,
        )

    def set_client(self, client: Client) -> None:
        """Use another client from now on, without giving up the key."""
        self._client = client

    def resign(self) -> None:
        """Give up the key, if this candidate holds it."""
        lease = self._lease
        self._lease = 0
        if lease:
            with contextlib.suppress(errors.EtcdError):
                self._client.revoke(lease)

    def holder(self) -> str:
        """Return the name of the candidate that holds the key, or "" if none does."""
        found = self._client.get(self._key)
        return _name(found) if found is not None and self._is_valid(found) else ""


def _name(found: responses.KeyValue) -> str:
    return found.value.decode(errors="replace")
