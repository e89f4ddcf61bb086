"""Compaction, defragmentation and alarm disarming, with safety checks for operator commands."""

from __future__ import annotations

import contextlib
import math
import time
import types
from collections.abc import Callable, Mapping, Sequence

import msgspec

import errors
from cluster.analysis import absence
from cluster.maintenance import blocking, policy
from cluster.model.view import Member
from etcd.admin import blocking_calls, defrag_request, lease_locks, membership
from etcd.admin.defrag_request import DefragStage
from etcd.client import metrics
from etcd.client.api import Client
from etcd.client.responses import Membership
from etcd.faults import stall
from etcd.offline import snapshot
from machine.waiting import wait_until

_DEFRAG_TIMEOUT = 600.0  # seconds, in addition to the time to copy the database
_RECOVERY_TIMEOUT = 60.0  # seconds for a defragmented member to serve reads again
_LOCK_WAIT = 120.0  # seconds that an operator's command waits for the lock
SNAPSHOT_WAIT = 300.0  # seconds that it waits for a member to finish sending a snapshot
_PROBE_TIMEOUT = 2.0  # seconds for the metrics of a member that serves no reads
_DISPUTED = "the members hold different data"


class DefragResult(msgspec.Struct, frozen=True):
    """The size in bytes of a member's database before and after, and the seconds it took.

    `blocked` is why clients had to wait for a large database, or "" if they did not.
    """

    member: Member
    before: int
    after: int
    seconds: float
    blocked: str = ""

    @property
    def reclaimed(self) -> int:
        """The bytes of disk space that were freed."""
        return max(self.before - self.after, 0)


def compact(
    client: Client,
    revision: int = 0,
    physical: bool = True,
    check: Callable[[int], None] = lambda _: None,
) -> int:
    """Discard the history before a revision, and return that revision.

    Revision 0 means the latest, which keeps only the current version of each key. With `physical`,
    wait until the history has been deleted from the database. `check` is called with the revision
    first, and may raise an error to prevent the compaction.

    Raises:
        membership.OperatorError: the revision is in the future, or is already compacted.
    """
    newest = client.revision()
    if not 0 <= revision <= newest:
        raise membership.OperatorError(
            f"Nothing was compacted. The latest revision is {newest}. Choose a revision no higher "
            "than that"
        )
    chosen = revision or newest
    check(chosen)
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
    if member.healthy or member.defragmenting:
        return False
    with contextlib.suppress(errors.EtcdError):
        for url in member.client_urls[:1]:
            return not stall.is_busy(client.metrics(url, _PROBE_TIMEOUT))
    return True


def defragment(
    client: Client,
    which: str = "",
    alone: Callable[[Member], contextlib.AbstractContextManager[bool]] | None = None,
    say: Callable[[str], None] = lambda _: None,
    free: Mapping[str, int] = types.MappingProxyType({}),
    drained: Callable[[str], contextlib.AbstractContextManager[object]] = contextlib.nullcontext,
    snapshot_wait: float = 0.0,
) -> tuple[DefragResult, ...]:
    """Defragment the members one at a time, the raft leader last.

    A member serves no requests while it is defragmented. The cluster is therefore checked before
    each member, and the operation stops as soon as any member is not ready (see `absence`). If the
    keeper is defragmenting a member, this waits for it for up to two minutes.

    A member with a large database is hidden by its own keeper, so that clients use the others.
    If it cannot be hidden, its clients wait.

    Under NOSPACE, members that are down are skipped, because writes stay blocked otherwise.

    Args:
        client: a client of the cluster.
        which: the name or hexadecimal ID of a single member, or "" for all.
        alone: returns a context manager that keeps the charm from taking a snapshot of a member.
            The context manager yields False if a snapshot is already running.
        say: called with a progress message after each member.
        free: free disk space in bytes by member name, where it is known.
        drained: returns a context in which the named member is out of the load balancer.
        snapshot_wait: seconds to wait for each member to finish sending a snapshot.

    Raises:
        membership.OperatorError: a check failed. The message names the members that are done.
    """
    # If the lock is not acquired, continue anyway and rely on the health checks.
    with lease_locks.acquire(client, lease_locks.DEFRAG, _LOCK_WAIT):
        found = client.observe()
        full = any(alarm.kind == "NOSPACE" for alarm in found.alarms or ())
        chosen = [membership.find(found.members, which)] if which else found.members
        down = [m for m in found.members if full and is_down(client, m)]
        # A member that the operator asked for by name is never skipped.
        skipped = {m.id for m in down if not (which and m in chosen)}
        _check_members(client, found, skipped, ())
        for member in down:
            say(f"Skipping {member.name}, which is not responding")
        chosen = [member for member in chosen if member.id not in skipped]
        for member in chosen:
            if member.name in free:
                _check_free_space(client, member, free[member.name])
        done: list[DefragResult] = []
        for member in sorted(chosen, key=lambda m: (m.id == found.leader, m.name)):
            _await_snapshot(client, member, snapshot_wait, say)
            lock = contextlib.nullcontext(True) if alone is None else alone(member)
            with drained(member.name), lock as acquired:
                _check_members(client, client.observe(), skipped, done)
                url = member.client_urls[0]
                # Defragmenting during a snapshot would block the member until the snapshot ends.
                if not acquired or metrics.is_handling(client.metrics(url), "Snapshot"):
                    _abort(f"a snapshot of {member.name} is being taken", done)
                result = _defragment_member(client, member, len(found.members), full, say, done)
            done.append(result)
            say(
                f"Defragmented {member.name}: its database went from {result.before} to "
                f"{result.after} bytes"
            )
    return tuple(done)


