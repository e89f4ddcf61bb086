"""Run snapshots, comparisons and verifications in a child process, which frees memory on exit.

The keeper runs all the time on every unit, so it must stay small. A child can also be killed
at any time.

The child is given a pickled function, and returns its result or its error in the same way. Both
processes run the same code as the same user. During a refresh, a keeper of the earlier charm
revision can start the new worker. If that fails, the work counts as inconclusive.
"""

from __future__ import annotations

import contextlib
import functools
import math
import os
import pathlib
import pickle
import subprocess
import sys
import threading
import time
from collections.abc import Callable

import msgspec

import errors
from backup import keeper_files, schedule, verify
from backup.catalog.manifest import Manifest
from backup.pitr import archive
from backup.pitr.recovery_points import RebuildPlan
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from backup.verify import InconclusiveError, Verification, VerificationError, VerificationLimits
from cluster.model.view import Member
from etcd.changelog import kv_hash
from etcd.client import responses, snapshot_pace
from etcd.client.api import Client
from etcd.faults import consistency, copy_hashes
from etcd.faults.consistency import MemberVerdict
from machine import processes, writeback
from machine.memory_file import memory_file
from tls import pem_files

_SNAPSHOT_TIMEOUT = 3600.0  # seconds for the whole stream
_MIN_DOWNLOAD_RATE = 1e5  # bytes per second; the slowest download that the timeouts allow for
_GRACE = 60.0  # seconds that a child process may exceed its timeout before it is killed
_POLL_INTERVAL = 0.2  # seconds
_NICE = 9  # added to the keeper's niceness, unless a backup may be waiting for the work
_FETCHED, _RESTORED = "proof-fetched", "proof"  # folders in the keeper's work directory


class Cluster(msgspec.Struct, frozen=True):
    """The connection settings for etcd.

    `local` is the client URL of the member to work on, normally this unit's.
    """

    endpoints: tuple[str, ...]
    local: str
    tls: pem_files.TLSFiles

    def client(self) -> Client:
        """Return a new client."""
        return Client(self.endpoints, self.tls)

    def majority_hash(
        self, cluster_id: int, revision: int, source: int = 0, *, unlimited: bool = False
    ) -> responses.HashKV | None:
        """Return the hash that most members have at a revision of the cluster `cluster_id`.

        Return None if they belong to another cluster, have compacted since, or do not respond.
        For `source` and `unlimited`, see `consistency.hash_witnesses`.
        """
        with contextlib.suppress(errors.EtcdError), self.client() as client:
            if client.status(self.local).cluster_id != cluster_id:
                return None
            if source and (
                found := consistency.hash_witnesses(client, source, revision, unlimited=unlimited)
            ):
                return found
            return consistency.check_member(client, self.local, revision).hash
        return None


def cluster_from_config(connection: keeper_files.MemberConnection) -> Cluster:
    """Return the keeper's connection settings, with this unit's member first."""
    endpoints = tuple(dict.fromkeys((connection.local, *connection.endpoints)))
    return Cluster(endpoints, connection.local, connection.tls)


def snapshot(
    cluster: Cluster,
    path: pathlib.Path,
    progress: Callable[[int], None],
    pace: float,
    must_finish: bool = True,
) -> responses.Download:
    """Read `cluster.local` in a child process of low priority, at `pace` bytes per second.

    That limits the effect on etcd's writes. `progress` is called regularly with the bytes so far,
    and may raise to cancel.

    Raises:
        snapshot_pace.CancelledError: the member was running out of room. `must_finish` prevents
            that.
        errors.EtcdError: the snapshot failed.
    """

    def check() -> None:
        done = 0
        with contextlib.suppress(FileNotFoundError):
            done = path.with_name(f"{path.name}.part").stat().st_size
        progress(done)

    work = functools.partial(_snapshot, cluster, path, pace, must_finish)
    download = _run(work, _SNAPSHOT_TIMEOUT, check=check)
    progress(download.size)  # A small snapshot arrives between two checks.
    return download


