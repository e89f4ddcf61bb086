"""The simulated etcd: its client, and the ports for the cluster and for snapshots.

Everything here acts for the running machine.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import hashlib
import math
from typing import TYPE_CHECKING, Any

from msgspec import structs

import errors
from backup import create, verify
from backup.catalog import manifest as backup_manifest
from backup.catalog.manifest import Manifest
from backup.comparison import BackupComparison
from backup.pitr import archive
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from cluster.model.view import Member
from etcd.changelog import last_write
from etcd.changelog.leases import LeasedKeys
from etcd.client import responses
from etcd.client.comparison import Comparison, HashKV, Pair
from etcd.client.responses import KeyValue
from etcd.datadir.stamp import Stamp
from etcd.faults import consistency
from etcd.storage import snapshot_hash
from keeper import host
from simulation.backups import archiver, store
from simulation.backups.world import CLOCK, Snapshot, State, Violation

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator, Sequence

    from backup.catalog.repository import Catalog
    from backup.keeper_files import Config
    from backup.pitr.recovery_points import RebuildPlan
    from etcd.storage.snapshot_hash import SnapshotHasher
    from simulation.backups.world import Cluster

VERSION = "3.6.0"


class Client:
    """A client of the running machine's cluster, and also its `worker.Cluster`."""

    endpoints = ("here",)
    local = "here"
    transport = None

    @property
    def _cluster(self) -> Cluster:
        cluster = CLOCK.world.machine.app.cluster
        if cluster.blocked:
            raise errors.UnreachableError("the cluster blocks clients")
        return cluster

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def client(self) -> Client:
        return self

    def close(self) -> None:
        pass

    def status(self, *_: object) -> responses.EndpointStatus:
        cluster, machine = self._cluster, CLOCK.world.machine
        member = machine.app.machines.index(machine) + 1
        alarms = ("NOSPACE",) if cluster.alarm else ()
        facts = (VERSION, 1, 1, cluster.leader + 1, False, 1, 1, 1, alarms, 0.0)
        return responses.EndpointStatus("here", member, cluster.id, *facts)

    def members(self, **_: object) -> responses.Membership:
        return responses.Membership(_members(), self._cluster.id)

    def majority_hash(self, *given: int, **_: object) -> HashKV | None:
        return _find_majority_hash(*given)

    def metrics(self, _: str) -> str:
        return ""

    def revision(self, *_: object) -> int:
        return self._cluster.head.revision

    def has_revision(self, revision: int) -> bool:
        return self._cluster.compacted <= revision <= self.revision()

    def get(self, key: str | bytes, revision: int = 0) -> KeyValue | None:
        cluster = self._cluster
        if key != archiver.KEY:
            return cluster.key
        if revision < cluster.compacted:
            raise errors.CompactedError("the revision is compacted")
        return archiver.key_of(cluster.head.at(revision))

    def get_prefix(self, *_: object) -> list[KeyValue]:
        return [KeyValue(b"/key", b"", 1, 1, 1, 0)]

    def count(self, revision: int = 0, prefix: str = "") -> int:
        return 0 if prefix else 1

    def auth_enabled(self) -> bool:
        return self._cluster.auth.enabled

    def auth_revision(self) -> int:
        return self._cluster.auth.revision

    def grant(self, _: int, lease: int = 0) -> int:
        if self._cluster.alarm:
            raise errors.NoSpaceError("the database is full")
        lease = lease or CLOCK.world.next_number()
        self._cluster.leases[lease] = CLOCK.world.machine.member
        return lease

    def keep_alive(self, lease: int) -> int:
        return 15 if lease in self._cluster.leases else 0

    granted_ttl = keep_alive

    def revoke(self, lease: int) -> None:
        CLOCK.world.end_lease(self._cluster, lease)

    def put_if_unchanged(self, key: str, value: str, before: int, lease: int) -> int:
        cluster = self._cluster
        if cluster.alarm:
            raise errors.NoSpaceError("the database is full")
        if (cluster.key.mod_revision if cluster.key else 0) != before:
            return 0
        CLOCK.world.write(1, cluster)
        CLOCK.world.requests.append("election")
        cluster.key = KeyValue(key.encode(), value.encode(), 1, cluster.head.revision, 1, lease)
        return cluster.head.revision

    def delete_if_unchanged(self, *_: object) -> int:
        self.revoke(self._cluster.key.lease)
        return self.revision()


