"""Online work: the one class that talks to a running etcd.

Each floor stands on the one below: this (members), `maintenance`, `keys`, `transport` (endpoints,
failover), and there `gateway` and `grpc_calls`.
"""

from __future__ import annotations

import contextlib
import dataclasses
import ipaddress
import time
from typing import TYPE_CHECKING

import errors
from cluster.model.view import Alarm, Member
from etcd.client import grpc_channel, maintenance, responses, transport
from etcd.faults import consistency

if TYPE_CHECKING:
    from collections.abc import Sequence


class Client(maintenance.Maintenance):
    """A connection to a cluster through several endpoints, tried in order.

    Not for use by several threads at once. Everything raises `errors.EtcdError`.
    """

    def members(self, linearizable: bool = True) -> responses.Membership:
        """The member list; `healthy`, `raft_index` and `corrupt` of its members are not known.

        Args:
            linearizable: agreed by a quorum; otherwise what the endpoint believes.
        """

        def ask(endpoint: str, timeout: float) -> responses.Membership:
            if linearizable:
                # etcd 3.4 answers from local state whatever the request says: a linearizable
                # read first makes that state at least as new as this moment.
                began = time.monotonic()
                try:
                    self._look(endpoint, "read", timeout)
                except errors.LearnerError:
                    raise
                except errors.RefusedError:
                    pass  # no permission, or a CORRUPT alarm: refused by a quorum all the same
                timeout = max(timeout - (time.monotonic() - began), 0.1)
            wanted = "members" if linearizable else "local members"
            return responses.membership(self._look(endpoint, wanted, timeout))

        return self._failover(ask)

    def observe(self, local: responses.EndpointStatus | None = None) -> responses.Membership:
        """The linearizable member list, with each member's health, raft index and corruption.

        Members are probed in parallel at their own client URLs, within half the timeout. Each
        voter then has the same time to serve a linearizable read, and the revisions are compared.

        Args:
            local: what a member has just told of itself; it is not asked again.
        """
        membership = self.members()
        urls = {m.id: m.client_urls[0] for m in membership.members if m.client_urls}
        told: dict[int, responses.EndpointStatus | None] = {}
        if local is not None and urls.pop(local.member_id, None):
            told[local.member_id] = local
        probes = self.statuses(tuple(urls.values()), self.timeout / 2)
        by_endpoint = {probe.endpoint: probe.status for probe in probes}
        told |= {id_: by_endpoint[transport.normal(url)] for id_, url in urls.items()}
        alarms: tuple[Alarm, ...] | None = None
        with contextlib.suppress(errors.EtcdError):
            alarms = self.alarms()
        corrupt = {alarm.member_id for alarm in alarms or () if alarm.kind == "CORRUPT"}
        led = [status for status in told.values() if status and status.leader]
        members: list[Member] = []
        for member in membership.members:
            seen = dataclasses.replace(member, corrupt=member.id in corrupt)
            status = told.get(member.id)
            if status is not None and status.member_id == member.id:
                seen = dataclasses.replace(
                    seen,
                    healthy=status.leader != 0,
                    raft_index=status.raft_index,
                    version=status.version,
                    storage_version=status.storage_version,
                    downgrading=status.downgrading,
                    size=status.db_size,
                )
            members.append(seen)
        readable = {
            m.id: status.endpoint
            for m in members
            if m.healthy and not m.learner and (status := told[m.id])
        }
        voters = tuple(m for m in members if not m.learner)
        comparison = consistency.compare_revisions(self, voters, readable, self.timeout / 2)
        stalled = readable.keys() - comparison.revisions.keys()
        diverged = comparison.diverged
        return dataclasses.replace(
            membership,
            members=tuple(
                dataclasses.replace(
                    m,
                    healthy=m.healthy and m.id not in stalled,
                    stalled=m.id in stalled,
                    diverged=m.id in diverged,
                )
                for m in members
            ),
            comparison=comparison,
            leader=max(led, key=lambda status: status.raft_term).leader if led else 0,
            alarms=alarms,
        )

    def add_learner(self, peer_urls: Sequence[str], deadline: float = 12.0) -> Member:
        """Add a learner; when one was added at these peer URLs already, answer with that one.

        Args:
            peer_urls: where its peers will reach it.
            deadline: seconds to go on while etcd refuses because of a recent change (its 5 s
                rule) or a change of leader.

        Raises:
            errors.RefusedError: a member that has started is on record there: another one, whose
                machine has moved or is gone.
        """
        wanted = tuple(peer_urls)

        def attempt() -> Member:
            for member in self.members().members:
                if not set(member.peer_urls) & set(wanted):
                    continue
                if member.name:
                    raise errors.RefusedError(
                        f"etcd knows {member.name} by the address of this unit, which joins once "
                        f"{member.name} has told its new address, or is removed"
                    )
                return member
            facts = self._request("MemberAdd", {"peerURLs": [*wanted], "isLearner": True})
            return responses.member(facts["member"])

        return self._patiently(attempt, deadline)

    def promote(self, member_id: int, deadline: float = 0.0) -> bool:
        """Make a learner a voter; False when it is one already.

        Raises:
            errors.NotInSyncError: it has not caught up (or never started); ask again later.
        """

        def attempt() -> bool:
            member = self.members().by_id(member_id)
            if member is None:
                raise errors.NoSuchMemberError(f"there is no member {member_id:x}")
            if not member.learner:
                return False
            self._request("MemberPromote", {"ID": member_id})
            return True

        return self._patiently(attempt, deadline)

    def remove(self, member_id: int, deadline: float = 12.0) -> bool:
        """Remove a member; False when it is gone already."""
        request = grpc_channel.messages().MemberRemoveRequest(ID=member_id)

        def attempt() -> bool:
            try:
                self._call("clusterstub", "MemberRemove", request)
            except errors.NoSuchMemberError:
                return False
            return True

        return self._patiently(attempt, deadline)

    def update(
        self,
        member_id: int,
        peer_urls: Sequence[str],
        deadline: float = 12.0,
        *,
        vacated: bool = False,
    ) -> bool:
        """Change where its peers reach a member; False when they do so already.

        Args:
            member_id: the member.
            peer_urls: where it is now.
            deadline: as for `add_learner`.
            vacated: whoever else is on record there has moved away, and is put nowhere until its
                own update: etcd lists an address once, and two may have changed places.

        Raises:
            errors.LearnerError: it is a learner: etcd before 3.5.31 and 3.6.12 would promote it.
        """

        def attempt() -> bool:
            known = self.members()
            member = known.by_id(member_id)
            if member is None:
                raise errors.NoSuchMemberError(f"there is no member {member_id:x}")
            if set(member.peer_urls) == set(peer_urls):
                return False
            if member.learner:
                raise errors.LearnerError(
                    f"member {member.name or f'{member_id:x}'} is a learner: its peer URL can "
                    "change after it was promoted, or it is removed and added again"
                )
            for other in known.members if vacated else ():
                if other is not member and not other.learner and {*other.peer_urls} & {*peer_urls}:
                    self._put_urls(other.id, [_nowhere(other.id)])
            self._put_urls(member_id, peer_urls)
            return True

        return self._patiently(attempt, deadline)

    def rewrite_voters(self) -> None:
        """Have all members write each voter into their databases anew, as it is."""
        for member in self.members().members:
            if not member.learner:
                self._put_urls(member.id, member.peer_urls)

    def _put_urls(self, member_id: int, urls: Sequence[str]) -> None:
        request = grpc_channel.messages().MemberUpdateRequest(ID=member_id, peerURLs=tuple(urls))
        self._call("clusterstub", "MemberUpdate", request)

    def leader(self) -> int:
        """Member ID of the raft leader.

        Raises:
            errors.NoQuorumError: there is none.
        """
        leader = self.status().leader
        if not leader:
            leader = next((p.status.leader for p in self.statuses() if p.status), 0)
        if not leader:
            raise errors.NoQuorumError("the cluster has no leader")
        return leader

    def move_leader(self, to: int, deadline: float = 10.0) -> bool:
        """Hand leadership to the voter `to` and wait until it has it; False when it had it.

        Args:
            to: member ID of the next leader.
            deadline: seconds.
        """
        rpc = grpc_channel.messages()
        until = time.monotonic() + deadline

        def attempt() -> bool:
            leader = self.leader()
            if leader == to:
                return False
            target = self.members(linearizable=False).by_id(to)
            if target is None:
                raise errors.NoSuchMemberError(f"there is no member {to:x}")
            if target.learner:
                raise errors.LearnerError(
                    f"member {target.name or f'{to:x}'} is a learner and cannot lead"
                )
            endpoint = self._endpoint_of(leader)
            self._send(
                endpoint, "maintenancestub", "MoveLeader", rpc.MoveLeaderRequest(targetID=to),
                max(until - time.monotonic(), 0.5),
            )  # fmt: skip
            return True

        moved = self._patiently(attempt, deadline)
        while moved:
            with contextlib.suppress(errors.EtcdError):
                if self.leader() == to:
                    break
            if time.monotonic() > until:
                raise errors.NoQuorumError(
                    f"leadership did not reach member {to:x} within {deadline:.0f} s"
                )
            time.sleep(0.05)
        return moved

    def _endpoint_of(self, member_id: int) -> str:
        """An endpoint that is this member's: a probed one of ours, or its client URL."""
        for probe in self.statuses():
            if probe.status and probe.status.member_id == member_id:
                return probe.endpoint
        member = self.members(linearizable=False).by_id(member_id)
        if member is None or not member.client_urls:
            raise errors.UnreachableError(f"no endpoint of member {member_id:x} is known")
        return transport.normal(member.client_urls[0])


def _nowhere(member_id: int) -> str:
    """A peer URL of this member alone, in the network that discards everything (RFC 6666)."""
    return f"https://[{ipaddress.IPv6Address((0x100 << 112) + member_id)}]:2380"