def describe_blocking(done: Sequence[DefragResult]) -> str:
    """Return a warning that names the members whose clients had to wait, or ""."""
    return ". ".join(
        f"{each.member.name} blocked its clients for {each.seconds:.1f} s, because {each.blocked}"
        for each in done
        if each.blocked
    )


def _await_snapshot(
    client: Client, member: Member, wait: float, say: Callable[[str], None]
) -> None:
    def is_idle() -> bool:
        return not metrics.is_handling(client.metrics(member.client_urls[0]), "Snapshot")

    if wait and not is_idle():
        say(f"Waiting for {member.name} to finish sending a snapshot")
        wait_until(is_idle, wait, interval=2.0)


def _defragment_member(
    client: Client,
    member: Member,
    members: int,
    full: bool,
    say: Callable[[str], None],
    done: Sequence[DefragResult],
) -> DefragResult:
    """Defragment one of `members` members, through its keeper if it should be hidden."""
    url = member.client_urls[0]
    reason = ""
    status = client.status(url)
    began = time.monotonic()
    if policy.needs_hiding(status.db_in_use, members, full=full):
        client.avoid(url)
        # The member restarts, copies its database, and catches up.
        timeout = 3 * estimate_timeout(status.db_size)
        stage, reason = defrag_request.send(client, member.id, timeout)
        if stage is DefragStage.FAILED:
            _abort(f"{member.name} could not be defragmented: {reason}", done)
        if stage is DefragStage.DONE:
            after = await_reads(client, url)
            return DefragResult(member, status.db_size, after, time.monotonic() - began)
        _check_members(client, client.observe(), set(), done)
        if metrics.is_handling(client.metrics(url), "Snapshot"):
            _abort(f"a snapshot of {member.name} is being taken", done)
    elif not blocking.is_allowed(status.db_in_use):
        reason = "NOSPACE is active" if full else "the cluster has fewer than three members"
    if reason:
        say(f"Requests to {member.name} wait while it is defragmented, because {reason}")
    return DefragResult(member, *defragment_endpoint(client, url, asked=True), reason)


def _check_free_space(client: Client, member: Member, free: int) -> None:
    """Raise unless the disk has space for the database copy that a defragmentation writes."""
    status = client.status(member.client_urls[0])
    needed = policy.disk_needed(status.db_in_use or status.db_size)
    if free < needed:
        raise membership.OperatorError(
            f"Nothing was defragmented. {member.name} needs {(needed >> 20) + 1} MiB for a "
            f"second copy of its database, but has only {free >> 20} MiB free. Free some space"
        )


def defragment_endpoint(
    client: Client, url: str, *, asked: bool = False
) -> tuple[int, int, float]:
    """Defragment a running member, and wait until it serves reads again.

    The other members are not checked. `asked` means that the operator accepts the pause.

    Returns:
        The size of its database before and after, in bytes, and the seconds that it took.
    """
    before = client.status(url).db_size
    began = time.monotonic()
    blocking_calls.defragment(client, url, estimate_timeout(before), asked=asked)
    seconds = time.monotonic() - began
    return before, await_reads(client, url), seconds


def estimate_timeout(size: int) -> float:
    """Return the seconds that defragmenting `size` bytes may take on a slow disk."""
    return _DEFRAG_TIMEOUT + size / snapshot.SLOW_DISK


def await_reads(client: Client, url: str) -> int:
    """Wait until a defragmented member serves reads, and return its database's size in bytes."""
    until = time.monotonic() + _RECOVERY_TIMEOUT
    while True:
        try:
            client.health(url)
            return client.status(url).db_size
        except errors.EtcdError:
            if time.monotonic() > until:
                raise
            time.sleep(0.2)


def _check_members(
    client: Client, found: Membership, skipped: set[int], done: Sequence[DefragResult]
) -> None:
    """Raise unless every member is ready and serves reads, or is skipped and still down."""
    members = [member for member in found.members if member.healthy or member.id not in skipped]
    if unready := absence.list_unready(members, suspect=found.disputed):
        reason = _DISPUTED if found.disputed else _describe_unready(members, unready[0])
        _abort(reason, done)
    for member in members:
        try:
            client.health(member.client_urls[0])
        except errors.EtcdError as error:
            _abort(f"{member.name} cannot serve reads ({error})", done)


def _describe_unready(members: Sequence[Member], member: Member) -> str:
    if member.learner:
        return f"{member.name} is a learner and may still be catching up"
    if member.defragmenting:
        return f"{member.name} is already being defragmented"
    if member.corrupt or member.diverged:
        return f"the data of {member.name} differs from that of the other members"
    if not member.healthy:
        return f"{member.name} is not responding or has no leader"
    return f"{member.name} is {absence.measure_lag(members, member)} raft entries behind"


def _abort(reason: str, done: Sequence[DefragResult]) -> None:
    names = ", ".join(each.member.name for each in done)
    outcome = f"Stopped after defragmenting {names}" if done else "Nothing was defragmented"
    raise membership.OperatorError(f"{outcome}, because {reason}. Try again later")
