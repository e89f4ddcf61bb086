"""Asks etcd what the newest backup or local snapshot lacks, as input for `backup.schedule`."""

from __future__ import annotations

from backup import schedule
from backup.catalog.manifest import Manifest
from backup.pitr import auth_history
from cluster.access.model import CHARM_PREFIX
from etcd.changelog import auth
from etcd.client.api import Client

_MAX_EMPTY = 1 << 20  # bytes; a larger database has had data
_SAMPLE = 4  # keys to read in addition to the charm's own


def is_up_to_date(client: Client, local: str, newest: Manifest, now: float) -> bool:
    """Return whether another backup would add nothing to `newest`.

    `local` is the client URL of this unit's member.
    """
    here = client.status(local)
    before = (newest.cluster_id, newest.revision)
    current = (here.cluster_id, client.revision())
    return (
        schedule.can_skip_backup(before, current, newest.taken_at, now)
        and newest.has_same_minor(here.version)
        # Enabling authentication creates no revision.
        and not auth.differs(client, auth_history.state_of(newest))
    )


class FirstData:
    """Notices a cluster's first keys, apart from the charm's own.

    etcd visits every key for a range request, even with a limit. So nothing is read once a key has
    been found, or if the newest backup is too large to be empty.
    """

    def __init__(self) -> None:
        self._cluster_id = 0
        self._revision = 0  # a revision that has client keys, or 0 if none were found yet
        self._noticed_at = 0.0

    def is_awaited(self, newest: Manifest) -> bool:
        """Return whether `poll` still has to look for keys."""
        found = self._revision and self._cluster_id == newest.cluster_id
        return not found and newest.database_size <= _MAX_EMPTY

    def poll(self, client: Client, newest: Manifest, now: float) -> None:
        """Look for keys in the cluster that `newest` was taken from."""
        if self.is_awaited(newest):
            found = client.get_prefix("", client.count(prefix=CHARM_PREFIX) + _SAMPLE)
            theirs = (each for each in found if not each.key.startswith(CHARM_PREFIX.encode()))
            self._revision = min((each.create_revision for each in theirs), default=0)
            self._cluster_id = newest.cluster_id
            self._noticed_at = now

    def unsaved_since(self, newest: Manifest) -> float:
        """Return the Unix time at which the first keys were found, or 0 if `newest` lacks none."""
        lacks = newest.cluster_id == self._cluster_id and newest.revision < self._revision
        return self._noticed_at if lacks else 0.0
