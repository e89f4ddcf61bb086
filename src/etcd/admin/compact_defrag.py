"""Compaction and defragmentation by hand, refused where they would hurt the cluster."""

from __future__ import annotations

import contextlib
import dataclasses
import math
import re
import time
import types
from typing import TYPE_CHECKING

import errors
from cluster.analysis import queries
from cluster.model.view import Member
from etcd.admin import membership
from etcd.client.api import Client
from etcd.offline import snapshot

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence


_DEFRAGMENT = 600.0  # seconds that it may take beside copying the database
_BACK = 60.0  # seconds within which a defragmented member answers again
_LOG = 64 << 20  # bytes that etcd's log may take meanwhile
_REQUEST = 1536 << 10  # bytes of the largest request, as etcd has it by itself
_STREAMS = re.compile(
    r'^grpc_server_(started|handled)_total\{[^}\n]{0,500}grpc_method="Snapshot"[^}\n]{0,500}\} '
    r"([0-9]{1,20}(?:\.[0-9]{1,20})?(?:e\+?[0-9]{1,2})?)$",
    re.M,
)
_QUOTA = re.compile(
    r"^etcd_server_quota_backend_bytes ([0-9]{1,20}(?:\.[0-9]{1,20})?(?:e\+?[0-9]{1,2})?)$", re.M
)


@dataclasses.dataclass(frozen=True)
class Defragmented:
    """One member's database file before and after, bytes, and the seconds it took."""

    member: Member
    before: int
    after: int
    seconds: float

    @property
    def reclaimed(self) -> int:
        """Bytes given back to the disk."""
        return max(self.before - self.after, 0)


def compact(online: Client, revision: int = 0, physical: bool = True) -> int:
    """Forget the history before a revision; answers with that revision.

    Args:
        online: a client of the cluster.
        revision: 0 for the newest: only the last version of each key is left.
        physical: wait until what is forgotten is off every page.

    Raises:
        membership.OperatorError: the revision has not come yet, or is compacted already.
        errors.EtcdError: etcd refused, or does not answer.
    """
    newest = online.revision()
    if not 0 <= revision <= newest:
        raise membership.OperatorError(
            f"nothing was compacted: the newest revision is {newest}, choose one up to that"
        )
    chosen = revision or newest
    try:
        online.compact(chosen, physical)
    except errors.CompactedError as error:
        raise membership.OperatorError(
            f"nothing was compacted: revision {chosen} was compacted before, choose a newer one"
        ) from error
    return chosen


def disarm(online: Client) -> int:
    """Disarm all alarms; answers how many there were.

    Raises:
        membership.OperatorError: a database is still full: the next write would arm NOSPACE again.
        errors.EtcdError: etcd refused, or does not answer.
    """
    if any(alarm.kind == "NOSPACE" for alarm in online.alarms()):
        # Pages that a compaction freed are in the file until it is defragmented, and count.
        members = online.observe().members
        if full := [m.name for m in members if m.size + _REQUEST >= _quota(online, m)]:
            raise membership.OperatorError(
                f"nothing was disarmed: the database of {', '.join(full)} is still full, and the "
                "next write would arm NOSPACE again: compact, then defragment, or raise "
                "quota-backend-bytes, and disarm after that"
            )
    return online.disarm()


def _quota(online: Client, member: Member) -> float:
    """Bytes at which a member refuses writes, as it runs now; infinite where it does not tell."""
    with contextlib.suppress(errors.EtcdError):
        if member.healthy and (told := _QUOTA.search(online.metrics(member.client_urls[0]))):
            return float(told[1])
    return math.inf


