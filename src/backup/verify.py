"""Verify a backup: restore it into a temporary etcd, and compare its hash with the cluster's."""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import os
import secrets
import shutil
import signal
import subprocess
import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
import progress
from backup.catalog.manifest import Manifest
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from backup.restore import client_keys
from backup.snapshot_files import SnapshotFiles
from cluster.access.model import REVERTS_PREFIX
from cluster.model import versions
from etcd.client import responses
from etcd.client.api import Client
from etcd.offline import snapshot
from etcd.server import service, temporary
from etcd.server.temporary import TemporaryEtcdError
from machine import files, processes

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Collection, Generator

    from backup.restore.fetch import Fetched


_ETCD_DIRECTORY = "etcd"  # the subdirectory for the temporary etcd, which runs as `etcd-worker`
_REMOVE_TIMEOUT = 300.0  # seconds
_POLL_INTERVAL = 1.0  # seconds between memory checks
_POLL_TIMEOUT = 5.0  # seconds
_PASSES = 8  # times that a verification reads or writes the whole snapshot; used for the timeout


class VerificationLimits(msgspec.Struct, frozen=True):
    """Resource limits for a verification.

    Attributes:
        memory: bytes that the temporary etcd may allocate. Mapped pages of the database do not
            count, because the kernel can reclaim them.
        seconds: the timeout for the whole verification.
    """

    memory: int = 1 << 30
    seconds: float = 1800.0

    @classmethod
    def of(cls, size: int, memory: int = memory) -> VerificationLimits:
        """Return limits that suit a snapshot of `size` bytes on a slow disk."""
        return cls(memory, cls().seconds + _PASSES * size / snapshot.SLOW_DISK)


class Verification(msgspec.Struct, frozen=True):
    """The result of a successful verification.

    Attributes:
        revision: the snapshot's revision.
        keys: the number of keys at that revision, without the journals of reverts. Those would
            make `client_keys` take a backup without a client's key for one that has many.
        hash: HashKV at that revision.
        compacted: the compact revision that the hash was computed with.
        matched: whether the hash equals the cluster's. None if they could not be compared: the
            manifest has no hash, and the cluster can no longer provide it or did not respond.
            False if it differs from a member's, and no majority shows which is right.
        seconds: how long the verification took.
        memory: the peak bytes that the temporary etcd allocated.
    """

    revision: int
    keys: int
    hash: int
    compacted: int
    matched: bool | None
    seconds: float
    memory: int

    def record(self, manifest: Manifest, at: float) -> Manifest:
        """Return the backup's manifest with this result, which is from the Unix time `at`.

        If the members turn out to disagree, the manifest becomes disputed instead of verified.

        Raises:
            InconclusiveError: the backup may be from a damaged member, and was only restored.
        """
        if manifest.is_disputed and not self.matched:
            raise dispute_error(manifest)
        if self.matched is False:
            return structs.replace(manifest, differing_members=(f"{manifest.source_member:x}",))
        recorded = manifest.cluster_hash
        if manifest.source_member and not recorded:
            if self.matched:  # A later verification needs no member, even after a compaction.
                recorded = responses.HashKV(self.hash, self.compacted, self.revision)
            elif manifest.damage:
                raise InconclusiveError(
                    f"backup {manifest.id} can be restored, but stays marked as damaged, because "
                    "the members can no longer be compared with it"
                )
        return structs.replace(
            manifest,
            cluster_hash=recorded,
            verified_at=float(int(at)),
            keys=self.keys,
            hash=self.hash,
            hash_compacted=self.compacted,
            compared=bool(self.matched or manifest.compared),
            damage="",
        )


class VerificationError(errors.EtcdError):
    """A backup cannot be restored, or holds the wrong data."""


class MismatchError(VerificationError):
    """A backup and the archive that leads to it are each intact, but hold different data."""

    @classmethod
    def between(cls, base: Manifest, target: Manifest) -> MismatchError:
        """Return the error for a replay onto `base` that does not reproduce `target`."""
        return cls(
            f"replaying the archive from backup {base.id} does not reproduce backup {target.id}. "
            "Do not restore a point in time between these two backups"
        )


