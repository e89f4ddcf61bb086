"""Run snapshots, comparisons and verifications in a child process, which frees memory on exit.

The keeper runs all the time on every unit, so it must stay small. A child can also be killed
at any time.

The child reads one JSON request from standard input. It writes JSON lines: first its progress, and
last its result.
"""

from __future__ import annotations

import contextlib
import functools
import json
import math
import os
import pathlib
import sys
import time
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import structs

import background
import errors
from backup import keeper_files, schedule, verify
from backup.catalog.manifest import Manifest
from backup.pitr import archive
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from backup.verify import InconclusiveError, Verification, VerificationError, VerificationLimits
from cluster.model.view import Member
from etcd.changelog import kv_hash
from etcd.client import responses, snapshot_pace
from etcd.client.api import Client
from etcd.faults import check_reports, consistency, copy_hashes
from etcd.faults.consistency import MemberVerdict
from machine import codec, processes
from tls import pem_files

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Callable, Sequence

    Started = Callable[[subprocess.Popen[bytes]], object]
    """Called with a new child process. Killing its process group stops all of its work."""

_SNAPSHOT_TIMEOUT = 3600.0  # seconds for the whole stream
_MIN_DOWNLOAD_RATE = 1e5  # bytes per second; the slowest download that the timeouts allow for
_GRACE = 60.0  # seconds that a child process may exceed its timeout before it is killed
_NICE = 9  # added to the keeper's niceness for background verifications
# The result key which marks an error after which the backup may still be good. It must not
# change: during a refresh, a keeper of the earlier charm revision can start the new worker.
_INCONCLUSIVE = "hindered"
_VERDICT = codec.Codec(MemberVerdict, check_reports.FORMS)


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

    def majority_hash(self, cluster_id: int, revision: int) -> responses.HashKV | None:
        """Return the hash that most members have at a revision of the cluster `cluster_id`.

        Return None if they belong to another cluster, have compacted since, or do not respond.
        """
        with contextlib.suppress(errors.EtcdError), self.client() as client:
            if client.status(self.local).cluster_id == cluster_id:
                return consistency.check_member(client, self.local, revision).hash
        return None


def cluster_from_config(config: keeper_files.Config) -> Cluster:
    """Return the keeper's connection settings, with this unit's member first."""
    endpoints = tuple(dict.fromkeys((config.local, *config.endpoints)))
    return Cluster(endpoints, config.local, config.tls)


def snapshot(
    cluster: Cluster,
    path: pathlib.Path,
    progress: Callable[[int], None] | None = None,
    pace: float = 0.0,
    begun: Callable[[], None] = lambda: None,
    must_finish: bool = True,
) -> responses.Download:
    """Run `Client.snapshot` in a child process.

    `progress` is called with the number of bytes received. With `pace`, read from `cluster.local`
    at that many bytes per second, to limit the effect on etcd's writes. With 0, read at full speed
    from the first of `cluster.endpoints`. `begun` is called when the first bytes have arrived.

    Raises:
        snapshot_pace.CancelledError: the member was running out of room. This needs `pace`, and
            `must_finish` prevents it.
        errors.EtcdError: the snapshot failed.
    """
    announce_once = functools.cache(begun)

    def report(done: int) -> None:
        announce_once()
        if progress:
            progress(done)

    request = {"work": "snapshot", "path": str(path), "pace": pace, "must_finish": must_finish}
    result = _child(request, cluster, _SNAPSHOT_TIMEOUT, report)
    if "error" in result:
        kind = snapshot_pace.CancelledError if result.get("cancelled") else errors.EtcdError
        raise kind(result["error"])
    return responses.Download(path, result["size"], result["sha256"], result["seconds"])


def check_member(
    cluster: Cluster,
    seconds: float,
    staged: pathlib.Path | None = None,
    pace: float = 0.0,
    started: Started | None = None,
    *,
    with_all: bool = False,
) -> MemberVerdict:
    """Compare `cluster.local` with a majority in a child process, for at most `seconds`.

    `staged` is where a snapshot of that member will appear, which has already begun at `pace`. The
    other members are read at least as fast. `with_all` compares it with every voter. Any failure
    is reported in the result.
    """
    request = {"work": "check", "path": str(staged or ""), "pace": pace, "seconds": seconds}
    request["with_all"] = with_all
    try:
        result = _child(request, cluster, seconds, started=started)
    except (OSError, ValueError) as error:
        return MemberVerdict(problem=str(error))
    return MemberVerdict(problem=result["error"]) if "error" in result else _VERDICT.read(result)