CLIENT = Client()


class Etcd(host.EtcdAccess):
    """The port for the cluster."""

    def cluster(self, _: object) -> Client:
        return CLIENT

    connect_local = cluster

    def blocks_clients(self) -> bool:
        return CLOCK.world.machine.app.cluster.blocked

    is_down = blocks_clients

    def is_diverged(self) -> bool:
        return False

    def is_restoring(self, _: object) -> bool:
        return CLOCK.world.machine.app.restoring

    def served_token(self, _: object) -> str | None:
        return None if self.blocks_clients() else CLOCK.world.machine.app.generation.token

    def read_stamp(self, *_: object) -> Stamp:
        lineage = CLOCK.world.machine.config.lineage
        return Stamp(lineage.token, lineage.generation, None)

    def back_up(
        self, config: Config, client: Client, remote: Any, cache: object, compare: bool, _: bool
    ) -> Manifest:
        return _create_backup(config.storage.catalog(remote), compare=compare)

    def back_up_now(self, *given: Any, comparison_delay: float, **_: object) -> Manifest:
        return _create_backup(given[2], compare=True, later=bool(comparison_delay), on_demand=True)

    def read_stopped(self, _: pathlib.Path) -> create.StoppedMember:
        cluster = CLIENT._cluster
        return create.StoppedMember(cluster.id, cluster.head.revision, cluster.auth)

    def back_up_stopped(self, _: object, __: object, catalog: Catalog, *___: object) -> Manifest:
        return _create_backup(catalog, compare=False)

    @contextlib.contextmanager
    def stage_local_snapshot(self, *_: object) -> Generator[tuple[Manifest, pathlib.Path]]:
        manifest, content = _take_snapshot(local=True)
        with work_directory() as folder:
            (folder / "packed").write_bytes(content)
            yield manifest, folder / "packed"

    def verify_backup(self, config: Config, manifest: Manifest, _: object) -> verify.Verification:
        with _as_worker() as (folder, remote), judging_verification():
            source = fetch.source_of(config.storage.folder, manifest)
            download = functools.partial(fetch.fetch, source, folder, remote)
            compare = functools.partial(CLIENT.majority_hash, manifest.cluster_id)
            return verify.verify_backup(download, folder, manifest, compare, snapshots=SNAPSHOTS)

    def verify_archive(
        self, config: Config, plan: RebuildPlan, target: Manifest, _: object
    ) -> None:
        source = fetch.source_of(config.storage.folder, plan.base).to_point_in_time(
            revision=target.revision, segments=archive.chain_digest(plan.segments)
        )
        with _as_worker() as (folder, remote):
            keys = config.storage.signing_keys()
            fetched = fetch.fetch(
                source, folder, remote, None, None, keys, plan.segments, SNAPSHOTS
            )
        found = read(fetched.path)
        if found.mixed or _hash(found.state, found.damaged).hash != target.hash:
            raise verify.MismatchError.between(plan.base, target)

    def start_archiver(self, config: Config, base: Any, status: pathlib.Path) -> archiver.Process:
        return archiver.Process(config, base, status, HOST)

    def watch(self, _: object, endpoint: str, after: int) -> archiver.Stream:
        return archiver.Stream(after)

    def open_segment(self, path: pathlib.Path, cluster_id: int, after: int) -> archiver.Writer:
        return archiver.Writer(path, cluster_id, after)


@contextlib.contextmanager
def work_directory(*_: object) -> Generator[pathlib.Path]:
    """Yield a new directory, which is deleted with the rest of the world."""
    folder = CLOCK.world.root / f"work-{CLOCK.world.next_number()}"
    folder.mkdir()
    yield folder


