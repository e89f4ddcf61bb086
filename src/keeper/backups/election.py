"""Elects the unit that takes backups: the unit that holds a leased key in etcd.

An etcd follower is preferred to the leader. If the elected unit dies, its lease expires and
another unit takes over within seconds.

Nothing may be written to a cluster that is being taken over, so there is no election in one.
"""

from __future__ import annotations

import contextlib
import logging
import threading
from collections.abc import Callable, Sequence

import background
import errors
from backup import keeper_files, worker
from backup.keeper_files import MemberConnection
from cluster.analysis import queries
from cluster.model.view import Member
from etcd.client import election, responses
from etcd.client.api import Client

KEY = election.KEEPER_KEY
TTL = 15  # seconds after which a dead unit loses the election key
# The unit whose member is the etcd leader campaigns only after the election key has been vacant
# for this many seconds.
_LEADER_DELAY = 4 * TTL
# Seconds after which the unit of the etcd leader gives up the election key, so that a follower's
# unit can take over the backups.
_LEADER_TERM = 3600.0
_RECONNECT = 3600.0  # seconds between reconnections, which reload the certificates
log = logging.getLogger("etcd-keeper")
_WATCH_INTERVAL = 1.0  # seconds between checks of the election
HANDOVER_DELAY = 3.0
"""Seconds that a newly elected unit gives its predecessor to notice, and to finish."""


def _fallback_order(voters: Sequence[Member], leader: int) -> list[Member]:
    return sorted(voters, key=lambda m: (m.id == leader, m.name))


def is_other_elected(
    client: Client, identity: keeper_files.UnitIdentity, lineage: keeper_files.Lineage
) -> bool:
    """Return whether another unit holds the key or, without an election, is first in order.

    Raises:
        errors.EtcdError: the cluster does not respond.
    """
    holder = ""
    with contextlib.suppress(errors.CorruptError):
        if not lineage.takeover and (found := client.get(KEY)) and found.lease:
            holder = found.value.decode(errors="replace")
    if holder == identity.member:
        return False
    voters = [m for m in client.members(linearizable=False).members if not m.learner]
    if any(m.name == holder for m in voters if holder):
        return True
    status = client.status()
    if lineage.takeover:
        voters = [m for m in voters if not queries.is_old_member(m, identity.application, ())]
    elif not status.errors:  # There is no alarm, so the key is merely vacant.
        return False
    first = _fallback_order(voters, status.leader)[:1]
    return bool(status.leader) and any(m.name != identity.member for m in first)