def _snapshot(
    cluster: Cluster, path: pathlib.Path, pace: float, must_finish: bool
) -> responses.Download:
    source = cluster.local
    with cluster.client() as client:
        pacer = snapshot_pace.Pacer(client, source, pace, path.parent, must_finish=must_finish)
        return client.snapshot(path, source, _SNAPSHOT_TIMEOUT, pacer.advance, durable=False)


def check_member(
    cluster: Cluster,
    seconds: float,
    staged: pathlib.Path | None = None,
    pace: float = 0.0,
    cancelled: threading.Event | None = None,
    *,
    with_all: bool = False,
) -> MemberVerdict:
    """Compare `cluster.local` with a majority in a child process, for at most `seconds`.

    `staged` is where a snapshot of that member will appear, which has already begun at `pace`. The
    other members are read at least as fast. `with_all` compares it with every voter. Any failure
    is reported in the result.
    """
    rate = max(pace or math.inf, copy_hashes.READ_RATE)
    copy = copy_hashes.Staged(staged, seconds, rate) if staged else None
    try:
        return _run(functools.partial(_check_member, cluster, copy, with_all), seconds, cancelled)
    except (errors.EtcdError, OSError) as error:
        return MemberVerdict(problem=str(error))


def _check_member(
    cluster: Cluster, staged: copy_hashes.Staged | None, with_all: bool
) -> MemberVerdict:
    processes.die_with_parent()
    with cluster.client() as client:
        return consistency.check_member(client, cluster.local, staged=staged, with_all=with_all)


def hash_member(cluster: Cluster, cluster_id: int) -> responses.HashKV:
    """Hash a copy of the member `cluster.local` in a child process.

    Raises:
        errors.EtcdError: the member cannot be copied, or is not in the cluster `cluster_id`.
    """
    return _run(functools.partial(_hash_member, cluster, cluster_id), _SNAPSHOT_TIMEOUT)


def _hash_member(cluster: Cluster, cluster_id: int) -> responses.HashKV:
    os.nice(_NICE)
    processes.lower_priority()  # The archiver, unlike the keeper, has normal priority.
    processes.die_with_parent()  # The archiver exits without waiting for a hash.
    with Client([cluster.local], cluster.tls) as client:
        here = client.status(cluster.local)
        own = Member(here.member_id, "this unit", (), (cluster.local,), size=here.db_size)
        if here.cluster_id == cluster_id and (
            found := copy_hashes.hash_copies(client, [own], client.revision())[0].get(own.id)
        ):
            return found
    raise errors.EtcdError("this unit's member sent no usable snapshot")


def verify_backup(
    config: keeper_files.Config, manifest: Manifest, cancelled: threading.Event | None = None
) -> Verification:
    """Download and verify a backup in a child process. Call `remove_work_files` afterwards.

    Raises:
        VerificationError: the backup is bad.
        InconclusiveError: the verification could not finish. The backup may be good.
    """
    limits = VerificationLimits.of(manifest.size, config.workspace.memory)
    work = functools.partial(_verify_backup, config, manifest, limits)
    seconds = limits.seconds + manifest.size / _MIN_DOWNLOAD_RATE
    return _run(work, seconds, cancelled, throttle=_throttle(config, manifest))


def _verify_backup(
    config: keeper_files.Config, manifest: Manifest, limits: VerificationLimits
) -> Verification:
    os.nice(_NICE)
    return verify.verify_backup(
        lambda: _fetch(config, manifest, fetch.source_of(config.storage.folder, manifest)),
        config.workspace.own_workdir / _RESTORED,
        manifest,
        functools.partial(
            cluster_from_config(config.connection).majority_hash, manifest.cluster_id
        ),
        limits,
    )


def verify_archive(
    config: keeper_files.Config,
    plan: RebuildPlan,
    target: Manifest,
    cancelled: threading.Event | None = None,
) -> None:
    """Check in a child process that a plan, which replays the archive, has the hash of `target`.

    Call `remove_work_files` afterwards.

    Raises:
        VerificationError: the replay does not reproduce `target`.
        InconclusiveError: the verification could not finish. The archive may be good.
    """
    seconds = VerificationLimits().seconds + plan.cost / _MIN_DOWNLOAD_RATE
    work = functools.partial(_verify_archive, config, plan, target)
    _run(work, seconds, cancelled, throttle=_throttle(config, target))


