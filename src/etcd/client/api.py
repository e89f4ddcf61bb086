"""`Client`, the one class through which the charm talks to a running etcd."""

from __future__ import annotations

import concurrent.futures
import contextlib
import ipaddress
import time
from typing import TYPE_CHECKING, Any, ClassVar, Self

from msgspec import structs

import errors
from cluster.model.view import Alarm, Member
from etcd import proto
from etcd.client import bulk, metrics, responses, snapshot_stream
from etcd.client.comparison import compare_revisions
from etcd.client.transport import Transport, normalize_url, time_left
from machine import files, untrusted
from machine.untrusted import InputError
from machine.waiting import wait_until
from tls.pem_files import TLSFiles

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterator, Mapping, Sequence


_MAX_THREADS = 16  # for requests to several members at once
_CHANGE_WAIT = 12.0  # seconds for which a membership change is retried


class Client:
    """A client of one cluster. Requests fail over between its endpoints.

    A failed request raises `errors.EtcdError`. Do not share a client between threads.

    Attributes:
        endpoints: the normalized client URLs.
        timeout: the default seconds for a request.
    """

    # The last result of `auth_enabled`. That method uses it to choose which request to send on its
    # next call. This is a class variable because most clients are short-lived.
    _auth_was_enabled: ClassVar[bool] = False

    def __init__(
        self,
        endpoints: Sequence[str],
        tls: TLSFiles,
        timeout: float = 5.0,
        check: Callable[[str, float], None] | None = None,
        dscp: int = 0,
    ) -> None:
        """Create a client. It connects on the first request.

        Args:
            endpoints: client URLs such as `https://198.18.0.10:2379`, tried in this order.
            tls: the trusted CAs, and the client certificate with its key.
            timeout: seconds for a request, over all endpoints together.
            check: called with an endpoint and a timeout before a request first fails over to that
                endpoint. It raises `errors.EtcdError` if the endpoint must not be used.
            dscp: a mark on the packets of gRPC requests, by which a firewall can recognize them.
        """
        self.transport = Transport(endpoints, tls, timeout, check, dscp)
        self.endpoints = self.transport.endpoints
        self.timeout = timeout

    def __enter__(self) -> Self:
        """Return the client."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close all connections."""
        self.close()

    def close(self) -> None:
        """Close all connections."""
        self.transport.close()

    def avoid(self, endpoint: str) -> None:
        """Make later requests try another endpoint first, if the client has another."""
        others = (url for url in self.endpoints if url != normalize_url(endpoint))
        self.transport.preferred = next(others, self.transport.preferred)

    # Keys

    def get(
        self, key: str | bytes, serializable: bool = False, revision: int = 0
    ) -> responses.KeyValue | None:
        """Return a key at a revision (0 for the latest), or None if it does not exist."""
        found = self._range(key=_bytes(key), serializable=serializable, revision=revision).kvs
        return responses.parse_key_value(found[0]) if found else None

    def get_prefix(self, prefix: str | bytes, limit: int = 0) -> tuple[responses.KeyValue, ...]:
        """Return the first `limit` keys with a prefix, in order. A limit of 0 returns all."""
        start = _bytes(prefix)
        response = self._range(key=start or b"\0", range_end=bulk.prefix_end(start), limit=limit)
        return tuple(map(responses.parse_key_value, response.kvs))

    def iter_prefix(self, prefix: str | bytes, revision: int = 0) -> Iterator[responses.KeyValue]:
        """Yield all keys with a prefix, in order, at one revision (0 for the latest)."""
        return bulk.iter_prefix(self.transport, _bytes(prefix), revision)

    def count(self, revision: int = 0, prefix: str = "") -> int:
        """Return the number of keys with a prefix at a revision (0 for the latest).

        etcd visits every key to count it.
        """
        start = _bytes(prefix) or b"\0"
        end = bulk.prefix_end(_bytes(prefix))
        return self._range(key=start, range_end=end, count_only=True, revision=revision).count

    def has_keys(self, start: bytes, end: bytes) -> bool:
        """Return whether any key is at least `start`, and less than `end`."""
        return bool(self._range(key=start, range_end=end, limit=1, keys_only=True).kvs)

    def has_revision(self, revision: int) -> bool:
        """Return whether a revision can still be read, that is, it has not been compacted."""
        try:
            self._range(key=b"\0", limit=1, keys_only=True, revision=revision)
        except errors.CompactedError:
            return False
        return True

    def _range(self, **fields: Any) -> proto.RangeResponse:
        return self.transport.call("KV/Range", proto.RangeRequest(**fields))

    def revision(self) -> int:
        """Return the current revision, using a linearizable read."""
        return self.transport.failover(self._linearizable_read).revision

    def _linearizable_read(self, endpoint: str, timeout: float) -> proto.ResponseHeader:
        """Do a minimal linearizable read on one member, and return the response's header."""
        request = proto.RangeRequest(key=b"health", keys_only=True, limit=1)
        return self.transport.send(
            endpoint, "KV/Range", request, timeout, require_leader=True
        ).header

    def put(self, key: str | bytes, value: str | bytes, lease: int = 0) -> int:
        """Write a key and return the new revision."""
        request = proto.PutRequest(key=_bytes(key), value=_bytes(value), lease=lease)
        return self.transport.call("KV/Put", request).header.revision

    def delete(self, key: str | bytes) -> int:
        """Delete a key. Return the new revision, or 0 if the key did not exist."""
        request = proto.DeleteRangeRequest(key=_bytes(key))
        response = self.transport.call("KV/DeleteRange", request)
        return response.header.revision if response.deleted else 0

    def put_if_unchanged(
        self, key: str | bytes, value: str | bytes, mod_revision: int, lease: int = 0
    ) -> int:
        """Write a key if it was last modified at `mod_revision` (0: if it does not exist).

        Return the new revision, or 0 if the condition is not met.
        """
        put = proto.PutRequest(key=_bytes(key), value=_bytes(value), lease=lease)
        return self._apply_if_unchanged(key, mod_revision, request_put=put)

    def delete_if_unchanged(self, key: str | bytes, mod_revision: int) -> int:
        """Delete a key if it was last modified at `mod_revision`.

        Return the new revision, or 0 if the condition is not met.
        """
        delete = proto.DeleteRangeRequest(key=_bytes(key))
        return self._apply_if_unchanged(key, mod_revision, request_delete_range=delete)

    def _apply_if_unchanged(self, key: str | bytes, mod_revision: int, **operation: Any) -> int:
        unchanged = proto.Compare(
            key=_bytes(key),
            target=proto.Compare.MOD,
            result=proto.Compare.EQUAL,
            mod_revision=mod_revision,
        )
        request = proto.TxnRequest(compare=[unchanged], success=[proto.RequestOp(**operation)])
        response = self.transport.call("KV/Txn", request, repeatable=False)
        return response.header.revision if response.succeeded else 0

    # Leases

    def grant(self, ttl: int, lease: int = 0) -> int:
        """Create a lease of `ttl` seconds and return its ID. etcd chooses it if `lease` is 0."""
        request = proto.LeaseGrantRequest(TTL=ttl, ID=lease)
        return self.transport.call("Lease/LeaseGrant", request).ID

    def granted_ttl(self, lease: int) -> int:
        """Return the TTL in seconds that a lease was granted with, or 0 if it no longer exists.

        Clients may choose negative lease IDs. The unsigned form, as `protowire` decodes it from a
        stored key, is accepted too.
        """
        signed = lease - (1 << 64) if lease >> 63 > 0 else lease
        request = proto.LeaseTimeToLiveRequest(ID=signed)
        return self.transport.call("Lease/LeaseTimeToLive", request).grantedTTL

    def keep_alive(self, lease: int) -> int:
        """Renew a lease. Return its TTL in seconds, or 0 if it no longer exists."""
        # This is a streaming method, but a stream of one message is the same as a unary call.
        request = proto.LeaseKeepAliveRequest(ID=lease)
        return max(self.transport.call("Lease/LeaseKeepAlive", request).TTL, 0)

    def revoke(self, lease: int) -> None:
        """Revoke a lease and delete its keys. Do nothing if it no longer exists."""
        try:
            self.transport.call("Lease/LeaseRevoke", proto.LeaseRevokeRequest(ID=lease))
        except errors.RefusedError as error:
            if "lease not found" not in error.reason:
                raise

    # Status and health

    def status(
        self, endpoint: str | None = None, timeout: float | None = None
    ) -> responses.EndpointStatus:
        """Return the status of an endpoint, by default of the first that responds."""

        def attempt(url: str, limit: float) -> responses.EndpointStatus:
            began = time.monotonic()
            response = self._request_status(url, limit)
            return responses.parse_status(url, response, time.monotonic() - began)

        limit = self.timeout if timeout is None else timeout
        if endpoint is None:
            return self.transport.failover(attempt, limit)
        return attempt(normalize_url(endpoint), limit)

    def _request_status(self, endpoint: str, timeout: float) -> proto.StatusResponse:
        request = proto.StatusRequest()
        return self.transport.send(endpoint, "Maintenance/Status", request, timeout)

    def statuses(
        self, endpoints: Sequence[str] | None = None, timeout: float | None = None
    ) -> tuple[responses.Probe, ...]:
        """Request the status of several endpoints in parallel. Failures are part of the result.

        By default, all endpoints of this client are asked. `timeout` is in seconds for each
        request.
        """

        def probe(url: str) -> responses.Probe:
            try:
                return responses.Probe(url, self.status(url, timeout))
            except errors.EtcdError as error:
                return responses.Probe(url, None, str(error))

        urls = self.endpoints if endpoints is None else map(normalize_url, endpoints)
        with concurrent.futures.ThreadPoolExecutor(_MAX_THREADS) as pool:
            return tuple(pool.map(probe, urls))

    def health(self, endpoint: str | None = None) -> float:
        """Do a linearizable read and return the seconds that it took.

        Raises:
            errors.EtcdError: the read failed, for example without quorum or with a CORRUPT alarm.
        """
        began = time.monotonic()
        if endpoint is None:
            self.transport.failover(self._linearizable_read)
        else:
            self._linearizable_read(endpoint, self.timeout)
        return time.monotonic() - began

    def read_revisions(self, endpoints: Mapping[int, str], timeout: float) -> dict[int, int]:
        """Do a linearizable read on several members at once, and return their revisions.

        Both mappings are by member ID. A member is left out if it serves no read within `timeout`
        seconds.
        """
        with concurrent.futures.ThreadPoolExecutor(_MAX_THREADS) as pool:
            reads = {
                member_id: pool.submit(self._read_revision, member_id, endpoint, timeout)
                for member_id, endpoint in endpoints.items()
            }
        return {member_id: read.result() for member_id, read in reads.items() if read.result()}

    def _read_revision(self, member_id: int, endpoint: str, timeout: float) -> int:
        """Return a member's revision after a linearizable read, or 0 if the read fails."""
        until = time.monotonic() + timeout
        while (left := until - time.monotonic()) > 0:
            try:
                header = self._catch_up(endpoint, left)
                if header is None:
                    header = self._request_status(endpoint, left).header
            except errors.NoQuorumError:
                time.sleep(0.1)
            except errors.EtcdError:
                break
            else:
                return header.revision if header.member_id == member_id else 0
        return 0

    def _catch_up(self, endpoint: str, timeout: float) -> proto.ResponseHeader | None:
        """Wait until a member has caught up with the leader, by doing a linearizable read.

        Return the response's header, or None if etcd rejected the read. A rejected read also shows
        that the member has caught up, because etcd checks permissions and alarms only afterwards.
        """
        try:
            return self._linearizable_read(endpoint, timeout)
        except errors.LearnerError:
            raise
        except errors.RefusedError:
            return None

    def metrics(self, endpoint: str, timeout: float | None = None) -> str:
        """Return an endpoint's metrics in the Prometheus text format."""
        return self.transport.get_page(endpoint, "/metrics", timeout or self.timeout)

    def cluster_version(self) -> str:
        """Return the cluster version, such as `3.5.0`, or "" if it has not been decided yet.

        This is the lowest minor version that any member runs.
        """

        def attempt(url: str, timeout: float) -> str:
            try:
                page = untrusted.json_object(self.transport.get_page(url, "/version", timeout))
            except InputError as error:
                raise errors.UnreachableError(f"{url}/version returned invalid JSON") from error
            return str(page.get("etcdcluster", ""))

        version = self.transport.failover(attempt)
        return version if version[:1].isdigit() else ""

    # Members

    def members(self, linearizable: bool = True) -> responses.Membership:
        """Return the member list, without the health information that `observe` adds.

        Args:
            linearizable: require a quorum. Otherwise return one member's local view.
        """
        return self.transport.failover(
            lambda url, timeout: self.members_at(url, timeout, linearizable=linearizable)
        )

    def members_at(
        self, endpoint: str, timeout: float, *, linearizable: bool = True
    ) -> responses.Membership:
        """Return the member list of one endpoint. See `members`."""
        request = proto.MemberListRequest(linearizable=linearizable)
        if linearizable:
            # etcd 3.4 ignores the `linearizable` field and returns its local state. So first wait
            # until the member has caught up with the leader.
            began = time.monotonic()
            self._catch_up(endpoint, timeout)
            timeout = time_left(began, timeout)
        response = self.transport.send(endpoint, "Cluster/MemberList", request, timeout)
        return responses.parse_membership(response)

    def observe(self, local: responses.EndpointStatus | None = None) -> responses.Membership:
        """Return the linearizable member list with each member's health, and the alarms.

        All members are probed in parallel at their own client URLs, and have half the timeout to
        respond. Each voter then has another half of the timeout to serve a linearizable read, and
        the revisions from those reads are compared.

        Args:
            local: a member's status that the caller has just read. That member is not probed.
        """
        membership = self.members()
        urls = {m.id: m.client_urls[0] for m in membership.members if m.client_urls}
        statuses: dict[int, responses.EndpointStatus | None] = {}
        if local is not None and urls.pop(local.member_id, None):
            statuses[local.member_id] = local
        probes = self.statuses(tuple(urls.values()), self.timeout / 2)
        by_endpoint = {probe.endpoint: probe.status for probe in probes}
        statuses |= {id_: by_endpoint[normalize_url(url)] for id_, url in urls.items()}
        if len({status.leader for status in statuses.values() if status} - {0}) > 1:
            statuses = {id_: self._if_in_cluster(s, membership) for id_, s in statuses.items()}
        alarms: tuple[Alarm, ...] | None = None
        with contextlib.suppress(errors.EtcdError):
            alarms = self.alarms()
        corrupt = {alarm.member_id for alarm in alarms or () if alarm.kind == "CORRUPT"}
        members = [
            _with_status(structs.replace(m, corrupt=m.id in corrupt), statuses.get(m.id))
            for m in membership.members
        ]
        voters = tuple(m for m in members if not m.learner)
        readable = {m.id: s.endpoint for m in voters if m.healthy and (s := statuses[m.id])}
        comparison = compare_revisions(self.read_revisions, voters, readable, self.timeout / 2)
        stalled = readable.keys() - comparison.revisions.keys()
        diverged = comparison.diverged
        with_leader = [status for status in statuses.values() if status and status.leader]
        return structs.replace(
            membership,
            members=tuple(
                structs.replace(
                    m,
                    healthy=m.healthy and m.id not in stalled,
                    stalled=m.id in stalled,
                    diverged=m.id in diverged,
                    defragmenting=m.id not in comparison.revisions and self.is_defragmenting(m),
                )
                for m in members
            ),
            comparison=comparison,
            leader=max(with_leader, key=lambda s: s.raft_term).leader if with_leader else 0,
            alarms=alarms,
        )

    def is_defragmenting(self, member: Member) -> bool:
        """Return whether a member's keeper has announced that it hides the member from clients."""
        with contextlib.suppress(errors.EtcdError):
            return not member.learner and self.granted_ttl(responses.defrag_lease(member.id)) > 0
        return False

    def _if_in_cluster(
        self, status: responses.EndpointStatus | None, membership: responses.Membership
    ) -> responses.EndpointStatus | None:
        """Return the status, or None if its endpoint lists other members.

        A member that has bootstrapped again on an empty disk keeps its ID and reports a leader.
        It must not count towards the quorum of the cluster that it left.
        """
        if status is None or status.learner:  # A learner serves no member list.
            return status
        with contextlib.suppress(errors.EtcdError):
            listed = self.members_at(status.endpoint, self.timeout / 2, linearizable=False)
            return status if listed.member_ids == membership.member_ids else None
        return None

    def add_learner(self, peer_urls: Sequence[str], deadline: float = _CHANGE_WAIT) -> Member:
        """Add a learner and return it. If an unstarted member has these URLs, return that member.

        Retry for `deadline` seconds during a leader election, or while etcd rejects changes
        because the previous change was less than 5 seconds ago.

        Raises:
            errors.RefusedError: a started member is registered with one of the URLs. Its machine
                has changed its address or is gone.
        """

        def attempt() -> Member:
            for member in self.members().members:
                if not set(member.peer_urls) & set(peer_urls):
                    continue
                if member.name:
                    raise errors.RefusedError(
                        f"member {member.name} is still registered with this unit's address. This "
                        f"unit will join when {member.name} reports its new address or is removed"
                    )
                return member
            request = proto.MemberAddRequest(peerURLs=list(peer_urls), isLearner=True)
            return responses.parse_member(self.transport.call("Cluster/MemberAdd", request).member)

        return _retry_while_unstable(attempt, deadline)

    def promote(self, member_id: int) -> bool:
        """Promote a learner to a voter. Return False if it is already a voter.

        Raises:
            errors.NotInSyncError: the learner has not started or not caught up. Try again later.
        """
        if not _require_member(self.members(), member_id).learner:
            return False
        request = proto.MemberPromoteRequest(ID=member_id)
        try:
            self.transport.call("Cluster/MemberPromote", request)
        except errors.RefusedError as error:
            if "user name is empty" not in error.reason:
                raise
            # Before 3.5.28, a follower forwards this request to the leader without its user.
            leader = self._find_endpoint(self.leader())
            self.transport.send(leader, "Cluster/MemberPromote", request, self.timeout)
        return True

    def remove(self, member_id: int, deadline: float = _CHANGE_WAIT) -> bool:
        """Remove a member. Return False if it does not exist."""
        request = proto.MemberRemoveRequest(ID=member_id)

        def attempt() -> bool:
            try:
                self.transport.call("Cluster/MemberRemove", request)
            except errors.NoSuchMemberError:
                return False
            return True

        return _retry_while_unstable(attempt, deadline)

    def update_peer_urls(
        self, member_id: int, peer_urls: Sequence[str], *, vacated: bool = False
    ) -> bool:
        """Change a member's peer URLs. Return False if it already has them.

        With `vacated`, the caller knows that any other voter registered with these URLs has moved.
        That voter then gets a placeholder URL until its own URLs are updated. This lets two
        members swap addresses, although etcd requires peer URLs to be unique.

        Raises:
            errors.LearnerError: the member is a learner. etcd before 3.5.31 and 3.6.12 would
                promote it as a side effect.
        """

        def attempt() -> bool:
            membership = self.members()
            member = _require_member(membership, member_id)
            if set(member.peer_urls) == set(peer_urls):
                return False
            if member.learner:
                raise errors.LearnerError(
                    f"cannot change the peer URL of {member.name or f'{member_id:x}'} while it is "
                    "a learner. It must first be promoted, or be removed and added again"
                )
            for other in membership.members if vacated else ():
                if other is not member and not other.learner and {*other.peer_urls} & {*peer_urls}:
                    self._set_peer_urls(other.id, [_placeholder_url(other.id)])
            self._set_peer_urls(member_id, peer_urls)
            return True

        return _retry_while_unstable(attempt, _CHANGE_WAIT)

    def rewrite_voters(self) -> None:
        """Make every member write each voter's record to its database again, unchanged."""
        for member in self.members().members:
            if not member.learner:
                self._set_peer_urls(member.id, member.peer_urls)

    def _set_peer_urls(self, member_id: int, urls: Sequence[str]) -> None:
        request = proto.MemberUpdateRequest(ID=member_id, peerURLs=list(urls))
        self.transport.call("Cluster/MemberUpdate", request)

    def leader(self) -> int:
        """Return the raft leader's member ID."""
        leader = self.status().leader
        if not leader:
            leader = next((p.status.leader for p in self.statuses() if p.status), 0)
        if not leader:
            raise errors.NoQuorumError("the cluster has no leader")
        return leader

    def move_leader(self, to: int, deadline: float = 10.0) -> bool:
        """Transfer leadership to a voter and wait for it. Return False if it already leads.

        `to` is a member ID, and `deadline` is in seconds.
        """
        request = proto.MoveLeaderRequest(targetID=to)
        until = time.monotonic() + deadline

        def attempt() -> bool:
            leader = self.leader()
            if leader == to:
                return False
            target = _require_member(self.members(linearizable=False), to)
            if target.learner:
                raise errors.LearnerError(
                    f"member {target.name or f'{to:x}'} is a learner and cannot become leader"
                )
            endpoint = self._find_endpoint(leader)
            timeout = max(until - time.monotonic(), 0.5)
            self.transport.send(endpoint, "Maintenance/MoveLeader", request, timeout)
            return True

        def has_moved() -> bool:
            with contextlib.suppress(errors.EtcdError):
                return self.leader() == to
            return False

        moved = _retry_while_unstable(attempt, deadline)
        if moved and not wait_until(has_moved, until - time.monotonic(), 0.05):
            raise errors.NoQuorumError(
                f"member {to:x} did not become leader within {deadline:.0f} s"
            )
        return moved

    def _find_endpoint(self, member_id: int) -> str:
        """Return a URL at which to reach a member.

        Prefer an endpoint of this client at which that member responds. Otherwise return the
        client URL from the member list.
        """
        for probe in self.statuses():
            if probe.status and probe.status.member_id == member_id:
                return probe.endpoint
        member = self.members(linearizable=False).by_id(member_id)
        if member is None or not member.client_urls:
            raise errors.UnreachableError(f"member {member_id:x} has no known client URL")
        return member.client_urls[0]

    # Alarms

    def alarms(self) -> tuple[Alarm, ...]:
        """Return the active alarms."""
        request = proto.AlarmRequest(action=proto.AlarmRequest.GET)
        return responses.parse_alarms(self.transport.call("Maintenance/Alarm", request))

    def arm(self, alarm: Alarm) -> None:
        """Raise an alarm. CORRUPT blocks all writes, and NOSPACE blocks those that add data."""
        self._set_alarm(alarm, proto.AlarmRequest.ACTIVATE)

    def disarm(self, alarm: Alarm | None = None) -> int:
        """Disarm one alarm, or by default all. Return the number of alarms disarmed."""
        targets = self.alarms() if alarm is None else (alarm,)
        for target in targets:
            self._set_alarm(target, proto.AlarmRequest.DEACTIVATE)
        return len(targets)

    def _set_alarm(self, alarm: Alarm, action: int) -> None:
        kind = getattr(proto.AlarmType, alarm.kind)
        request = proto.AlarmRequest(action=action, memberID=alarm.member_id, alarm=kind)
        self.transport.call("Maintenance/Alarm", request)

    # Maintenance

    def downgrade(self, action: int, version: str = "") -> None:
        """Enable or cancel a downgrade to a minor version such as `3.5.0`.

        `action` is a value of etcd's `DowngradeAction` enum. Not every action needs a `version`.
        """
        request = proto.DowngradeRequest(action=action, version=version)
        self.transport.call("Maintenance/Downgrade", request)

    def defragment(self, endpoint: str, timeout: float = 600.0) -> None:
        """Defragment one member, which serves no requests until it has finished.

        If this request times out, the defragmentation still continues.
        """
        request = proto.DefragmentRequest()
        self.transport.send(endpoint, "Maintenance/Defragment", request, timeout)

    def compact(self, revision: int, physical: bool = False, timeout: float = 600.0) -> None:
        """Discard the history before `revision`. If `physical`, wait until it has been deleted."""
        request = proto.CompactionRequest(revision=revision, physical=physical)
        sent = False

        def attempt(url: str, limit: float) -> None:
            nonlocal sent
            try:
                self.transport.send(url, "KV/Compact", request, limit, require_leader=True)
            except errors.UnfinishedError as error:
                sent = sent or error.sent
                raise
            except errors.CompactedError:
                # If an earlier attempt timed out after it was sent, that attempt did the
                # compaction, so this error means success.
                if not sent:
                    raise

        self.transport.failover(attempt, timeout)

    def hash_kv(self, endpoint: str, revision: int = 0, timeout: float = 60.0) -> responses.HashKV:
        """Return the hash of a member's keys up to `revision` (0 for its latest).

        The member applies no writes while it computes the hash.
        """

        def hash_at(at: int) -> responses.HashKV:
            request = proto.HashKVRequest(revision=at)
            response = self.transport.send(endpoint, "Maintenance/HashKV", request, timeout)
            at = at or response.header.revision
            return responses.HashKV(response.hash, response.compact_revision, at)

        try:
            return hash_at(revision)
        except errors.CompactedError:
            # etcd 3.4 refuses to hash the exact revision that it compacted to. Ask for the hash of
            # the latest revision instead, and use it if the latest revision is the requested one.
            latest = hash_at(0)
            if latest.revision != revision:
                raise
            return latest

    def snapshot(
        self,
        path: pathlib.Path,
        endpoint: str | None = None,
        timeout: float = 3600.0,
        progress: Callable[[int], None] | None = None,
        durable: bool = True,
        unlimited: bool = False,
    ) -> responses.Download:
        """Download a member's snapshot, in constant memory, and check its hash.

        Args:
            path: the file to create or replace. It appears only when it is complete.
            endpoint: the member to download from, by default the last that responded.
            timeout: seconds for the whole download.
            progress: called with the number of bytes written so far.
            durable: flush the file to disk. A temporary file can avoid that burst of writes.
            unlimited: `progress` does not limit the rate, so the member may send far ahead.

        Raises:
            errors.SnapshotError: the stream ended early.
            errors.BadHashError: the content does not match its hash.
            errors.TargetError: the file cannot be written.
        """
        source = self.transport.preferred if endpoint is None else endpoint
        part = path.with_name(path.name + ".part")
        began = time.monotonic()
        try:
            with self.transport.snapshot_channel(source, unlimited=unlimited) as channel:
                size, sha256 = snapshot_stream.download(channel, part, timeout, progress)
            if durable:
                files.fsync(part)
            part.replace(path)
            if durable:
                files.fsync(path.parent)
        except OSError as error:
            raise errors.TargetError(
                f"cannot write the snapshot to {path}: {error.strerror or error}"
            ) from error
        finally:
            part.unlink(missing_ok=True)
        return responses.Download(path, size, sha256, time.monotonic() - began)

    # Authentication

    def auth_enabled(self) -> bool:
        """Return whether authentication is enabled.

        This normally sends an empty login, because etcd's rejection shows whether authentication
        is enabled. The AuthStatus request would be simpler, but etcd 3.4 lacks it, and it adds an
        entry to the raft log. AuthStatus is used only once authentication is known to be enabled,
        because etcd then logs each rejected login.
        """
        status = self._auth_status() if Client._auth_was_enabled else None
        if status is not None:
            Client._auth_was_enabled = status.enabled
            return Client._auth_was_enabled
        try:
            self.transport.call("Auth/Authenticate", proto.AuthenticateRequest())
        except errors.RefusedError as error:
            if "authentication is not enabled" in error.reason:
                return False
            if "authentication failed" not in error.reason:
                raise
        Client._auth_was_enabled = True
        return True

    def auth_revision(self) -> int:
        """Return the counter of changes to users and roles, or 0 before etcd 3.5."""
        status = self._auth_status()
        return 0 if status is None else status.authRevision

    def auth_revision_from_metrics(self) -> int:
        """Return the auth revision from etcd's metrics, or 0 if the metric is absent.

        This puts more load on etcd than `auth_revision` does.
        """
        page = self.transport.failover(
            lambda url, timeout: self.transport.get_page(url, "/metrics", timeout)
        )
        return int(metrics.total(page, "etcd_debugging_auth_revision"))

    def _auth_status(self) -> proto.AuthStatusResponse | None:
        """Return the state of authentication, or None before etcd 3.5."""
        try:
            return self.transport.call("Auth/AuthStatus", proto.AuthStatusRequest())
        except errors.RefusedError as error:
            if "unknown method" in error.reason.lower():
                return None
            raise


