"""Taking a backup: to the local disk first, so that a slow remote holds none of etcd's pages."""

from __future__ import annotations

import contextlib
import dataclasses
import fcntl
import os
import pathlib
import shutil
import tempfile
import time
from typing import TYPE_CHECKING

import errors
from backup import source, verify, worker
from backup.catalog import compression
from backup.catalog import manifest as backup_manifest
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from cluster.model.view import Member
from etcd.client import responses
from etcd.client.api import Client
from etcd.offline import snapshot as etcd_snapshot
from etcd.storage import bbolt, bbolt_compact
from etcd.storage.bbolt import FormatError
from machine import untrusted

if TYPE_CHECKING:
    from collections.abc import Callable, Generator


LOCK = pathlib.Path("/run/etcd-charm/member.lock")
"""In a directory of root's: nobody else can hold it, or lead it elsewhere."""
_MARGIN = 64 << 20  # bytes to leave free on the disk
_TRIES = 5  # for a follower that lags behind the leader
_EVERY = 5.0  # seconds between two words on progress
_PREFIX = "etcd-backup-"


@dataclasses.dataclass(frozen=True)
class About:
    """Who takes a backup, and of what.

    Attributes:
        unit: Juju unit, `etcd/0`.
        generation: number of the committed generation.
        token: its token.
        high: highest revision that its record knows of.
    """

    unit: str
    generation: int
    token: str
    high: int = 0


@contextlib.contextmanager
def member_alone(
    path: pathlib.Path = LOCK, wait: float = 0.0, *, shared: bool = False
) -> Generator[bool]:
    """Snapshot or defragment this unit's member, never both at once: etcd freezes on that.

    Yields whether the lock was had.

    Args:
        path: the lock's file, one for each unit.
        wait: seconds to wait for it.
        shared: for a snapshot, beside which others may be taken.
    """
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        until = time.monotonic() + wait
        while not (had := _locked(descriptor, shared)) and time.monotonic() < until:
            time.sleep(0.2)
        yield had
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def not_defragmented(wait: float = 0.0) -> Generator[None]:
    """Keep a defragmentation away from this unit's member while a snapshot of it is taken.

    Args:
        wait: as for `member_alone`.

    Raises:
        errors.UnreachableError: the member is being defragmented.
    """
    with member_alone(wait=wait, shared=True) as had:
        if not had:
            raise errors.UnreachableError(
                "this member is being defragmented: no snapshot until that is done"
            )
        yield


def alone_on(name: str) -> Callable[[Member], contextlib.AbstractContextManager[bool]]:
    """`member_alone` for this unit's member, by its name; others are not locked from here."""

    def alone(member: Member) -> contextlib.AbstractContextManager[bool]:
        return member_alone() if member.name == name else contextlib.nullcontext(True)

    return alone