@contextlib.contextmanager
def _as_worker() -> Generator[tuple[pathlib.Path, store.Remote]]:
    """Yield a directory and the remote, and report errors as the worker process does."""
    try:
        with work_directory() as folder:
            yield folder, HOST.store.primary(CLOCK.world.machine.config.storage)
    except (RemoteError, errors.EtcdError) as error:
        kind = verify.VerificationError if verify.is_damage(error) else verify.InconclusiveError
        raise kind(str(error)) from error


# Taking snapshots


def _members() -> tuple[Member, ...]:
    return _name_members(tuple(each.member for each in CLOCK.world.machine.app.machines))


@functools.lru_cache(64)
def _name_members(names: tuple[str, ...]) -> tuple[Member, ...]:
    return tuple(Member(number, name, ()) for number, name in enumerate(names, 1))


def _take_snapshot(*, local: bool = False) -> tuple[Manifest, bytes]:
    """Return the manifest and the content of a snapshot of the member, and record the truth."""
    world = CLOCK.world
    machine, now = world.machine, CLOCK.time()
    app, cluster, config = machine.app, CLIENT._cluster, machine.config
    revision, lineage = cluster.head.revision, config.lineage
    name = backup_manifest.new_id(now, lineage.generation, revision)
    truth = Snapshot(
        cluster.head, app.deployment, cluster.id, cluster.compacted, cluster.auth, world.now,
        damaged=machine.member in cluster.damaged, on_demand=world.commanding,
    )  # fmt: skip
    world.snapshots[f"local-{name}" if local else name] = truth
    content = world.add_file(truth)
    digest = (len(content), hashlib.sha256(content).hexdigest())
    write = last_write.digest(archiver.key_of(cluster.head))
    return Manifest(
        name, f"{name}.db", cluster.id, lineage.generation, lineage.token, revision, 1, VERSION,
        "", *digest, *digest, "", 0, (), config.identity.unit, now, 1.0,
        extra_state="authentication" if cluster.auth.enabled else "",
        highest_revision=revision, compacted=cluster.compacted,
        auth_revision=cluster.auth.revision,
        last_write=responses.LastWrite(archiver.KEY.hex(), write),
    ), content  # fmt: skip


def _hash(state: State, damaged: bool) -> HashKV:
    return HashKV(2 * state.number + damaged, -1, state.revision)


def _compare_members(state: State) -> consistency.MemberVerdict:
    machine = CLOCK.world.machine
    voters, damaged = _members(), machine.app.cluster.damaged
    hashes = {each.id: _hash(state, each.name in damaged) for each in voters}
    pairs = (Pair((a, b)) for a in hashes for b in hashes if hashes[a] != hashes[b])
    found = Comparison(voters, dict.fromkeys(hashes, state.revision), frozenset(pairs), hashes)
    return consistency.judge(found, machine.app.machines.index(machine) + 1)


def _create_backup(
    catalog: Catalog, *, compare: bool, later: bool = False, on_demand: bool = False
) -> Manifest:
    """Do what `create.create_backup` does."""
    world = CLOCK.world
    manifest, content = _take_snapshot()
    comparison, snapshot = BackupComparison(0.0, 0.0, lambda _: None), world.snapshots[manifest.id]
    if compare:
        comparison._verdict = verdict = _compare_members(snapshot.state)
        comparison._starts_at = starts_at = math.inf if later else -math.inf
        comparison._source = world.machine.app.machines.index(world.machine) + 1
        if not verdict.confirmed:
            world.tied.add(manifest.id)
        if snapshot.damaged and starts_at < 0:
            world.known_damaged.add(manifest.id)
    manifest = structs.replace(manifest, on_demand=on_demand)
    return catalog.publish(manifest, content, None, comparison.finish)


