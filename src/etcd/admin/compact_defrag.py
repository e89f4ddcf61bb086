"""Compaction, defragmentation and alarm disarming, with safety checks for operator commands."""

from __future__ import annotations

import contextlib
import dataclasses
import math
import time
import types
from typing import TYPE_CHECKING

import errors
from cluster.analysis import queries
from cluster.maintenance import policy
from cluster.model.view import Member
from etcd.admin import membership
from etcd.client import metrics
from etcd.client.api import Client
from etcd.faults import stall
from etcd.offline import snapshot
from machine.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Mapping, Sequence


_DEFRAG_TIMEOUT = 600.0  # seconds, in addition to the time to copy the database
_RECOVERY_TIMEOUT = 60.0  # seconds for a defragmented member to serve reads again
# The ID of the lease that serves as the cluster-wide defragmentation lock.
_LOCK_LEASE = int.from_bytes(b"defrag", "big")
_LOCK_TTL = 600  # seconds after which the lock of a process that died is free again
_LOCK_WAIT = 120.0  # seconds that an operator's command waits for the lock
_PROBE_TIMEOUT = 2.0  # seconds for the metrics of a member that serves no reads


@dataclasses.dataclass(frozen=True)
class DefragResult:
    """The size in bytes of a member's database before and after, and the seconds it took."""

    member: Member
    before: int
    after: int
    seconds: float

    @property
    def reclaimed(self) -> int:
        """The bytes of disk space that were freed."""
        return max(self.before - self.after, 0)


def compact(client: Client, revision: int = 0, physical: bool = True) -> int:
    """Discard the history before a revision, and return that revision.

    Revision 0 means the latest, which keeps only the current version of each key. With `physical`,
    wait until the history has been deleted from the database.

    Raises:
        membership.OperatorError: the revision is in the future, or is already compacted.
        errors.EtcdError: etcd rejected the request, or did not respond.
    """
    newest = client.revision()
    if not 0 <= revision <= newest:
        raise membership.OperatorError(
            f"Nothing was compacted. The latest revision is {newest}. Choose a revision no higher "
            "than that"
        )
    chosen = revision or newest
    try:
        client.compact(chosen, physical)
    except errors.CompactedError as error:
        raise membership.OperatorError(
            f"Nothing was compacted. Revision {chosen} is already compacted. Choose a later "
            "revision"
        ) from error
    return chosen


def disarm(client: Client, max_request: int) -> int:
    """Disarm all alarms, and return their number.

    Every running member must have room for a write of `max_request` bytes.

    Raises:
        membership.OperatorError: a database is still full, so NOSPACE would be raised again.
        errors.EtcdError: etcd rejected the request, or did not respond.
    """
    if any(alarm.kind == "NOSPACE" for alarm in client.alarms()):
        # Pages freed by a compaction count towards the quota until the file is defragmented.
        members = client.observe().members
        if full := [m.name for m in members if m.size + max_request >= _quota(client, m)]:
            raise membership.OperatorError(
                f"No alarm was disarmed. The database of {', '.join(full)} is still full, so the "
                "next write would raise NOSPACE again. First run `compact` and `defrag`, or "
                "increase quota-backend-bytes"
            )
    return client.disarm()


def _quota(client: Client, member: Member) -> float:
    """Return the quota in bytes that a member is running with, or infinity if it is unknown."""
    with contextlib.suppress(errors.EtcdError):
        if member.healthy:
            return metrics.quota(client.metrics(member.client_urls[0])) or math.inf
    return math.inf


def is_down(client: Client, member: Member) -> bool:
    """Return whether a member serves no reads, and is not busy with a task that explains it.

    A member that is being defragmented does not even report its status, but it serves metrics.
    """
    if member.healthy:
        return False
    with contextlib.suppress(errors.EtcdError):
        for url in member.client_urls[:1]:
            return not stall.is_busy(client.metrics(url, _PROBE_TIMEOUT))
    return True


@contextlib.contextmanager
def cluster_lock(client: Client, wait: float = 0.0) -> Generator[bool]:
    """Take the cluster-wide defragmentation lock, and yield whether it was acquired.

    The lock is a lease with a fixed ID, so it adds no key and no revision. It cannot be acquired
    while an alarm is active.

    The lease is not renewed. It only has to last until the defragmentation starts and the member
    stops serving. From then on, other callers see an unhealthy member, so they do not start a
    defragmentation of their own.

    Wait up to `wait` seconds while another process holds the lock.

    Raises:
        errors.EtcdError: etcd did not respond.
    """
    try:
        acquired = wait_until(lambda: _try_lock(client), wait, interval=1.0)
    except (errors.NoSpaceError, errors.CorruptError):
        acquired = False
    expires = time.monotonic() + _LOCK_TTL
    try:
        yield acquired
    finally:
        # Once the lease has expired, another process may hold the lock.
        if acquired and time.monotonic() < expires:
            with contextlib.suppress(errors.EtcdError):
                client.revoke(_LOCK_LEASE)


def _try_lock(client: Client) -> bool:
    try:
        client.grant(_LOCK_TTL, _LOCK_LEASE)
    except errors.RefusedError as error:
        if "lease already exists" not in error.reason:
            raise
        return False
    return True