def _locked(file: int, shared: bool = False) -> bool:
    try:
        fcntl.flock(file, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def create_backup(
    client: Client,
    cluster: worker.Cluster,
    catalog: Catalog,
    workdir: pathlib.Path,
    about: About,
    pace: float = 0.0,
    say: Callable[[str], None] | None = None,
    lock: pathlib.Path = LOCK,
    patience: float = 600.0,
    compact: bool = False,
) -> Manifest:
    """Take a snapshot of one member and store it, packed where that pays.

    Args:
        client: of the cluster.
        cluster: how the process that takes the snapshot reaches it.
        catalog: where it goes.
        workdir: on a disk with room for the snapshot, and for it packed; left as it was.
        about: what the manifest tells.
        pace: as for `worker.snapshot`.
        say: told in words how far it is, every few seconds.
        lock: keeps it apart from a defragmentation of the same member.
        patience: seconds to wait for the end of one.
        compact: leave out the pages of the database that hold nothing any more.

    Raises:
        errors.EtcdError: no snapshot could be had.
        rclone_errors.RemoteError: it could not be stored; nothing is listed that was not before.
    """
    taken_at = time.time()
    with scratch(workdir) as folder, contextlib.ExitStack() as stack:
        membership = client.observe()
        members = membership.members
        if (trusted := source.restrict(cluster, membership)) is not cluster:
            cluster, client = trusted, stack.enter_context(trusted.client())
        status = client.status(cluster.local if pace else None)
        _refuse_full(folder, status.db_size)
        with member_alone(lock, wait=patience, shared=True) as alone:
            if not alone:
                raise errors.UnreachableError(
                    "this member is being defragmented: no backup until that is done"
                )
            told = _Told(say, "taken from etcd").plain
            path = folder / "snapshot.db"
            snapshot, facts = _snapshot(client, lambda: worker.snapshot(cluster, path, told, pace))
        streamed = snapshot.size
        if compact:
            snapshot = _without_free_pages(snapshot, say)
        stored, method = snapshot.path, compression.choose(snapshot.path)
        found = compression.Digest(snapshot.size, snapshot.sha256)
        if method:
            stored = folder / "packed"
            found = compression.pack(snapshot.path, stored, method)
            snapshot.path.unlink()
        name = backup_manifest.new_id(taken_at, about.generation, facts.revision)
        manifest = Manifest(
            id=name,
            file=name + backup_manifest.SUFFIXES[method],
            cluster_id=status.cluster_id,
            generation=about.generation,
            token=about.token,
            revision=facts.revision,
            raft_index=status.raft_applied,
            etcd_version=status.version,
            storage_version=facts.storage_version,
            size=snapshot.size,
            sha256=snapshot.sha256,
            stored_size=found.size,
            stored_sha256=found.sha256,
            compression=method,
            keys=0,
            # Whoever may add members names them as they like; no manifest is read with such names.
            members=tuple(untrusted.printable(member.name, 256) for member in members),
            taken_by=about.unit,
            taken_at=taken_at,
            duration=0.0,
            carries=facts.carries,
            high=max(about.high, facts.revision),
            full_size=streamed if compact else 0,
            compacted=facts.compacted,
            auth_revision=facts.auth_revision,
        )
        uploaded = _Told(say, f"uploaded to {catalog.remote.words}").of
        return catalog.publish(manifest, stored, uploaded)


@contextlib.contextmanager
def scratch(workdir: pathlib.Path) -> Generator[pathlib.Path]:
    """A directory below `workdir` to work in; those that died with their process are swept first.

    Args:
        workdir: made where it is not.
    """
    workdir.mkdir(mode=0o700, parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        with _held(workdir, wait=True):  # else others sweep a new one before it is locked
            _sweep(workdir)
            made = tempfile.TemporaryDirectory(prefix=_PREFIX, dir=workdir)
            folder = pathlib.Path(stack.enter_context(made))
            stack.enter_context(_held(folder))
        yield folder


def sweep(workdir: pathlib.Path) -> None:
    """Remove what those left below `workdir` whose process was killed in `scratch`."""
    with contextlib.suppress(OSError), _held(workdir, wait=True):
        _sweep(workdir)


def _sweep(workdir: pathlib.Path) -> None:
    for stale in workdir.glob(f"{_PREFIX}*"):
        with contextlib.suppress(OSError), _held(stale) as alone:
            if alone:
                for place in stale.iterdir():
                    verify.clear(place)  # some of it may be another user's
                shutil.rmtree(stale, ignore_errors=True)


@contextlib.contextmanager
def _held(folder: pathlib.Path, *, wait: bool = False) -> Generator[bool]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if wait:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield _locked(descriptor)
    finally:
        os.close(descriptor)


@dataclasses.dataclass(frozen=True)
class _Facts:
    revision: int
    storage_version: str
    carries: str
    compacted: int
    auth_revision: int


class _Told:
    """Progress in words, not more often than every few seconds."""

    def __init__(self, say: Callable[[str], None] | None, what: str) -> None:
        self._say = say
        self._what = what
        self._last = time.monotonic()
        self._done = False

    def of(self, done: int, total: int) -> None:
        """So many bytes of so many."""
        finished = 0 < total <= done
        late = time.monotonic() - self._last >= _EVERY
        if self._say and not self._done and (late or finished):
            self._last, self._done = time.monotonic(), finished
            of = f" of {total / 2**20:.1f}" if total else ""
            self._say(f"{done / 2**20:.1f}{of} MiB {self._what}")

    def plain(self, done: int) -> None:
        """So many bytes."""
        self.of(done, 0)


def _snapshot(
    client: Client, take: Callable[[], responses.Download]
) -> tuple[responses.Download, _Facts]:
    """A snapshot that holds at least all that was committed when it was asked for."""
    floor = client.revision()
    for _ in range(_TRIES):
        download = take()
        facts = _read(download.path)
        if facts.revision >= floor:
            return download, facts
        time.sleep(1.0)
    raise errors.UnreachableError(
        f"the member asked for a backup stays behind the cluster's revision {floor}"
    )


def _without_free_pages(
    snapshot: responses.Download, say: Callable[[str], None] | None
) -> responses.Download:
    """The snapshot with its live pages alone, or as it is where that would not be the same."""
    live = snapshot.path.with_name("live.db")
    try:
        size, sha256 = bbolt_compact.copy(snapshot.path, live)
        if etcd_snapshot.examine(live) != etcd_snapshot.examine(snapshot.path):
            raise errors.BadHashError("without them it has another checksum")
    except (FormatError, errors.EtcdError) as error:
        live.unlink(missing_ok=True)
        if say:
            say(f"the backup keeps the free pages of the database: {error}")
        return snapshot
    snapshot.path.unlink()
    return dataclasses.replace(snapshot, path=live, size=size, sha256=sha256)


def _read(path: pathlib.Path) -> _Facts:
    try:
        with bbolt.File(path) as file:
            version = file.get(file.bucket(b"meta"), b"storageVersion") or b""
            storage = version.decode(errors="replace")
            carries, compacted = etcd_snapshot.carries(file), bbolt.compacted(file)
            return _Facts(
                bbolt.revision(file), storage, carries, compacted, bbolt.auth_revision(file)
            )
    except (OSError, ValueError) as error:
        raise errors.BadHashError(f"the snapshot taken cannot be read: {error}") from error


def _refuse_full(folder: pathlib.Path, size: int) -> None:
    needed = 2 * size + _MARGIN
    free = shutil.disk_usage(folder).free
    if free < needed:
        raise errors.TargetError(
            f"{folder.parent} has {free >> 20} MiB free, but a backup needs {needed >> 20} MiB to "
            "be made in: make room"
        )
