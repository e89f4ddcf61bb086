"""etcd's responses as plain records, and the functions that build them from gRPC messages."""

from __future__ import annotations

import pathlib
from typing import NamedTuple

import msgspec

from cluster.model.view import Alarm, Member
from etcd import proto
from etcd.client.comparison import Comparison
from etcd.client.comparison import HashKV as HashKV


class EndpointStatus(msgspec.Struct, frozen=True):
    """The status that a member reports about itself.

    Attributes:
        version: its etcd version, such as `3.5.16`.
        db_size: bytes of its database file.
        db_in_use: bytes of the file that are in use, or 0 if not reported.
        leader: the member ID of its raft leader, or 0 if it has none.
        raft_index: its last committed raft index.
        raft_applied: its last applied raft index.
        errors: the problems that it reports, mostly alarms.
        latency: seconds that the request took.
        storage_version: such as `3.6.0`. Empty before etcd 3.6.
        downgrading: whether a downgrade is enabled. Always False before etcd 3.6.
    """

    endpoint: str
    member_id: int
    cluster_id: int
    version: str
    db_size: int
    db_in_use: int
    leader: int
    learner: bool
    raft_term: int
    raft_index: int
    raft_applied: int
    errors: tuple[str, ...]
    latency: float
    storage_version: str = ""
    downgrading: bool = False


class Probe(msgspec.Struct, frozen=True):
    """The result of a status request: either the status or an error message."""

    endpoint: str
    status: EndpointStatus | None = None
    error: str = ""


class Membership(msgspec.Struct, frozen=True):
    """A member list. Only `Client.observe` sets `leader`, `alarms` and `comparison`.

    Attributes:
        members: sorted by name.
        cluster_id: the cluster of the member that responded.
        leader: the raft leader's member ID, or 0 if no member reported a leader.
        alarms: the active alarms, or None if they are unknown.
        comparison: the result of comparing the voters' revisions.
    """

    members: tuple[Member, ...]
    cluster_id: int
    leader: int = 0
    alarms: tuple[Alarm, ...] | None = None
    comparison: Comparison | None = None

    @property
    def disputed(self) -> bool:
        """Whether members differ and no majority shows which of them is wrong."""
        return self.comparison is not None and self.comparison.disputed

    @property
    def member_ids(self) -> frozenset[int]:
        """The IDs of the members."""
        return frozenset(member.id for member in self.members)

    def by_id(self, member_id: int) -> Member | None:
        """Return the member with this ID, or None."""
        return next((m for m in self.members if m.id == member_id), None)

    def by_url(self, peer_url: str) -> Member | None:
        """Return the member with this peer URL, or None."""
        return next((m for m in self.members if peer_url in m.peer_urls), None)


class KeyValue(msgspec.Struct, frozen=True):
    """One key at one revision."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int


class Download(msgspec.Struct, frozen=True):
    """A downloaded snapshot: its size in bytes, the file's SHA-256, and the time it took."""

    path: pathlib.Path
    size: int
    sha256: str
    seconds: float


def parse_alarms(response: proto.AlarmResponse) -> tuple[Alarm, ...]:
    """Return the alarms in an `AlarmResponse`, without those of unknown types."""
    kinds = {proto.AlarmType.NOSPACE: "NOSPACE", proto.AlarmType.CORRUPT: "CORRUPT"}
    return tuple(Alarm(a.memberID, kinds[a.alarm]) for a in response.alarms if a.alarm in kinds)


def parse_member(message: proto.Member) -> Member:
    """Convert a `Member` message."""
    return Member(
        id=message.ID,
        name=message.name,
        peer_urls=tuple(sorted(message.peerURLs)),
        client_urls=tuple(sorted(message.clientURLs, key=lambda url: (_is_local(url), url))),
        learner=message.isLearner,
    )


def _is_local(url: str) -> bool:
    """Return whether a URL is of use only on the member's own machine."""
    return url.partition("://")[2].startswith(("127.", "localhost:", "[::1]", "0.0.0.0:"))


def parse_membership(response: proto.MemberListResponse) -> Membership:
    """Convert a `MemberListResponse`."""
    members = sorted(map(parse_member, response.members), key=lambda m: (m.name, m.id))
    return Membership(tuple(members), response.header.cluster_id)


def parse_status(endpoint: str, response: proto.StatusResponse, latency: float) -> EndpointStatus:
    """Convert a `StatusResponse` that took `latency` seconds."""
    return EndpointStatus(
        endpoint=endpoint,
        member_id=response.header.member_id,
        cluster_id=response.header.cluster_id,
        version=response.version,
        db_size=response.dbSize,
        db_in_use=response.dbSizeInUse,
        leader=response.leader,
        learner=response.isLearner,
        raft_term=response.raftTerm,
        raft_index=response.raftIndex,
        raft_applied=response.raftAppliedIndex or response.raftIndex,
        errors=tuple(response.errors),
        latency=latency,
        storage_version=response.storageVersion,
        downgrading=response.downgradeInfo.enabled,
    )


def parse_key_value(kv: proto.KeyValue) -> KeyValue:
    """Convert a `KeyValue` message."""
    return KeyValue(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)


def defrag_lease(member_id: int) -> int:
    """Return the ID of the lease that exists while a keeper defragments this member."""
    return (member_id ^ int.from_bytes(b"defrag", "big")) >> 1  # Lease IDs have 63 bits.


MAX_LAST_KEY_BYTES = 1024
"""The longest key that a `LastWrite` may name."""


class LastWrite(NamedTuple):
    """The key that was written last, in hexadecimal, and a digest of its value and metadata.

    `digest` is "" if the write was a deletion. See `etcd.changelog.last_write`.
    """

    key: str
    digest: str