def _verify_archive(config: keeper_files.Config, plan: RebuildPlan, target: Manifest) -> None:
    os.nice(_NICE)
    base = plan.base
    point = fetch.source_of(config.storage.folder, base).to_point_in_time(
        revision=target.revision, segments=archive.chain_digest(plan.segments)
    )
    path = _fetch(config, base, point, plan.segments).path
    if not kv_hash.matches_hash(path, target.revision, target.hash_compacted, target.hash):
        raise verify.MismatchError.between(base, target)


def _throttle(config: keeper_files.Config, backup: Manifest) -> writeback.Throttle:
    """Return the limit for the writes of a verification, which share etcd's disk."""
    rate = schedule.rate_limits(backup.size, config.backups.interval).write
    return writeback.Throttle(config.workspace.own_workdir, rate)


def _fetch(
    config: keeper_files.Config,
    backup: Manifest,
    source: fetch.Source,
    segments: tuple[archive.Segment, ...] = (),
) -> fetch.Fetched:
    """Download a backup, and any segments that follow it, at a limited rate."""
    rate = schedule.rate_limits(backup.size, config.backups.interval).transfer
    remote = config.storage.root().with_rate_limit(rate)
    keys = config.storage.signing_keys() if segments else None
    return fetch.fetch(
        source, config.workspace.own_workdir / _FETCHED, remote, keys=keys, listed=segments
    )


def remove_work_files(workspace: keeper_files.Workspace) -> None:
    """Remove the working files of a verification, including one that was killed."""
    for name in (_RESTORED, _FETCHED):
        verify.remove_directory(workspace.own_workdir / name)


def _run[T](
    work: Callable[[], T],
    seconds: float,
    cancelled: threading.Event | None = None,
    check: Callable[[], None] = lambda: None,
    throttle: writeback.Throttle | None = None,
) -> T:
    """Return the result of `work`, which runs in a child process, or raise its error.

    The child and its descendants are killed after `seconds`, when `cancelled` is set, or when
    `check` raises. `throttle` limits their writes.
    """
    with memory_file("work", pickle.dumps(work)) as request:
        process = processes.start(
            processes.python("backup.worker"),
            stdin=request,
            stdout=processes.PIPE,
            stderr=None,
            environment=processes.MALLOC_SETTINGS,
            session=True,
        )
    limit = seconds + _GRACE
    deadline = time.monotonic() + limit
    interval = writeback.THROTTLE_INTERVAL if throttle else _POLL_INTERVAL
    with process:
        try:
            while (output := _read_output(process, interval)) is None:
                if throttle:
                    throttle.check(process.pid)
                check()
                if cancelled and cancelled.is_set():
                    raise _unfinished("was cancelled")
                if time.monotonic() > deadline:
                    raise _unfinished(f"took more than {limit:.0f} s")
        finally:
            processes.kill_session(process, grace=0)
    if not output:
        code = process.returncode
        raise _unfinished(f"was killed by signal {-code}" if code < 0 else "failed")
    result = pickle.loads(output)  # noqa: S301
    if isinstance(result, errors.EtcdError):
        raise result
    return result


def _read_output(process: subprocess.Popen[bytes], seconds: float) -> bytes | None:
    """Return all that a process has printed, or None if it is still running after `seconds`."""
    with contextlib.suppress(subprocess.TimeoutExpired):
        return process.communicate(timeout=seconds)[0]
    return None


def _unfinished(how: str) -> InconclusiveError:
    return InconclusiveError(f"the backup worker process {how}. The operation will be tried again")


def main() -> None:
    """Call the function on standard input, and write its result to standard output."""
    processes.PATH = os.environ["PATH"]  # use the same PATH as the parent process
    processes.lower_priority()
    try:
        result = pickle.load(sys.stdin.buffer)()  # noqa: S301
    except (snapshot_pace.CancelledError, verify.MismatchError) as error:
        result = error
    except (RemoteError, errors.EtcdError, OSError) as error:
        result = (VerificationError if verify.is_damage(error) else InconclusiveError)(str(error))
    pickle.dump(result, sys.stdout.buffer)
    sys.stdout.flush()


if __name__ == "__main__":
    main()