def defragment(
    client: Client,
    which: str = "",
    alone: Callable[[Member], contextlib.AbstractContextManager[bool]] | None = None,
    say: Callable[[str], None] = lambda _: None,
    free: Mapping[str, int] = types.MappingProxyType({}),
    drained: Callable[[str], contextlib.AbstractContextManager[object]] = contextlib.nullcontext,
) -> tuple[DefragResult, ...]:
    """Defragment the members one at a time, the raft leader last.

    A member serves no requests while it is defragmented. The cluster is therefore checked before
    each member, and the operation stops as soon as any member is unhealthy. If the keeper is
    defragmenting a member, this waits for it for up to two minutes.

    Under NOSPACE, members that are down are skipped, because writes stay blocked otherwise.

    Args:
        client: a client of the cluster.
        which: the name or hexadecimal ID of a single member, or "" for all.
        alone: returns a context manager that keeps the charm from taking a snapshot of a member.
            The context manager yields False if a snapshot is already running.
        say: called with a progress message after each member.
        free: free disk space in bytes by member name, where it is known.
        drained: returns a context in which the named member is out of the load balancer.

    Raises:
        membership.OperatorError: a check failed. The message names the members that are done.
        errors.EtcdError: etcd rejected a request, or did not respond.
    """
    # If the lock is not acquired, continue anyway and rely on the health checks.
    with cluster_lock(client, _LOCK_WAIT):
        found = client.observe()
        full = any(alarm.kind == "NOSPACE" for alarm in found.alarms or ())
        chosen = [membership.find(found.members, which)] if which else found.members
        down = [m for m in found.members if full and is_down(client, m)]
        # A member that the operator asked for by name is never skipped.
        skipped = {m.id for m in down if not (which and m in chosen)}
        _check_members(client, found.members, skipped, ())
        for member in down:
            say(f"Skipping {member.name}, which is not responding")
        chosen = [member for member in chosen if member.id not in skipped]
        for member in chosen:
            if member.name in free:
                _check_free_space(client, member, free[member.name])
        done: list[DefragResult] = []
        for member in sorted(chosen, key=lambda m: (m.id == found.leader, m.name)):
            lock = contextlib.nullcontext(True) if alone is None else alone(member)
            with drained(member.name), lock as acquired:
                _check_members(client, client.observe().members, skipped, done)
                url = member.client_urls[0]
                # Defragmenting during a snapshot would block the member until the snapshot ends.
                if not acquired or metrics.is_handling(client.metrics(url), "Snapshot"):
                    _abort(f"a snapshot of {member.name} is being taken", done)
                before, after, seconds = defragment_endpoint(client, url)
            done.append(DefragResult(member, before, after, seconds))
            say(f"Defragmented {member.name}: its database went from {before} to {after} bytes")
    return tuple(done)


def _check_free_space(client: Client, member: Member, free: int) -> None:
    """Raise unless the disk has space for the database copy that a defragmentation writes."""
    status = client.status(member.client_urls[0])
    needed = policy.disk_needed(status.db_in_use or status.db_size)
    if free < needed:
        raise membership.OperatorError(
            f"Nothing was defragmented. {member.name} needs {(needed >> 20) + 1} MiB for a "
            f"second copy of its database, but has only {free >> 20} MiB free. Free some space"
        )


def defragment_endpoint(client: Client, url: str) -> tuple[int, int, float]:
    """Defragment one member without any checks, and wait until it serves reads again.

    Returns:
        The size of its database before and after, in bytes, and the seconds that it took.

    Raises:
        errors.EtcdError: the defragmentation failed, or the member did not come back.
    """
    before, began = client.status(url).db_size, time.monotonic()
    client.defragment(url, timeout=_DEFRAG_TIMEOUT + before / snapshot.SLOW_DISK)
    seconds = time.monotonic() - began
    until = time.monotonic() + _RECOVERY_TIMEOUT
    while True:
        try:
            client.health(url)
            return before, client.status(url).db_size, seconds
        except errors.EtcdError:  # noqa: PERF203 - retry until the deadline
            if time.monotonic() > until:
                raise
            time.sleep(0.2)


def _check_members(
    client: Client, members: Sequence[Member], skipped: set[int], done: Sequence[DefragResult]
) -> None:
    """Raise unless every member is a healthy, up-to-date voter, or is skipped and still down."""
    members = [member for member in members if member.healthy or member.id not in skipped]
    for member in members:
        if member.learner:
            _abort(f"{member.name} is a learner and may still be catching up", done)
        if not member.healthy:
            _abort(f"{member.name} is not responding or has no leader", done)
        try:
            client.health(member.client_urls[0])
        except errors.EtcdError as error:
            _abort(f"{member.name} cannot serve reads ({error})", done)
    newest = max(member.raft_index for member in members)
    for member in members:
        if newest - member.raft_index > queries.CATCH_UP:
            _abort(f"{member.name} is {newest - member.raft_index} raft entries behind", done)


def _abort(reason: str, done: Sequence[DefragResult]) -> None:
    names = ", ".join(each.member.name for each in done)
    outcome = f"Stopped after defragmenting {names}" if done else "Nothing was defragmented"
    raise membership.OperatorError(f"{outcome}, because {reason}. Try again later")
