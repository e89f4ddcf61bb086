"""Make random writes to a member, and record its keys, snapshots and watch responses."""

import contextlib
import dataclasses
import pathlib
import queue
import random
import threading
import time
from typing import Any

import etcd_cluster

import errors
from etcd import proto
from etcd.changelog import segment
from etcd.client import grpc_channel
from etcd.client.api import Client
from support.any_record import replace

LONG, SHORT = 5000, 2
"""The TTLs, in seconds, of leases that outlive the test and of leases that expire during it."""
WEIGHTS = {
    "put": 50, "delete": 6, "delete_range": 3, "transaction": 15, "grant": 5, "expire": 2,
    "revoke": 2, "keep_alive": 2, "compact": 2, "defragment": 1,
}  # fmt: skip


@dataclasses.dataclass(frozen=True)
class State:
    """The keys that etcd returned at a revision.

    Attributes:
        keys: key to value, create revision, mod revision, version and lease.
        auth: whether authentication was enabled.
    """

    revision: int
    keys: dict[bytes, tuple[bytes, int, int, int, int]]
    auth: bool = False


@dataclasses.dataclass(frozen=True)
class Base:
    """A snapshot with its revision, its compacted revision, and whether authentication is on."""

    path: pathlib.Path
    revision: int
    compacted: int
    auth: bool


def state(client: Client, revision: int = 0) -> State:
    """Return all keys at a revision, by default the latest."""
    request = proto.RangeRequest(key=b"\0", range_end=b"\0", revision=revision)
    response = client.transport.call("KV/Range", request)
    keys = {
        kv.key: (kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)
        for kv in response.kvs
    }
    return State(revision or response.header.revision, keys)


class Watch(threading.Thread):
    """Collects every response of a watch of all keys, as the archiver does."""

    def __init__(self, client: Client, start: int) -> None:
        super().__init__(daemon=True)
        self.responses: queue.SimpleQueue[tuple[int, bytes]] = queue.SimpleQueue()
        self._requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        request = proto.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=start)
        self._requests.put(proto.WatchRequest(create_request=request))
        self._channel = grpc_channel.Channel(client.endpoints[0], client.transport.tls)
        self._stream = self._channel.grpc.stream_stream(
            "/etcdserverpb.Watch/Watch", request_serializer=proto.WatchRequest.SerializeToString
        )(iter(self._requests.get, None))

    def run(self) -> None:
        with contextlib.suppress(Exception):  # the watch runs until it is cancelled
            for message in self._stream:
                self.responses.put((time.time_ns(), message))

    def close(self) -> None:
        self._requests.put(None)
        self._stream.cancel()
        self.join()
        self._channel.close()


