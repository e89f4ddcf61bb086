"""The real etcd client on a fake transport, which responds as a cluster in some state would."""

from __future__ import annotations

import dataclasses
import pathlib
from typing import Any

import errors
from cluster.model import generation
from cluster.model.generation import Generation, InitialMember, Rollback
from cluster.model.unit_record import DiskFacts
from cluster.model.view import Alarm, Member
from etcd import proto
from etcd.client import responses
from etcd.client.api import Client

URLS = tuple(f"https://198.18.0.1{number}:2379" for number in range(4))
MEMBERS = tuple(
    Member(
        10 + number, f"etcd-{number}", (URLS[number].replace("2379", "2380"),), (URLS[number],),
        healthy=True, raft_index=9, version="3.5.16",
    )
    for number in range(3)
)  # fmt: skip

RECORD = Generation(
    2, "two", generation.Source.BACKUP,
    tuple(InitialMember(f"etcd/{n}", MEMBERS[n].peer_urls[0]) for n in range(3)),
    Rollback(first_revision=9, reason="no room"), confirmed=True,
)  # fmt: skip
FACTS = DiskFacts(2, 90, 40)


@dataclasses.dataclass(frozen=True)
class Situation:
    """The cluster as a unit observes it.

    Attributes:
        members: etcd's member list.
        answers: whether a quorum responds, or None if no member responds at all.
        alarms: the active alarms.
        record: the committed generation.
        proposal: the proposed generation.
        facts: the state of this unit's data.
    """

    members: tuple[Member, ...] = MEMBERS
    answers: bool | None = True
    alarms: tuple[Alarm, ...] = ()
    record: Generation | None = RECORD
    proposal: Generation | None = None
    facts: DiskFacts | None = FACTS


class FakeTransport:
    """Responds to read requests as a cluster in a given situation would."""

    def __init__(self, found: Situation) -> None:
        self._found = found
        self.endpoints = tuple(m.client_urls[0] for m in found.members if m.client_urls) or URLS
        self.preferred = self.endpoints[0]

    def send(self, endpoint: str, method: str, *args: Any, require_leader: bool = False) -> Any:
        found = self._found
        self._reach(require_leader)
        here = next((m for m in found.members if endpoint in m.client_urls), None)
        header = {"cluster_id": 7, "member_id": here.id if here else 0, "revision": 9}
        if method == "KV/Range":
            response = proto.RangeResponse(header=header)
            raw = args and isinstance(args[0], bytes)
            return response.SerializeToString() if raw else response
        if method == "Maintenance/Status" and here and here.healthy:
            leader = found.members[0].id if found.answers else 0
            return proto.StatusResponse(
                header=header, version="3.5.16", leader=leader, dbSize=20480
            )
        if method == "Cluster/MemberList":
            response = proto.MemberListResponse(header=header)
            for m in found.members:
                response.members.add(
                    ID=m.id,
                    name=m.name,
                    peerURLs=m.peer_urls,
                    clientURLs=m.client_urls,
                    isLearner=m.learner,
                )
            return response
        raise errors.UnreachableError(f"{endpoint}: connection refused\x1b")

    def call(self, method: str, request: Any, **_: Any) -> Any:
        if method == "Maintenance/Alarm" and request.action == request.GET:
            self._reach(True)
            alarms = [{"memberID": a.member_id, "alarm": a.kind} for a in self._found.alarms]
            return proto.AlarmResponse(alarms=alarms)
        return self.send(self.preferred, method, require_leader=True)

    def snapshot_channel(self, endpoint: str, **_: Any) -> Any:
        raise errors.UnreachableError(f"{endpoint}: connection refused")

    def get_page(self, *_: Any) -> str:
        self._reach(False)
        return '{"etcdserver": "3.5.16", "etcdcluster": "3.5.0"}'

    def failover(self, attempt: Any, *_: Any) -> Any:
        return attempt(self.preferred, 1.0)

    def _reach(self, by_quorum: bool) -> None:
        if self._found.answers is None:
            raise errors.UnreachableError("no etcd endpoint responded")
        if by_quorum and not self._found.answers:
            raise errors.NoQuorumError("the cluster has no leader")


class Etcd(Client):
    """The real client on a fake transport."""

    def __init__(self, found: Situation) -> None:
        self.transport: Any = FakeTransport(found)
        self.endpoints = self.transport.endpoints
        self.timeout = 1.0

    def snapshot(self, path: pathlib.Path, *_: Any, **__: Any) -> responses.Download:
        raise errors.UnreachableError("the stream ended")
