"""Connects the charm's code to a simulated world. Everything here replaces I/O, not a decision."""

from __future__ import annotations

import contextlib
import functools
import logging
import pathlib
import secrets
import shutil
import time
import types
from typing import TYPE_CHECKING, Any

import pytest

import background
import errors
from backup import create, keeper_files, keeper_status, verify, worker
from backup.admin.operations import Operations
from backup.catalog import listing
from backup.catalog import manifest as backup_manifest
from backup.catalog.listing import Listing, Location
from backup.catalog.manifest import Manifest
from backup.catalog.owner import FolderOwner, Heartbeat
from backup.catalog.repository import Catalog
from backup.comparison import BackupComparison
from backup.pitr import auth_history
from backup.pitr.archive import Archive
from backup.remote import lsjson
from backup.remote.error_map import Kind, RemoteError
from backup.remote.settings import RemoteSettings
from backup.restore import fetch
from cluster.model.view import Member
from etcd.changelog import last_write
from etcd.client.comparison import Comparison, HashKV, Pair
from etcd.client.responses import KeyValue
from etcd.faults import consistency
from keeper import host
from keeper.archiver import child
from keeper.archiver.outbox import Outbox
from keeper.backups import (
    replicator,
    root_access,
    scheduler,
    segment_copier,
    shared_checks,
    verifier,
)
from machine import codec, files, processes, writeback
from machine.state_file import StateFile
from simulation.backups import archiver
from simulation.backups.world import (
    File,
    Machine,
    Remote,
    Snapshot,
    State,
    Violation,
    World,
    keys_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

world = World(0)
"""The world of the history that is being played."""
VERSION = "3.6.0"
_WORK = pathlib.PurePath("/work")
_DATA = b"snapshot"


class Etcd:
    """The client of the running application's cluster, and the keeper's election."""

    rank = 0

    def __enter__(self) -> Etcd:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def status(self, *_: object) -> types.SimpleNamespace:
        cluster_id = world.app.cluster.id
        return types.SimpleNamespace(cluster_id=cluster_id, version=VERSION, leader=1, db_size=1)

    def members(self, **_: object) -> types.SimpleNamespace:
        return types.SimpleNamespace(members=_members(), cluster_id=world.app.cluster.id)

    def revision(self) -> int:
        return world.app.cluster.head.revision

    def get(self, _: bytes, revision: int) -> KeyValue | None:
        cluster = world.app.cluster
        if revision < cluster.compacted:
            raise errors.CompactedError("the revision is compacted")
        return _last_key(cluster.head.at(revision))

    def get_prefix(self, *_: object) -> list[KeyValue]:
        return [KeyValue(b"/key", b"", 1, 1, 1, 0)]

    def auth_enabled(self) -> bool:
        return False

    def connect(self, *_: object) -> Etcd:
        return self

    def run_election(self, *_: object) -> tuple[bool, bool]:
        cluster, machine = world.app.cluster, world.machine
        self.rank = world.machines.index(machine) if cluster.alarm else 0
        if not cluster.alarm and not cluster.holder:
            cluster.holder = machine.member
            world.write()
        return cluster.alarm or cluster.holder == machine.member, cluster.alarm

    def elected_member(self) -> str:
        return world.app.cluster.holder

    def resign(self) -> None:
        if world.app.cluster.holder == world.machine.member:
            world.app.cluster.holder = ""

    close = resign

    def take_forged_value(self) -> str:
        return ""

    def keep_alive(self) -> contextlib.nullcontext:
        return contextlib.nullcontext()

    def disconnect(self) -> None:
        pass

    reset_timers = disconnect


class LocalSnapshots:
    """The `LocalCatalog` of the running machine. Each disk holds a tuple of manifests."""

    def read_own(self) -> Listing:
        return self._list([world.machine])

    def read(self) -> Listing:
        return self._list(world.machines)

    def _list(self, machines: Sequence[Machine]) -> Listing:
        found = {m: each.name for each in machines for m in each.disk.get("snapshots", ())}
        return Listing(tuple(found), local={m.id: Location(unit, "") for m, unit in found.items()})


def start_keeper() -> scheduler.BackupScheduler:
    """Return a new scheduler for the running machine."""
    paths = (File(world, name) for name in ("config", keeper_status.FILE.path.name, "manifests"))
    return scheduler.BackupScheduler(lambda: None, *paths)


def build_operations() -> Operations:
    """Return the operator's commands on the running machine."""
    config = world.machine.disk["config"]
    return Operations(
        remote=config.root() if config.remote else None,
        folder=config.folder,
        about=create.Origin(config.unit, _WORK, config.highest_revision),
        workdir=_WORK,
        cluster=worker.cluster_from_config(config),
        retention=config.retention,
        keys=config.signing_keys(),
        claimant=config.claimant,
        archive_retention=config.archive_retention,
        copy=config.copy_root() if config.remote else None,
        local=LocalSnapshots(),
        archives=bool(config.archive_interval),
    )


def take_snapshot(prefix: str = "") -> Manifest:
    """Return the manifest of a snapshot of the running machine's member, and record the truth."""
    cluster, config, now = world.app.cluster, world.machine.disk["config"], time.time()
    revision = cluster.head.revision
    name = prefix + backup_manifest.new_id(now, config.generation, revision)
    damaged = world.machine.member in cluster.damaged
    world.snapshots[name] = Snapshot(cluster.head, world.app.deployment, damaged)
    return Manifest(
        name, f"{name}.db", cluster.id, config.generation, config.token, revision, 1, VERSION, "",
        len(_DATA), "0" * 64, len(_DATA), "0" * 64, "", 0, (), config.unit, now, 1.0,
        highest_revision=revision, compacted=cluster.compacted,
        last_write=_last_write(cluster.head),
    )  # fmt: skip


def _members() -> tuple[Member, ...]:
    return _name_members(tuple(each.member for each in world.machines))


@functools.cache
def _name_members(names: tuple[str, ...]) -> tuple[Member, ...]:
    return tuple(Member(number, name, ()) for number, name in enumerate(names, 1))


def _last_key(state: State | None) -> KeyValue | None:
    return state and KeyValue(b"k", str(state.number).encode(), 1, state.revision, 1, 0)


def _last_write(state: State) -> last_write.LastWrite:
    return last_write.LastWrite(b"k".hex(), last_write.digest(_last_key(state)))


def _hash(state: State, damaged: bool) -> HashKV:
    return HashKV(2 * state.number + damaged, -1, state.revision)


def _compare_members(state: State) -> consistency.MemberVerdict:
    voters, damaged = _members(), world.app.cluster.damaged
    hashes = {each.id: _hash(state, each.name in damaged) for each in voters}
    pairs = (Pair((a, b)) for a in hashes for b in hashes if hashes[a] != hashes[b])
    found = Comparison(voters, dict.fromkeys(hashes, state.revision), frozenset(pairs), hashes)
    return consistency.judge(found, world.machines.index(world.machine) + 1)


def _create_backup(_: Etcd, __: object, catalog: Catalog, *___: object, **given: Any) -> Manifest:
    manifest, comparison = take_snapshot(), BackupComparison(0.0, 0.0, None)
    snapshot = world.snapshots[manifest.id]
    if given.get("comparison_wait", True):
        idle = types.SimpleNamespace(running=False)
        comparison._run = types.SimpleNamespace(
            task=idle, verdict=_compare_members(snapshot.state)
        )
        if not comparison._run.verdict.confirmed:
            world.tied.add(manifest.id)
        if snapshot.damaged:
            world.known_damaged.add(manifest.id)
    world.log(f"takes {manifest.id} of {snapshot}")
    return catalog.publish(manifest, _DATA, None, comparison.finish)


def _majority_hash(_: worker.Cluster, cluster_id: int, revision: int) -> HashKV | None:
    cluster = world.app.cluster
    state = cluster.head.at(revision) if revision >= cluster.compacted else None
    return _compare_members(state).hash if state and cluster.id == cluster_id else None


def _fetch(source: Any, _: object, remote: Remote | None) -> types.SimpleNamespace:
    if remote and not remote.child(f"{source.folder}/snapshots").find(f"{source.id}.db"):
        raise RemoteError(Kind.NOT_FOUND, "the backup is gone")
    return types.SimpleNamespace(path=None, trailer_checked=True)


def _verify_snapshot(
    _: object, __: object, manifest: Manifest, cluster: Callable, *___: object, **____: object
) -> verify.Verification:
    snapshot, expected = world.snapshots[manifest.id], cluster(manifest.revision)
    found = _hash(snapshot.state, snapshot.damaged)
    if expected and expected != found:
        world.log(f"{manifest.id} fails verification")
        in_history = world.app.cluster.head.at(manifest.revision) is snapshot.state
        if in_history and not snapshot.damaged:
            raise Violation(f"a sound backup fails verification: {manifest.id}")
        raise verify.VerificationError("the backup does not match the cluster's data")
    return verify.Verification(manifest.revision, 1, found.hash, -1, expected and True, 1.0, 0)


def _verify_in_worker(config: keeper_files.Config, manifest: Manifest, *_: object) -> Any:
    source, cluster = fetch.source_of(config.folder, manifest), worker.cluster_from_config(config)
    try:
        return verify.verify_backup(
            lambda: _fetch(source, None, config.root()),
            _WORK,
            manifest,
            functools.partial(cluster.majority_hash, manifest.cluster_id),
        )
    except RemoteError as error:
        raise verify.InconclusiveError(str(error)) from error


class _Pool(contextlib.nullcontext):
    def __enter__(self) -> _Pool:
        return self

    def submit(self, work: Callable[[], object]) -> types.SimpleNamespace:
        return types.SimpleNamespace(result=work)


def _read_catalog(catalog: Catalog) -> Listing:
    found = catalog.remote.read_all(listing.SNAPSHOTS)
    if not found:
        return Listing(())
    entries = [lsjson.RemoteObject(name, len(data), at) for name, (data, at) in found.items()]
    texts = {name: data.decode() for name, (data, _) in found.items()}
    return listing.build_listing(entries, texts, time.time(), catalog._keys)


def _download_intact(archive: Archive, segments: Sequence[Any], _: object) -> tuple[Any, ...]:
    def is_stored(name: str) -> bool:
        with contextlib.suppress(RemoteError):
            if archive._copy and archive._copy.find(name):
                return True
        return bool(archive.remote.find(name))

    return tuple(each for each in segments if is_stored(each.name))


def _upload_all(archive: Archive, segments: Sequence[Any], _: object) -> None:
    for each in segments:
        archive.remote.put_bytes(each.name, b"changes")


def _copy_backup(job: replicator.CopyJob, _: Remote, remote: Remote, manifest: Manifest) -> None:
    _fetch(fetch.source_of(job.config.folder, manifest), None, job.config.root())
    job.config.catalog(remote).publish(manifest, _DATA)


def _take_spool(*_: object) -> None:
    disk = world.machine.disk
    disk[archiver.OUTBOX] = (*disk.get(archiver.OUTBOX, ()), *disk.pop(archiver.SPOOL, ()))


def _spawn(task: background.Task, target: Callable[[], None]) -> None:
    world.machine.tasks[task] = target


def _wait(task: background.Task, *_: object) -> None:
    if target := world.machine.tasks.pop(task, None):
        target()


def _record_failure(_: object, message: str, cause: BaseException | None = None) -> None:
    raise Violation(f"a background task crashes: {message}") from cause


def _sleep(seconds: float) -> None:
    world.now += seconds


def _load(file: StateFile) -> Any:
    """A simulated disk holds values instead of bytes, which saves most of a history's time."""
    try:
        return world.machine.disk[file.path.name]
    except KeyError:
        raise FileNotFoundError(file.path.name) from None


def _write(file: StateFile, value: Any) -> None:
    world.machine.disk[file.path.name] = value


def _nothing(*_: object, **__: object) -> None:
    pass


def _work_folder(*_: object) -> contextlib.nullcontext:
    return contextlib.nullcontext(_WORK)


class _Folders:
    def __truediv__(self, name: str) -> File:
        return File(world, f"folders/{name}")

    name = "folders"


@contextlib.contextmanager
def installed() -> Generator[None]:
    """Replace the charm's I/O while the block runs. Set `world` before any of its code runs."""
    config, remember = keeper_files.Config, functools.lru_cache(512)
    replacements = (
        # The clock, chance and threads.
        (time, "time", lambda: world.now + world.machine.skew),
        (time, "monotonic", lambda: world.now),
        (time, "sleep", _sleep),
        (secrets, "token_hex", lambda size: f"{world.next_number():0{2 * size}x}"),
        (background.Task, "_spawn", _spawn),
        (background.Task, "running", property(lambda task: task in world.machine.tasks)),
        (background.Task, "wait", _wait),
        (background.Task, "stop", lambda task, *_: world.machine.tasks.pop(task, None)),
        (background.Task, "record_failure", _record_failure),
        (verify.concurrent.futures, "ThreadPoolExecutor", _Pool),
        # The machine.
        (StateFile, "load", _load),
        (StateFile, "write", _write),
        (keeper_files, "FOLDERS", _Folders()),
        (config, "to_json", lambda _: ""),
        (config, "signing_keys", lambda each: keys_of(int(each.keys))),
        (config, "data_root", _WORK),
        (config, "own_workdir", _Workdir()),
        (create, "work_directory", _work_folder),
        (create, "remove_stale_directories", _nothing),
        (segment_copier, "staging_folder", _work_folder),
        (writeback, "flush_steadily", _work_folder),
        (verifier, "remove_work_files", _nothing),
        (shutil, "rmtree", _nothing),
        (files, "space_problem", _nothing),
        (shared_checks, "write", _nothing),
        (root_access, "describe_problem", lambda _: ""),
        (host.Etcd, "is_restoring", _nothing),
        (host.Etcd, "is_down", _nothing),
        (host.Etcd, "blocks_clients", _nothing),
        # etcd.
        (scheduler, "BackupElection", lambda _: Etcd()),
        (worker.Cluster, "client", lambda _: Etcd()),
        (worker.Cluster, "majority_hash", _majority_hash),
        (config, "tls", None),
        (create, "create_backup", _create_backup),
        (worker, "verify_backup", _verify_in_worker),
        (worker, "verify_archive", _nothing),
        (verify, "verify_snapshot", _verify_snapshot),
        # The archiver.
        (processes, "python", _nothing),
        (processes, "start", lambda *_, **__: archiver.Archiver(world, world.machine)),
        (child.ArchiverProcess, "_end", lambda each: each._process.stop()),
        (Outbox, "take_all", _take_spool),
        (Outbox, "upload", lambda _, each: archiver.upload_outbox(each, world.machine.disk)),
        # The stores.
        (config, "root", lambda each: Remote(world, world.buckets[each.remote])),
        (Catalog, "read", _read_catalog),
        (Archive, "download_intact", _download_intact),
        (Archive, "upload_all", _upload_all),
        (auth_history, "read_headers", lambda *_: []),
        (last_write, "read_segment", lambda path: _last_write(world.segments[path.name])),
        (fetch, "fetch", _fetch),
        (replicator, "_copy", _copy_backup),
        # Faster ways to the same results.
        (codec.Codec, "read_json", remember(codec.Codec.read_json)),
        (FolderOwner, "from_json", staticmethod(remember(FolderOwner.from_json))),
        (Heartbeat, "from_json", staticmethod(remember(Heartbeat.from_json))),
        (Manifest, "from_json", staticmethod(remember(Manifest.from_json))),
        (listing, "_read_signature", remember(listing._read_signature)),
        *(
            (RemoteSettings, name, property(remember(vars(RemoteSettings)[name].fget)))
            for name in _PARSED
        ),
    )
    logging.disable(logging.CRITICAL)
    try:
        with pytest.MonkeyPatch.context() as patch:
            for owner, name, replacement in replacements:
                patch.setattr(owner, name, replacement)
            yield
    finally:
        logging.disable(logging.NOTSET)


_PARSED = ("type", "store_options", "fingerprint", "local_folders")


class _Workdir:
    def mkdir(self, **_: object) -> None:
        pass

    def __truediv__(self, _: str) -> pathlib.PurePath:
        return _WORK