class InconclusiveError(errors.EtcdError):
    """A verification could not finish, so the backup may still be good.

    It ran out of disk space, memory or time, or the backup needs a newer etcd.
    """


def dispute_error(manifest: Manifest) -> InconclusiveError:
    """Return the error for a disputed backup that a verification could not clear."""
    return InconclusiveError(
        f"backup {manifest.id} can be restored, but the members held different data when it was "
        "taken, and no majority can be compared with it now"
    )


class SnapshotTools(SnapshotFiles):
    """The port for snapshots, with the checks that a command makes before it relies on one."""

    def has_client_key(
        self, path: pathlib.Path, revision: int, deleted: Collection[bytes] = ()
    ) -> bool:
        """Return the result of `client_keys.in_file`."""
        return client_keys.in_file(path, revision, deleted)

    def verify(
        self,
        path: pathlib.Path,
        directory: pathlib.Path,
        manifest: Manifest,
        limits: VerificationLimits | None = None,
        *,
        trailer_checked: bool = False,
    ) -> Verification:
        """Restore a snapshot into a temporary etcd. See `verify_snapshot`."""
        return verify_snapshot(path, directory, manifest, limits, trailer_checked=trailer_checked)


TOOLS = SnapshotTools()


def verify_backup(
    download: Callable[[], Fetched],
    directory: pathlib.Path,
    manifest: Manifest,
    cluster: Callable[[int, int], responses.HashKV | None],
    limits: VerificationLimits | None = None,
    snapshots: SnapshotTools = TOOLS,
) -> Verification:
    """Download a backup and verify it. See `verify_snapshot` for the arguments and errors.

    `cluster` is `worker.Cluster.majority_hash` for the backup's cluster. It is called only if the
    members were not compared while the backup was taken. It runs during the download, when the
    cluster is less likely to have compacted the backup's revision.
    """
    source = manifest.source_member
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        ask = functools.partial(cluster, manifest.revision, source)
        live = None if manifest.agreed_hash else pool.submit(ask)
        fetched = _download_twice(download)
        path, checked = fetched.path, fetched.trailer_checked
        found = snapshots.verify(path, directory, manifest, limits, trailer_checked=checked)
        if live is None:
            return found
        try:
            with progress.phase("Comparing the backup with the members"):
                return compare_hash(path, found, live.result(), snapshots)
        except VerificationError:
            if not source:
                raise
    # The backup differs from another member. Only a majority can show which of them is right.
    found = compare_hash(path, found, cluster(manifest.revision, 0), snapshots)
    return structs.replace(found, matched=bool(found.matched))


def _download_twice(download: Callable[[], Fetched]) -> Fetched:
    """Repeat a download that is damaged, because the connection may be at fault."""
    try:
        return download()
    except RemoteError as error:
        if error.kind is not error_map.Kind.CORRUPT:
            raise
    return download()


def verify_snapshot(
    path: pathlib.Path,
    directory: pathlib.Path,
    manifest: Manifest | None = None,
    limits: VerificationLimits | None = None,
    *,
    trailer_checked: bool = False,
) -> Verification:
    """Restore a snapshot into a temporary etcd on loopback, and check its contents.

    The snapshot must be uncompressed. `directory` is created and removed, and its disk needs room
    for two copies of the snapshot. Its hash is compared with any that `manifest` has. By default,
    `limits` are derived from the snapshot's size. The snapshot's trailing hash is checked, unless
    `trailer_checked` says that the caller has done that.

    Raises:
        VerificationError: the snapshot cannot be restored, or holds the wrong data.
        InconclusiveError: there was not enough disk space, memory or time, or the snapshot needs a
            newer etcd.
        errors.EtcdError: the file is not a snapshot.
    """
    limits = limits or VerificationLimits.of(path.stat().st_size)
    started = time.monotonic()
    with _temporary_etcd(path, directory, limits, trailer_checked) as (client, monitor):
        # Read the revision from the file. The temporary etcd's revision may already be higher,
        # because it rises when restored leases expire.
        revision = snapshot.revision(path)
        if manifest is not None and revision != manifest.revision:
            raise VerificationError(
                f"{path.name} restores to revision {revision}, but its manifest says that it "
                f"has revision {manifest.revision}"
            )
        left = max(1.0, limits.seconds - (time.monotonic() - started))
        with progress.phase("Comparing hashes"):
            served = served_revision(client, revision)
            found = client.hash_kv(client.endpoints[0], served, timeout=left)
            keys = client.count(served) - client.count(served, REVERTS_PREFIX)
        # Poll the memory use once more, because a short verification may have been polled only
        # once, at its start.
        memory = monitor.check(force=True)
    seconds = time.monotonic() - started
    result = Verification(
        revision, keys, found.hash, found.compact_revision, None, seconds, memory
    )
    return compare_hash(path, result, manifest and manifest.agreed_hash)