def hash_member(cluster: Cluster, cluster_id: int) -> responses.HashKV:
    """Hash a copy of the member `cluster.local` in a child process.

    Raises:
        errors.EtcdError: the member cannot be copied, or is not in the cluster `cluster_id`.
    """
    request = {"work": "hash", "path": "", "cluster_id": cluster_id}
    return responses.HashKV(**_checked(_child(request, cluster, _SNAPSHOT_TIMEOUT)))


def verify_backup(
    config: keeper_files.Config,
    manifest: Manifest,
    fetched: pathlib.Path,
    directory: pathlib.Path,
    started: Started | None = None,
) -> Verification:
    """Download and verify a backup in a child process.

    The caller removes `fetched`, the directory to download to. `directory` is as for
    `verify_snapshot`.

    Raises:
        VerificationError: the backup is bad.
        InconclusiveError: the verification could not finish. The backup may be good.
    """
    limits = VerificationLimits.of(manifest.size, config.memory)
    request = {
        "work": "prove",
        "path": str(fetched),
        "directory": str(directory),
        "config": config.to_json(),
        "manifest": manifest.to_json(),
        "limits": structs.asdict(limits),
    }
    seconds = limits.seconds + manifest.size / _MIN_DOWNLOAD_RATE
    result = _child(request, cluster_from_config(config), seconds, started=started)
    return Verification(**_checked(result))


def verify_archive(
    config: keeper_files.Config,
    base: Manifest,
    segments: Sequence[archive.Segment],
    target: Manifest,
    directory: pathlib.Path,
    cost: int,
    started: Started | None = None,
) -> None:
    """Check in a child process that replaying the archive onto `base` reproduces `target`.

    The archive is replayed up to the revision of `target`, and the two hashes are compared.
    `segments` are the consecutive segments to replay. `cost` is the bytes to process, which
    determine the timeout. `directory` is a work directory.

    Raises:
        VerificationError: the replay does not reproduce `target`.
        InconclusiveError: the verification could not finish. The archive may be good.
    """
    request = {
        "work": "archive",
        "path": str(directory),
        "config": config.to_json(),
        "base": base.to_json(),
        "segments": {each.name: each.size for each in segments},
        "manifest": target.to_json(),
    }
    seconds = VerificationLimits().seconds + cost / _MIN_DOWNLOAD_RATE
    _checked(_child(request, cluster_from_config(config), seconds, started=started))


def _checked(result: dict[str, Any]) -> dict[str, Any]:
    """Return the result of a verification, or raise its error."""
    if "error" in result:
        kind = InconclusiveError if result.get(_INCONCLUSIVE) else VerificationError
        raise kind(result["error"])
    return result


def _child(
    request: dict[str, Any],
    cluster: Cluster,
    seconds: float,
    progress: Callable[[int], None] | None = None,
    started: Started | None = None,
) -> dict[str, Any]:
    """Run a request in a child process. On a timeout, kill the child and its descendants."""
    tls = [str(path) for path in structs.astuple(cluster.tls)]
    request |= {"endpoints": cluster.endpoints, "local": cluster.local, "tls": tls}
    process = processes.start(
        processes.python("backup.worker"),
        stdin=processes.PIPE,
        stdout=processes.PIPE,
        stderr=None,
        environment=processes.MALLOC_SETTINGS,
        session=True,
    )
    assert process.stdin and process.stdout  # noqa: S101
    killer = background.Task("worker-timeout")
    limit = seconds + _GRACE
    result: dict[str, Any] = {}
    began = time.monotonic()
    try:
        killer.repeat(lambda: processes.kill_session(process), limit, retry=_GRACE)
        if started:
            started(process)
        with contextlib.suppress(BrokenPipeError), process.stdin as stdin:
            stdin.write(json.dumps(request).encode())
        for line in process.stdout:
            result = json.loads(line)
            if progress and "done" in result:
                progress(result["done"])
    finally:
        killer.stop()
        processes.kill_session(process)
        process.stdout.close()
    if not result or "done" in result:
        how = f"was killed by signal {-process.returncode}" if process.returncode < 0 else "failed"
        how = f"took more than {limit:.0f} s" if time.monotonic() - began >= limit else how
        return {
            "error": f"the backup worker process {how}. The operation will be tried again",
            _INCONCLUSIVE: True,
        }
    return result