def _find_majority_hash(cluster_id: int, revision: int, source: int = 0) -> HashKV | None:
    cluster = CLOCK.world.machine.app.cluster
    state = cluster.head.at(revision) if revision >= cluster.compacted else None
    usable = state and cluster.id == cluster_id and not cluster.blocked
    if not usable:
        return None
    voters = _members()
    others = [each for each in voters if each.id != source][: len(voters) // 2]
    witnesses = {_hash(state, each.name in cluster.damaged) for each in others}
    if source and len(witnesses) == 1:
        return witnesses.pop()
    verdict = _compare_members(state)
    if not verdict.confirmed:  # This may be the first comparison of an on-demand backup.
        taken = CLOCK.world.snapshots.items()
        CLOCK.world.tied.update(id_ for id_, s in taken if s.on_demand and s.state is state)
    return verdict.hash


# Reading and changing snapshots


def read(path: pathlib.Path) -> Snapshot:
    """Return the truth about a file whose checksum has been checked."""
    return CLOCK.world.files[path.read_bytes()]


def _change(path: pathlib.Path, **changes: object) -> None:
    path.write_bytes(CLOCK.world.add_file(dataclasses.replace(read(path), **changes)))


class Snapshots(verify.SnapshotTools):
    """The port for snapshots. A file only refers to the truth in `World.files`."""

    def decompress(self, source: pathlib.Path, target: pathlib.Path, *_: object) -> SnapshotHasher:
        target.write_bytes(source.read_bytes())
        return snapshot_hash.digest(target)

    def read_revision(self, path: pathlib.Path) -> int:
        return read(path).state.revision

    def read_keys_without_ttl(self, *_: object) -> LeasedKeys:
        return LeasedKeys()  # No key has a lease.

    def matches_hash(self, *_: object) -> bool:
        return False  # It is asked only if the hashes differ, and compaction changes none here.

    def has_client_key(self, *_: object) -> bool:
        return True

    def truncate(self, path: pathlib.Path, revision: int, *_: object) -> str:
        if revision < read(path).compacted:
            raise errors.ArchiveError("the revision is compacted")
        _change(path, state=read(path).state.at(revision))
        return ""

    def roll_forward(
        self, path: pathlib.Path, segments: Sequence[pathlib.Path], revision: int, *_: object
    ) -> str:
        state, mixed = read(path).state, False
        for each in map(read, segments):
            if each.header.first > state.revision + 1:
                break
            if each.header.last > state.revision:
                mixed = mixed or each.state.at(state.revision) is not state
                state = each.state
        if state.revision < revision:
            raise errors.GapError(f"no segment has revision {state.revision + 1}")
        _change(path, state=state.at(revision), mixed=mixed)
        return ""

    def enable_auth(self, path: pathlib.Path) -> None:
        _change(path, auth=read(path).auth._replace(enabled=True))

    def verify(
        self, path: pathlib.Path, _: object, manifest: Manifest, *__: object, **___: object
    ) -> verify.Verification:
        snapshot = read(path)
        CLOCK.world.last_verified = manifest, snapshot
        hashed = _hash(snapshot.state, snapshot.damaged).hash
        found = verify.Verification(manifest.revision, 1, hashed, -1, None, 1.0, 0)
        return verify.compare_hash(path, found, manifest.agreed_hash, self)


@contextlib.contextmanager
def judging_verification() -> Generator[None]:
    """Check that a verification in the block fails only for a backup that deserves it."""
    world = CLOCK.world
    try:
        yield
    except verify.VerificationError as error:
        manifest, snapshot = world.last_verified
        world.log(f"{manifest.id} fails verification")
        in_history = world.machine.app.cluster.head.at(manifest.revision) is snapshot.state
        if in_history and not snapshot.damaged:
            raise Violation(f"a sound backup fails verification: {manifest.id}") from error
        raise


SNAPSHOTS = Snapshots()
HOST = host.KeeperHost(store=store.Store(), etcd=Etcd(), snapshots=SNAPSHOTS, clock=CLOCK)
