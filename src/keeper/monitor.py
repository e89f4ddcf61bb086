"""Watches the cluster between hooks, and triggers a hook when its state changes.

Juju sends no event for an etcd alarm, a lost leader, a dead machine, a crash or a change of
authentication, and `update-status` runs only every five minutes. It may also send no event for a
unit that was removed with `--force`, if that unit stays in the peer relation.
"""

from __future__ import annotations

import contextlib
import logging
import math
import time
from collections.abc import Callable, Mapping

import msgspec

import errors
from backup import keeper_files, worker
from cluster.analysis import absence
from cluster.model.view import Member
from etcd.client.api import Client
from etcd.faults import crashes
from etcd.server import service
from machine import boot
from machine.waiting import Backoff

log = logging.getLogger("etcd-keeper")

_POLL_INTERVAL = 5.0  # seconds between polls
_CONFIRM_DELAY = 3.0  # seconds until the second poll that confirms a change
_LOCAL_TIMEOUT = 3.0  # seconds for a request to this unit's etcd
_PROBE_TIMEOUT = 2.0  # seconds for probing all other members
# Seconds for which polls share their connections, because TLS handshakes are most of their cost.
# New connections then find faults that only a new client meets, such as an expired certificate.
_RECONNECT = 30.0
_MAX_AGE = 30.0  # seconds for which the result of a poll is valid
_BACKOFF = (15.0, 120.0)  # seconds between triggered hooks: initial and maximum backoff
_RECHECK_INTERVAL = 40.0  # seconds between hooks on the Juju leader while a member is unreachable
# Seconds after which the Juju leader stops triggering repeated hooks for an unreachable member.
_RECHECK_PERIOD = 3600.0
# The minimum seconds between two hooks that `AuthWatch` triggers. This is also the polling
# interval while authentication is enabled.
_AUTH_PAUSE = 60.0