def is_damage(error: Exception) -> bool:
    """Return whether a verification's error shows bad stored data, rather than another problem."""
    if isinstance(error, RemoteError):
        return error.kind is error_map.Kind.CORRUPT
    bad_file = isinstance(error, errors.SnapshotError) and not isinstance(
        error, errors.TargetError
    )
    return bad_file or isinstance(error, VerificationError)


def compare_hash(
    path: pathlib.Path,
    found: Verification,
    live: responses.HashKV | None,
    snapshots: SnapshotFiles = TOOLS,
) -> Verification:
    """Return a snapshot's verification, as `matched` if it can be compared with the hash `live`.

    Raises:
        VerificationError: the hashes differ.
    """
    if live is None or max(live.compact_revision, 1) < found.compacted:
        return found
    # If the cluster has compacted since, hash the backup again without that history.
    if live.hash != found.hash and not snapshots.matches_hash(
        path, found.revision, live.compact_revision, live.hash
    ):
        raise VerificationError(
            f"{path.name} does not match the cluster's data: its hash at revision "
            f"{found.revision} is {found.hash:08x}, but the cluster's hash is {live.hash:08x}"
        )
    return structs.replace(found, matched=True)


@contextlib.contextmanager
def serve_snapshot(path: pathlib.Path, directory: pathlib.Path) -> Generator[Client]:
    """Restore a snapshot into a temporary etcd on loopback, and yield a client of it.

    The arguments are as for `verify_snapshot`.

    Raises:
        errors.EtcdError: the snapshot cannot be restored, or etcd does not start.
    """
    limits = VerificationLimits.of(path.stat().st_size)
    with _temporary_etcd(path, directory, limits) as (client, _):
        yield client


def served_revision(client: Client, revision: int) -> int:
    """Return the revision at which a temporary etcd has the keys of a snapshot's `revision`.

    If an unfinished compaction has removed the last write, a delete, older etcd releases start at
    the revision of the last remaining row. The keys are the same.
    """
    return min(revision, client.revision())


def remove_directory(directory: pathlib.Path) -> None:
    """Remove the work directory of a verification.

    The temporary etcd's files belong to the user `etcd-worker`, and can be removed only as that
    user.
    """
    etcd_directory = directory / _ETCD_DIRECTORY
    with (
        contextlib.suppress(OSError, subprocess.SubprocessError),
        files.open_directory(etcd_directory) as made,
    ):
        command = ["rm", "-rf", "--", f"/proc/self/fd/{made}/data"]
        processes.run(command, _REMOVE_TIMEOUT, descriptors=(made,), unprivileged=True)
    shutil.rmtree(directory, ignore_errors=True)


class _LimitMonitor:
    """Checks a process's memory use and run time against its limits."""

    def __init__(
        self, process: subprocess.Popen[bytes], limits: VerificationLimits, started: float
    ) -> None:
        self._process = process
        self._limits = limits
        self._began = started
        self._peak = 0
        self._polled_at = 0.0

    def check(self, *, force: bool = False) -> int:
        """Return the peak bytes allocated so far. Without `force`, poll at most once a second.

        Raises:
            InconclusiveError: a limit was exceeded.
        """
        if force or time.monotonic() - self._polled_at >= _POLL_INTERVAL:
            self._polled_at = time.monotonic()
            self._peak = max(self._peak, _allocated(self._process.pid))
        if self._peak > self._limits.memory:
            excess = f"used more than {self._limits.memory >> 20} MiB of memory"
        elif time.monotonic() - self._began > self._limits.seconds:
            excess = f"took more than {self._limits.seconds:.0f} s"
        else:
            return self._peak
        raise InconclusiveError(
            f"the verification was stopped because it {excess}. This does not mean that the "
            "backup is damaged"
        )