class History:
    """Random writes by one client, and the records of their effects.

    Attributes:
        states: the recorded states, in order.
        bases: snapshots taken at regular intervals.
        last_chances: snapshots from just before each compaction and before authentication is
            enabled. Every state can be rebuilt from one of them.
        segments: the archive.
        leases: the granted TTL of each lease.
    """

    def __init__(self, cluster: etcd_cluster.Cluster, seed: int) -> None:
        client = cluster.client()
        self.states: list[State] = []
        self.bases: list[Base] = []
        self.last_chances: list[Base] = []
        self.segments: list[pathlib.Path] = []
        self.leases: dict[int, int] = {}
        self.cluster_id = client.members().cluster_id
        self._client, self._folder, self._etcdctl = client, cluster.folder, cluster.etcdctl
        self._chance = random.Random(seed)
        self._long_leases: list[int] = []
        self._compacted, self._auth = 0, False
        self._keys = [self._chance.randbytes(size) for size in (1, 3, 20, 600) * 8]
        self._watch = Watch(client, 2)
        self._watch.start()
        self._open(1)

    def play(self, steps: int, states: int, bases: int = 4) -> None:
        """Make `steps` random changes, recording `states` states and `bases` snapshots."""
        sampled = set(self._chance.sample(range(steps), states))
        taken = {steps * (n + 1) // bases - 1 for n in range(bases)}
        self._take()  # so that every state has an earlier snapshot
        for step in range(steps):
            if step == steps * 2 // 3:
                self.last_chances.append(self._snapshot())
                self._enable_auth()
                self._take()
            if step == steps - 1:
                self._put()  # so that a write precedes the last snapshot
            name = self._chance.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]
            getattr(self, f"_{name}")()
            if step in sampled:
                self.states.append(replace(state(self._client), auth=self._auth))
            if step in taken:
                self._take()
            if self._chance.random() < 0.02:
                self._roll(0)
        self._roll(self.bases[-1].revision)
        self._watch.close()
        self._writer.discard()

    def _take(self) -> None:
        self.bases.append(self._snapshot())

    def _snapshot(self) -> Base:
        path = self._folder / f"base-{len(self.bases) + len(self.last_chances)}"
        self._client.snapshot(path, durable=False)
        revision = state(self._client).revision
        return Base(path, revision, self._compacted, self._auth)

    def _open(self, after: int) -> None:
        path = self._folder / f"segment-{len(self.segments)}"
        self._writer = segment.SegmentWriter(path, self.cluster_id, after)

    def _roll(self, until: int) -> None:
        """Finish a segment with all responses so far, waiting for the revision `until`."""
        while self._writer.last < until or not self._watch.responses.empty():
            self._writer.add(*self._watch.responses.get(timeout=10))
        header = segment.Header(self.cluster_id, 1, "3", 1, "t")
        self._writer.finish(header)
        self.segments.append(self._folder / f"segment-{len(self.segments)}")
        self._open(self._writer.last)

    def _call(self, method: str, request: Any) -> Any:
        return self._client.transport.call(method, request)

    def _any_put(self, key: bytes | None = None) -> Any:
        size = 1 << 20 if self._chance.random() < 0.005 else self._chance.choice((0, 1, 99, 5000))
        return proto.PutRequest(
            key=key or self._chance.choice(self._keys),
            value=self._chance.randbytes(size),
            lease=self._chance.choice([0, 0, 0, *self._long_leases]),
        )

    def _put(self) -> None:
        self._call("KV/Put", self._any_put())

    def _delete(self) -> None:
        request = proto.DeleteRangeRequest(key=self._chance.choice(self._keys))
        self._call("KV/DeleteRange", request)

    def _delete_range(self) -> None:
        first, last = sorted(self._chance.sample(self._keys, 2))
        request = proto.DeleteRangeRequest(key=first, range_end=last)
        self._call("KV/DeleteRange", request)

    def _transaction(self) -> None:
        keys = self._chance.sample(self._keys, self._chance.randrange(2, 9))
        self._call("KV/Txn", self._txn(keys))

    def _txn(self, keys: list[bytes]) -> Any:
        """Return a transaction that puts or deletes these keys, half of them in nested ones."""
        operations = []
        for key in keys[: len(keys) // 2 + 1]:
            if self._chance.random() < 0.3:
                deletion = proto.DeleteRangeRequest(key=key)
                operations.append(proto.RequestOp(request_delete_range=deletion))
            else:
                operations.append(proto.RequestOp(request_put=self._any_put(key)))
        if rest := keys[len(keys) // 2 + 1 :]:
            operations.insert(1, proto.RequestOp(request_txn=self._txn(rest)))
        return proto.TxnRequest(success=operations)

    def _grant(self, ttl: int = LONG) -> int:
        ttl += self._chance.randrange(LONG) if ttl == LONG else 0
        lease = self._call("Lease/LeaseGrant", proto.LeaseGrantRequest(TTL=ttl)).ID
        self.leases[lease] = ttl
        if ttl >= LONG:
            self._long_leases.append(lease)
        return lease

    def _expire(self) -> None:
        """Attach keys to a lease that expires during the test."""
        lease = self._grant(SHORT)
        for key in self._chance.sample(self._keys, 2):
            request = proto.PutRequest(key=key, value=b"short", lease=lease)
            with contextlib.suppress(errors.RefusedError):
                self._call("KV/Put", request)

    def _revoke(self) -> None:
        if self._long_leases:
            lease = self._long_leases.pop(self._chance.randrange(len(self._long_leases)))
            self._call("Lease/LeaseRevoke", proto.LeaseRevokeRequest(ID=lease))

    def _keep_alive(self) -> None:
        if self._long_leases:
            self._client.keep_alive(self._chance.choice(self._long_leases))

    def _compact(self) -> None:
        """Compact to a revision that is 5 to 60 revisions old."""
        self.last_chances.append(self._snapshot())
        revision = state(self._client).revision - self._chance.randrange(5, 60)
        if revision > self._compacted:
            self._client.compact(revision, physical=self._chance.random() < 0.5)
            self._compacted = revision

    def _defragment(self) -> None:
        self._client.defragment(self._client.endpoints[0])

    def _enable_auth(self) -> None:
        self._etcdctl("user", "add", "root:secret")
        self._etcdctl("role", "add", "root")
        self._etcdctl("user", "grant-role", "root", "root")
        self._etcdctl("auth", "enable")
        self._auth = True