class Reachability(msgspec.Struct, frozen=True):
    """Which members respond to this unit.

    A member that is hidden for its defragmentation still votes, so it counts as responding. It is
    also in `unreachable`, because the status names it.

    Attributes:
        responds: whether each member responds, by name, or by hexadecimal ID if it has no name.
            Learners that do not respond are left out: that is normal while they receive the data.
        unreachable: the members that have started before and do not respond now.
        voters: the number of voting members.
        responding_voters: how many of them respond.
        local_errors: the errors in the status of this unit's member, such as alarms.
    """

    responds: Mapping[str, bool]
    unreachable: tuple[str, ...]
    voters: int
    responding_voters: int
    local_errors: tuple[str, ...] = ()

    @property
    def quorum_margin(self) -> int:
        """How many more voters can fail before quorum is lost. Negative if it is already lost."""
        return self.responding_voters - absence.quorum(self.voters)

    @property
    def problems(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """The findings that affect `juju status`: local errors and unreachable members."""
        return self.local_errors, self.unreachable


class ClusterMonitor:
    """Polls the members, and triggers a hook when two polls in a row find the same change.

    One poll is not enough, because it may have caught a brief election or restart.
    """

    def __init__(
        self, trigger_hook: Callable[[], object], clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Create the monitor. `clock` returns monotonic seconds."""
        self._trigger_hook = trigger_hook
        self._clock = clock
        self._seen: Reachability | None = None
        self._seen_at = self._connected_at = 0.0
        self._client: Client | None = None
        self._responded = True
        self._reported: tuple[tuple[str, ...], tuple[str, ...]] = ((), ())
        self._reported_at: float | None = None
        self._backoff = Backoff(*_BACKOFF)
        self._gap = 0.0
        self._rechecked_at: float | None = None

    @property
    def reachability(self) -> Reachability | None:
        """The result of the last successful poll, or None if there is no recent result."""
        return self._seen if self._clock() - self._seen_at < _MAX_AGE else None

    def poll(self, inputs: keeper_files.Inputs) -> float:
        """Poll once, and return the seconds until the next poll.

        If this unit's own etcd does not respond, nothing is done: systemd reports its failure.
        The exception is a pause, in which the operator may stop and start etcd by hand.
        """
        config = inputs.config
        try:
            found = probe_members(self._connect(config.connection))
        except (ValueError, OSError, errors.EtcdError):
            self._connected_at = -math.inf  # The port may have changed.
            self._notice_own_member(inputs, responds=False)
            return _POLL_INTERVAL
        self._notice_own_member(inputs, responds=True)
        now = self._clock()
        before = self._seen
        self._seen = found
        self._seen_at = now
        if before is None or before.problems != found.problems:
            return _POLL_INTERVAL if found.problems == self._reported else _CONFIRM_DELAY
        if found.problems != self._reported:
            if self._reported_at is None or now - self._reported_at >= self._gap:
                self._report(found, now)
        elif config.identity.is_leader and found.unreachable and self._recheck_due(now):
            self._trigger_hook()
            self._rechecked_at = now
        return _POLL_INTERVAL

    def _connect(self, connection: keeper_files.MemberConnection) -> Client:
        if self._client and self._clock() - self._connected_at < _RECONNECT:
            return self._client
        if self._client:
            self._client.close()
        self._client = Client([connection.local], connection.tls, _LOCAL_TIMEOUT)
        self._connected_at = self._clock()
        return self._client

    def _notice_own_member(self, inputs: keeper_files.Inputs, *, responds: bool) -> None:
        if responds != self._responded and inputs.mode.paused:
            self._trigger_hook()
        self._responded = responds

    def _report(self, found: Reachability, now: float) -> None:
        """Trigger a hook for a change, and back off if changes are frequent."""
        self._trigger_hook()
        if self._reported_at is None or now - self._reported_at > 2 * self._backoff.maximum:
            self._backoff.reset()
        self._gap = self._backoff.next_delay()
        self._reported = found.problems
        self._reported_at = now
        self._rechecked_at = now

    def _recheck_due(self, now: float) -> bool:
        """Return whether to trigger another hook on the Juju leader while a unit is unreachable.

        That hook checks whether the unit has been force-removed, which Juju may not announce.
        """
        if self._reported_at is None or self._rechecked_at is None:
            return False
        return (
            now - self._reported_at <= _RECHECK_PERIOD
            and now - self._rechecked_at >= _RECHECK_INTERVAL
        )


def probe_members(client: Client) -> Reachability:
    """Get the member list through a client of this unit's etcd, and probe the other members.

    Raises:
        errors.EtcdError: this unit's etcd does not respond.
    """
    own = client.status(client.endpoints[0])
    members = client.members(linearizable=False).members
    others = [m for m in members if m.client_urls and m.id != own.member_id]
    urls = [m.client_urls[0] for m in others]
    probes = client.statuses(urls, _PROBE_TIMEOUT)
    answered = {own.member_id} | {p.status.member_id for p in probes if p.status}
    unreachable = [m for m in others if m.id not in answered]
    answered |= {m.id for m in unreachable if own.leader and client.is_defragmenting(m)}
    voters = [m for m in members if not m.learner]
    return Reachability(
        responds={
            _label(m): m.id in answered for m in members if m.id in answered or not m.learner
        },
        unreachable=tuple(sorted(map(_label, unreachable))),
        voters=len(voters),
        responding_voters=sum(m.id in answered for m in voters),
        local_errors=tuple(sorted(own.errors)),
    )


def _label(member: Member) -> str:
    return member.name or f"{member.id:x}"


class AuthWatch:
    """Triggers a hook when etcd's authentication setting differs from what the charm recorded.

    It does so only on the Juju leader. The hook records the flag in the peer relation, which
    survives the loss of every machine. Automatic recovery reads it there, because no backup may
    have been taken since the change.
    """

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._recorded = False
        self._paused_until = -math.inf

    def poll(self, inputs: keeper_files.Inputs) -> None:
        """Ask etcd whether authentication is enabled, unless polling is paused.

        Trigger a hook if the answer differs from what the charm has recorded.
        """
        recorded = inputs.auth_recorded
        if recorded == self._recorded and time.monotonic() < self._paused_until:
            return
        if not inputs.config.identity.is_leader:
            return
        try:
            with worker.cluster_from_config(inputs.config.connection).client() as client:
                enabled = client.auth_enabled()
        except (ValueError, errors.EtcdError) as error:  # the unit's status already shows these
            log.debug("Cannot determine whether authentication is enabled: %s", error)
            return
        if enabled != recorded:
            self._trigger_hook()
        # Poll less often while authentication is enabled, because etcd 3.4 then logs a warning for
        # each poll. Only an administrator can disable it.
        self._recorded = recorded
        self._paused_until = time.monotonic() + _AUTH_PAUSE if enabled or recorded else -math.inf


class RebootWatch:
    """Triggers a hook when packages ask for a reboot, or when containers rule one out.

    `health` and `restart` learn both from the units' reports.
    """

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._facts = (False, False)

    def poll(self, inputs: keeper_files.Inputs) -> None:
        """Trigger a hook if either fact has changed."""
        model_uuid = inputs.config.identity.model_uuid
        if (facts := (boot.is_outdated(), boot.hosts_containers(model_uuid))) != self._facts:
            self._trigger_hook()
            self._facts = facts


class CrashWatch:
    """Reads the journal whenever etcd has stopped or started, and writes `crashes.FILE`.

    The status, `health` and the metrics read that file. It outlives a reboot, which the journal
    may not.
    """

    def __init__(self, trigger_hook: Callable[[], object]) -> None:
        self._trigger_hook = trigger_hook
        self._checked_start: int | None = None

    def poll(self, _: keeper_files.Inputs) -> None:
        """Record new crashes, forget old ones, and trigger a hook if that changed anything."""
        now = time.time()
        started = _read_start_time()
        stored = crashes.FILE.read()
        recent = crashes.select_recent(stored, now)
        if started != self._checked_start:
            since = recent[-1].at if recent else now - crashes.PERIOD
            recent = crashes.select_recent([*recent, *crashes.find(since)], now)
        if tuple(recent) != stored:
            crashes.FILE.write(tuple(recent))
            self._trigger_hook()
        self._checked_start = started


def _read_start_time() -> int:
    """Return a value that changes with each start of etcd, or 0 while it is stopped."""
    with contextlib.suppress(OSError):
        return service.STARTED.stat().st_mtime_ns
    return 0