def defragment(
    online: Client,
    which: str = "",
    alone: Callable[[Member], contextlib.AbstractContextManager[bool]] | None = None,
    say: Callable[[str], None] = lambda _: None,
    free: Mapping[str, int] = types.MappingProxyType({}),
) -> tuple[Defragmented, ...]:
    """Defragment one member after another, the raft leader last; each answers nobody meanwhile.

    The members are looked at anew before each: as soon as one is not well, the others are left.

    Args:
        online: a client of the cluster.
        which: name or hexadecimal ID of the only one to defragment, "" for all.
        alone: keeps snapshots away from a member; gives False where one is being taken.
        say: told in words how far it is.
        free: bytes that the disks of members have free, by name, as far as that is known.

    Raises:
        membership.OperatorError: the cluster is not well enough, or a disk has too little room;
            says which members are done.
        errors.EtcdError: etcd refused, or does not answer.
    """
    members = _well(online, ())
    leader = online.leader()
    chosen = [membership.find(members, which)] if which else members
    for member in chosen:
        if member.name in free:
            _refuse_small(online, member, free[member.name])
    done: list[Defragmented] = []
    for member in sorted(chosen, key=lambda m: (m.id == leader, m.name)):
        if done:
            _well(online, done)
        if alone is None:
            found = _one(online, member, done)
        else:
            with alone(member) as had:
                if not had:
                    _refuse(f"a snapshot of {member.name} is being taken", done)
                found = _one(online, member, done)
        done.append(found)
        say(f"{member.name}: {found.before} bytes before, {found.after} after")
    return tuple(done)


def _refuse_small(online: Client, member: Member, free: int) -> None:
    """Refuse where there is no room: etcd writes what is in use anew before the old file goes."""
    status = online.status(member.client_urls[0])
    needed = (status.db_in_use or status.db_size) + _LOG
    if free < needed:
        raise membership.OperatorError(
            f"nothing was defragmented: the disk of {member.name} has {free >> 20} MiB free, and "
            f"a second copy of its database needs {(needed >> 20) + 1} MiB: make room there first"
        )


def _one(online: Client, member: Member, done: Sequence[Defragmented]) -> Defragmented:
    url = member.client_urls[0]
    if _streaming(online.metrics(url)):
        # etcd freezes until the stream's end when it is defragmented under an open snapshot.
        _refuse(f"a snapshot of {member.name} is being taken", done)
    before, began = online.status(url).db_size, time.monotonic()
    online.defragment(url, timeout=_DEFRAGMENT + before / snapshot.SLOW_DISK)
    seconds = time.monotonic() - began
    until = time.monotonic() + _BACK
    while True:
        try:
            online.health(url)
            return Defragmented(member, before, online.status(url).db_size, seconds)
        except errors.EtcdError:  # noqa: PERF203 - until it works
            if time.monotonic() > until:
                raise
            time.sleep(0.2)


def _well(online: Client, done: Sequence[Defragmented]) -> tuple[Member, ...]:
    """The members, when each one is a voter that works and follows; an alarm is no hindrance."""
    members = online.observe().members
    for member in members:
        if member.learner:
            _refuse(f"{member.name} is a learner, which may be catching up", done)
        if not member.healthy:
            _refuse(f"{member.name} does not answer or knows no leader", done)
        try:
            online.health(member.client_urls[0])
        except errors.EtcdError as error:
            _refuse(f"{member.name} does not work: {error}", done)
    newest = max(member.raft_index for member in members)
    for member in members:
        if newest - member.raft_index > queries.CATCH_UP:
            _refuse(f"{member.name} is {newest - member.raft_index} raft entries behind", done)
    return members


def _refuse(reason: str, done: Sequence[Defragmented]) -> None:
    names = ", ".join(each.member.name for each in done)
    what = f"only {names} was defragmented" if done else "nothing was defragmented"
    raise membership.OperatorError(f"{what}: {reason}; try again when that is over")


def _streaming(page: str) -> bool:
    """Whether a snapshot of this member is on its way to anybody, by etcd's own metrics."""
    started = sum(float(value) for kind, value in _STREAMS.findall(page) if kind == "started")
    handled = sum(float(value) for kind, value in _STREAMS.findall(page) if kind == "handled")
    return started > handled