def _work(request: dict[str, Any], send: Callable[[dict[str, Any]], None]) -> dict[str, Any]:
    """Execute a request in the child process, and return its result."""
    path = pathlib.Path(request["path"])
    tls = pem_files.TLSFiles(*(pathlib.Path(name) for name in request["tls"]))
    cluster = Cluster(tuple(request["endpoints"]), request["local"], tls)
    if request["work"] == "snapshot":
        return _download(request, cluster, path, _progress_sender(send))
    if request["work"] == "check":
        processes.die_with_parent()
        rate = max(request["pace"] or math.inf, copy_hashes.READ_RATE)
        staged = copy_hashes.Staged(path, request["seconds"], rate) if request["path"] else None
        with cluster.client() as client:
            verdict = consistency.check_member(
                client, cluster.local, staged=staged, with_all=request["with_all"]
            )
        return _VERDICT.to_object(verdict)
    os.nice(_NICE)  # Not for a comparison, because a backup may be waiting for it.
    if request["work"] == "hash":
        processes.lower_priority()  # The archiver, unlike the keeper, has normal priority.
        processes.die_with_parent()  # The archiver exits without waiting for a hash.
        return _hash_local(cluster, request["cluster_id"])._asdict()
    manifest = Manifest.from_json(request["manifest"])
    if request["work"] == "archive":
        return _roll_forward(request, manifest, path)
    found = verify.verify_backup(
        lambda: _fetch(request, manifest, path),
        pathlib.Path(request["directory"]),
        manifest,
        functools.partial(cluster.majority_hash, manifest.cluster_id),
        VerificationLimits(**request["limits"]),
    )
    return structs.asdict(found)


def _download(
    request: dict[str, Any], cluster: Cluster, path: pathlib.Path, report: Callable[[int], None]
) -> dict[str, Any]:
    with cluster.client() as client:
        pacer = None
        source = None
        if rate := request["pace"]:
            # A keeper from before a refresh does not retry a cancelled snapshot.
            source = cluster.local
            must_finish = request.get("must_finish", True)
            pacer = snapshot_pace.Pacer(client, source, rate, path.parent, must_finish=must_finish)

        def progress(done: int) -> None:
            report(done)
            if pacer:
                pacer.advance(done)

        try:
            download = client.snapshot(path, source, _SNAPSHOT_TIMEOUT, progress, durable=False)
        except snapshot_pace.CancelledError as error:
            return {"error": str(error), "cancelled": True}
    return {**structs.asdict(download), "path": str(path)}


def _hash_local(cluster: Cluster, cluster_id: int) -> responses.HashKV:
    with Client([cluster.local], cluster.tls) as client:
        here = client.status(cluster.local)
        own = Member(here.member_id, "this unit", (), (cluster.local,), size=here.db_size)
        if here.cluster_id == cluster_id and (
            found := copy_hashes.hash_copies(client, [own], client.revision())[0].get(own.id)
        ):
            return found
    raise errors.EtcdError("this unit's member sent no usable snapshot")


def _fetch(
    request: dict[str, Any], backup: Manifest, directory: pathlib.Path, revision: int = 0
) -> fetch.Fetched:
    """Download a backup at a limited rate. With `revision`, replay the archive up to it."""
    config = keeper_files.Config.from_json(request["config"])
    rate = schedule.rate_limits(backup.size, config.interval).transfer
    remote = config.root().with_rate_limit(rate)
    source = fetch.source_of(config.folder, backup)
    if not revision:
        return fetch.fetch(source, directory, remote)
    chain = tuple(filter(None, (archive.Segment.parse(*s) for s in request["segments"].items())))
    point = source.to_point_in_time(revision=revision, segments=archive.chain_digest(chain))
    return fetch.fetch(point, directory, remote, keys=config.signing_keys(), listed=chain)


def _roll_forward(
    request: dict[str, Any], target: Manifest, directory: pathlib.Path
) -> dict[str, Any]:
    base = Manifest.from_json(request["base"])
    path = _fetch(request, base, directory, target.revision).path
    if not kv_hash.matches_hash(path, target.revision, target.hash_compacted, target.hash):
        raise VerificationError(
            f"replaying the archive from backup {base.id} does not reproduce backup {target.id}. "
            "Do not restore a point in time between these two backups. Restore one of the backups "
            "instead"
        )
    return {"revision": target.revision}


def _progress_sender(send: Callable[[dict[str, Any]], None]) -> Callable[[int], None]:
    """Return a callback that sends progress to the parent at most twice a second."""
    last = 0.0

    def progress(done: int) -> None:
        nonlocal last
        if time.monotonic() - last > 0.5:
            last = time.monotonic()
            send({"done": done})

    return progress


def main() -> int:
    """Execute the request on standard input."""

    def send(result: dict[str, Any]) -> None:
        sys.stdout.write(json.dumps(result) + "\n")
        sys.stdout.flush()

    processes.PATH = os.environ["PATH"]  # use the same PATH as the parent process
    processes.lower_priority()
    try:
        send(_work(json.load(sys.stdin), send))
    except (RemoteError, errors.EtcdError, OSError) as error:
        send({"error": str(error), _INCONCLUSIVE: not verify.is_damage(error)})
    return 0


if __name__ == "__main__":
    sys.exit(main())