def _retry_while_unstable[T](attempt: Callable[[], T], deadline: float) -> T:
    """Call `attempt` and return its result, retrying for up to `deadline` seconds.

    It is retried only if the cluster has no leader, or if etcd rejects a membership change because
    it considers the cluster unhealthy.
    """
    until = time.monotonic() + deadline
    while True:
        try:
            return attempt()
        except (errors.UnhealthyError, errors.NoQuorumError):
            if time.monotonic() >= until:
                raise
        time.sleep(0.5)


def _require_member(membership: responses.Membership, member_id: int) -> Member:
    member = membership.by_id(member_id)
    if member is None:
        raise errors.NoSuchMemberError(f"the cluster has no member {member_id:x}")
    return member


def _with_status(member: Member, status: responses.EndpointStatus | None) -> Member:
    """Return a member with the details from its status.

    Return the member unchanged if there is no status, or if the status is from a different member.
    """
    if status is None or status.member_id != member.id:
        return member
    return structs.replace(
        member,
        healthy=status.leader != 0,
        raft_index=status.raft_index,
        version=status.version,
        storage_version=status.storage_version,
        downgrading=status.downgrading,
        size=status.db_size,
    )


def _placeholder_url(member_id: int) -> str:
    """Return a peer URL that is unique to a member, in the discard-only network of RFC 6666."""
    return f"https://[{ipaddress.IPv6Address((0x100 << 112) + member_id)}]:2380"


def _bytes(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text