@contextlib.contextmanager
def _temporary_etcd(
    path: pathlib.Path,
    directory: pathlib.Path,
    limits: VerificationLimits,
    trailer_checked: bool = False,
) -> Generator[tuple[Client, _LimitMonitor]]:
    """Run a one-member etcd from a snapshot. Yield a client of it, and its monitor."""
    started = time.monotonic()
    remove_directory(directory)
    directory.mkdir(mode=0o700, parents=True)
    with contextlib.ExitStack() as stack:
        stack.callback(remove_directory, directory)
        etcd_directory = directory / _ETCD_DIRECTORY
        etcd_directory.mkdir()
        # etcd's check at start-up would hash all keys, although it has no peer to compare with.
        # It serves only after an election, so keep that short.
        config = temporary.make_config(
            "proof",
            etcd_directory,
            token=secrets.token_hex(16),
            compare=False,
            heartbeat_ms=10,
            election_ms=100,
        )
        peer_url = config.advertise_peer_urls[0]
        for each in structs.astuple(config.server_tls):
            each.chmod(0o644)
        folder = stack.enter_context(files.open_directory(etcd_directory))
        # The temporary etcd runs as `etcd-worker` and must be able to write here. This is safe
        # because the parent directory is private.
        os.fchmod(folder, 0o777)
        try:
            snapshot.restore_untrusted(
                path, folder, "proof", config.token, peer_url, trailer_checked
            )
        except errors.TargetError as error:
            raise InconclusiveError(f"the backup could not be verified: {error}") from error
        except errors.ToolError as error:
            lacks = not error.output or temporary.is_resource_error(error.output)
            raise _classify_failure(path, str(error), lacks) from error
        member = temporary.start(config, memory=limits.memory, folder=folder)
        try:
            monitor = _LimitMonitor(member.process, limits, started)
            with member.client() as client:
                with progress.phase("Starting the temporary etcd"):
                    member.await_healthy(client, monitor.check)
                yield client, monitor
        except TemporaryEtcdError as error:
            message = f"etcd does not start from the restored backup: {error}"
            raise _classify_failure(path, message, error.machine) from error
        except errors.UnreachableError as error:
            raise InconclusiveError(
                f"the temporary etcd that was started from the backup does not respond: {error}"
            ) from error
        finally:
            member.stop(signal.SIGKILL)


def _classify_failure(path: pathlib.Path, message: str, lacks_resources: bool) -> errors.EtcdError:
    """Return the error for a snapshot that etcd could not restore or start from.

    The snapshot is not at fault if the machine lacks resources, or if a newer etcd wrote it. The
    latter happens after a downgrade, and on a standby whose primary was upgraded first.
    """
    if lacks_resources:
        return InconclusiveError(message)
    with contextlib.suppress(errors.SnapshotError):
        source = snapshot.written_by(path)
        installed = service.version()
        if source > installed[:2]:
            return InconclusiveError(
                f"the backup is from etcd {versions.dotted(source)}, and the installed etcd "
                f"{versions.dotted(installed)} cannot read it. This does not mean that the backup "
                "is damaged. Upgrade etcd to use it"
            )
    return VerificationError(message)


def _allocated(pid: int) -> int:
    """Return the bytes that a process of the user `etcd-worker` has allocated, or 0 if unknown.

    `/proc` is read as that user, because the keeper's sandbox hides other users' processes.
    """
    command = ["grep", "RssAnon:", f"/proc/{pid}/status"]
    with contextlib.suppress(OSError, subprocess.SubprocessError, ValueError, IndexError):
        return (
            int(processes.run(command, _POLL_TIMEOUT, unprivileged=True).stdout.split()[1]) * 1024
        )
    return 0