class BackupElection:
    """This unit's part in the election, and its connections to etcd.

    Attributes:
        rank: this unit's position in the fallback order, which applies while an alarm prevents
            the election. 0 for the first unit, and whenever the election works.
    """

    def __init__(
        self,
        cluster_of: Callable[[MemberConnection], worker.Cluster] = worker.cluster_from_config,
    ) -> None:
        self._cluster_of = cluster_of
        self._client: Client | None = None
        self._election_client: Client | None = None
        self._election: election.Election | None = None
        self._member = ""
        self._takeover_of = ""  # the application's name, while it takes a cluster over
        self._first_revision = 0
        self._connected_at = 0.0
        self._vacant_since = 0.0
        self.rank = 0

    def reset_timers(self) -> None:
        """Reset the timers. Call this after the clock was set back."""
        self._connected_at = self._vacant_since = 0.0

    def resign(self) -> None:
        """Give up the election key, if this unit holds it."""
        if self._election:
            self._election.resign()

    def close(self) -> None:
        """Resign and close the connections."""
        self.resign()
        self._election = None
        self.disconnect()

    def disconnect(self) -> None:
        """Close the connections without resigning."""
        for client in (self._client, self._election_client):
            if client:
                client.close()
        self._client = self._election_client = None

    def connect(self, config: keeper_files.Config, now: float) -> Client:
        """Return a client for the whole cluster. Reconnect hourly to load renewed certificates."""
        self._takeover_of = config.identity.application if config.lineage.takeover else ""
        self._first_revision = config.lineage.highest_revision
        if self._client is None or now - self._connected_at > _RECONNECT:
            self.disconnect()
            cluster = self._cluster_of(config.connection)
            self._client = cluster.client()
            self._election_client = cluster.client()
            if self._election is None:
                self._election = election.Election(
                    self._election_client, KEY, config.identity.member, TTL
                )
            # Keep the election's lease on the new connection. Resigning and campaigning again
            # would write the election key twice, which creates two revisions.
            self._election.set_client(self._election_client)
            self._connected_at = now
            self._member = config.identity.member
        return self._client

    def run_election(
        self, voters: Sequence[Member], here: responses.EndpointStatus, now: float
    ) -> tuple[bool, bool]:
        """Return whether this unit should take backups, and whether etcd rejects writes.

        While an alarm is active, etcd grants no leases, so there can be no election. But a backup
        matters most at that time. So every voter that finds the key vacant acts as if it were
        elected, and delays its backups according to its `rank`, with followers first. As long as
        the first unit takes its backups on time, the other units find that no backup is due. The
        units do the same during a takeover.
        """
        if self._takeover_of:
            ours = [m for m in voters if not queries.is_old_member(m, self._takeover_of, ())]
            return self._take_rank(ours, here), False
        assert self._election, "call `connect` first"  # noqa: S101
        self._election.set_candidates([m.name for m in voters], self._first_revision)
        is_leader = here.leader == here.member_id and len(voters) > 1
        try:
            held = self._campaign(self._election, is_leader, here.learner, now)
        except (errors.NoSpaceError, errors.CorruptError):
            return self._take_rank(voters, here), True
        self.rank = 0
        return held, False

    def _take_rank(self, voters: Sequence[Member], here: responses.EndpointStatus) -> bool:
        """Set `rank` to this member's place among the voters. Return False if it is not one."""
        order = [m.id for m in _fallback_order(voters, here.leader)]
        self.rank = order.index(here.member_id) if here.member_id in order else 0
        return here.member_id in order

    def _campaign(
        self, candidate: election.Election, is_leader: bool, is_learner: bool, now: float
    ) -> bool:
        """Try to win or keep the election key, and return whether this unit holds it.

        An etcd follower campaigns at once, and a learner never. The etcd leader campaigns after
        the key has been vacant for `_LEADER_DELAY` seconds.
        """
        if not is_leader and not is_learner:
            self._vacant_since = 0.0
            return candidate.campaign()
        stands_in = self._vacant_since and now - self._vacant_since < _LEADER_TERM
        if not is_learner and candidate.holder() in ("", self._member if stands_in else ""):
            self._vacant_since = self._vacant_since or now
            return now - self._vacant_since > _LEADER_DELAY and candidate.campaign()
        self._vacant_since = 0.0
        if candidate.holder() == self._member:
            candidate.resign()
        candidate.remove_forged_key()
        return False

    def take_forged_value(self) -> str:
        """Return any value that an unrelated etcd client has written to the election key.

        Return "" if there is no such value. Each value is returned only once.
        """
        if self._election is None or not self._election.usurper:
            return ""
        found = self._election.usurper
        self._election.usurper = ""
        return found

    def elected_member(self) -> str:
        """Return the name of the member that holds the key, or "" if it is vacant."""
        return self._election.holder() if self._election else ""

    def keep_alive(self) -> contextlib.AbstractContextManager[None]:
        """Return a context that renews the lease, for work that may outlast its TTL."""
        return background.repeating("lease-renewal", self._renew, TTL / 3)

    def _renew(self) -> None:
        if self._election and not self._takeover_of:
            with contextlib.suppress(errors.EtcdError):  # the scheduler's next poll reports it
                self._election.campaign()


class SuccessorWatch:
    """Calls `stop` from a background task when another unit is elected, or the task fails.

    This ends the unit's archiving. The scheduler cannot do that itself: it may be paused, waiting
    after an error, or in a backup that takes hours. A vacant election key ends nothing. Until
    there is a successor, only this archiver can keep the archive free of gaps, for example by
    spooling changes while the remote is down.

    Attributes:
        fired: `stop` has been called.
    """

    def __init__(self, config: keeper_files.Config, stop: Callable[[], object]) -> None:
        self._config = config
        self._stop = stop
        self._closed = threading.Event()
        self.fired = False
        if any(url != config.connection.local for url in config.connection.endpoints):
            background.Task("archive-handover").start(self._watch, lambda _: self._fire())

    def close(self) -> None:
        """End the watch, without waiting for a request that is in progress."""
        self._closed.set()

    def _watch(self) -> None:
        with worker.cluster_from_config(self._config.connection).client() as client:
            while not self.fired and not self._closed.wait(_WATCH_INTERVAL):
                # While no member responds, the archiver receives no changes either.
                with contextlib.suppress(errors.EtcdError):
                    if is_other_elected(client, self._config.identity, self._config.lineage):
                        log.info("Stopping the archiver, because another unit is elected")
                        self._fire()

    def _fire(self) -> None:
        self.fired = True
        self._stop()
