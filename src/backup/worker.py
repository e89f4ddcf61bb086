"""Heavy work in a process of its own: its memory ends with it, and it can be ended at any time.

A snapshot takes gRPC, a proof that and cryptography besides: twice the memory of the keeper, which
is resident on every unit and needs neither for the rest of its days.

The child reads one request from its standard input and writes lines of JSON: how far it is, and
last what came of it.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import pathlib
import sys
import threading
import time
from typing import TYPE_CHECKING, Any

import errors
from backup import keeper_files, schedule, verify
from backup.catalog.manifest import Manifest
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from backup.restore import fetch
from backup.verify import HinderedError, Limits, Proof, ProofError
from etcd.changelog import kv_hash
from etcd.client import responses
from etcd.client.api import Client
from etcd.faults import consistency
from machine import processes
from tls import pem_files

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Callable

    Started = Callable[[subprocess.Popen[bytes]], object]
    """Told of a child: to kill it ends all that it started as well."""

_SNAPSHOT = 3600.0  # seconds for the whole stream
_SLOW_WAY = 1e5  # bytes per second of what is downloaded for a proof, which nobody waits for
_GRACE = 60.0  # seconds beyond its own limit after which a child is ended
# What gRPC's threads let go of goes back to the kernel at once: a fifth less of a snapshot's peak.
_FRUGAL = {"MALLOC_ARENA_MAX": "1", "MALLOC_TRIM_THRESHOLD_": "131072"}
_NICE = 9  # of a proof, beyond the keeper's own: nobody waits for it
_STRIDE = 64 * 1024  # bytes of a snapshot between two rests


@dataclasses.dataclass(frozen=True)
class Cluster:
    """How a child reaches etcd.

    Attributes:
        endpoints: client URLs of all members.
        local: that of this unit's, the one to work on.
        tls: as for `clients.Client`.
    """

    endpoints: tuple[str, ...]
    local: str
    tls: pem_files.TLSFiles

    def client(self) -> Client:
        """A connection."""
        return Client(self.endpoints, self.tls)


def reach(config: keeper_files.Config) -> Cluster:
    """How the keeper of a unit reaches etcd."""
    endpoints = tuple(dict.fromkeys((config.local, *config.endpoints)))
    return Cluster(endpoints, config.local, config.tls)


def snapshot(
    cluster: Cluster,
    path: pathlib.Path,
    progress: Callable[[int], None] | None = None,
    pace: float = 0.0,
) -> responses.Download:
    """What `Client.snapshot` does.

    Args:
        cluster: where to take it.
        path: the file to write.
        progress: told how many bytes there are.
        pace: bytes per second, of this unit's member: those who write to etcd go first. 0 is as
            fast as can be, of the first member that answers, for somebody who waits for it.

    Raises:
        errors.EtcdError: why there is none, in one sentence.
    """
    request = {"work": "snapshot", "path": str(path), "pace": pace}
    answer = _child(request, cluster, _SNAPSHOT, progress)
    if "error" in answer:
        raise errors.EtcdError(answer["error"])
    return responses.Download(path, answer["size"], answer["sha256"], answer["seconds"])


def prove(
    config: keeper_files.Config,
    manifest: Manifest,
    fetched: pathlib.Path,
    directory: pathlib.Path,
    started: Started | None = None,
) -> Proof:
    """Fetch a backup, and do what `proof.prove` does, compared with this unit's member.

    Args:
        config: what the charm told the keeper.
        manifest: the backup.
        fetched: a directory for it; what is in there is left to the caller.
        directory: as for `proof.prove`.
        started: told of the child.

    Raises:
        proof.ProofError: it is not what it should be, in one sentence.
        proof.HinderedError: it could not be proven, which says nothing of it.
    """
    limits = Limits.of(manifest.size, config.memory)
    request = {
        "work": "prove",
        "path": str(fetched),
        "directory": str(directory),
        "config": config.to_json(),
        "manifest": manifest.to_json(),
        "limits": dataclasses.asdict(limits),
    }
    seconds = limits.seconds + manifest.size / _SLOW_WAY
    answer = _child(request, reach(config), seconds, started=started)
    _refuse(answer)
    return Proof(**answer)


def prove_archive(
    config: keeper_files.Config,
    base: Manifest,
    segments: str,
    target: Manifest,
    directory: pathlib.Path,
    cost: int,
    started: Started | None = None,
) -> None:
    """Roll a backup forward through the archive to the revision of another, and compare them.

    Args:
        config: what the charm told the keeper.
        base: the backup to begin from.
        segments: the digest of those that lead on.
        target: the backup to reach, proven.
        directory: to work in.
        cost: bytes that it takes, see `moments.Way`.
        started: told of the child.

    Raises:
        proof.ProofError: the archive does not lead to what the cluster held, in one sentence.
        proof.HinderedError: it could not be proven, which says nothing of it.
    """
    request = {
        "work": "archive",
        "path": str(directory),
        "config": config.to_json(),
        "base": base.to_json(),
        "segments": segments,
        "manifest": target.to_json(),
    }
    seconds = Limits.seconds + cost / _SLOW_WAY
    _refuse(_child(request, reach(config), seconds, started=started))


def _refuse(answer: dict[str, Any]) -> None:
    """Raise what came of a proof that failed."""
    if "error" in answer:
        kind = HinderedError if answer.get("hindered") else ProofError
        raise kind(answer["error"])


def _child(
    request: dict[str, Any],
    cluster: Cluster,
    seconds: float,
    progress: Callable[[int], None] | None = None,
    started: Started | None = None,
) -> dict[str, Any]:
    """Have a child work, and end it with all that it started when it takes too long."""
    tls = [str(path) for path in dataclasses.astuple(cluster.tls)]
    request |= {"endpoints": cluster.endpoints, "local": cluster.local, "tls": tls}
    process = processes.start(
        processes.python("backup.worker"),
        stdin=processes.PIPE,
        stdout=processes.PIPE,
        stderr=None,
        environment=_FRUGAL,
        session=True,
    )
    assert process.stdin and process.stdout  # noqa: S101
    late = threading.Timer(seconds + _GRACE, processes.end, (process,))
    late.start()
    answer: dict[str, Any] = {}
    try:
        if started:
            started(process)
        with contextlib.suppress(BrokenPipeError), process.stdin as stdin:
            stdin.write(json.dumps(request).encode())
        for line in process.stdout:
            answer = json.loads(line)
            if progress and "done" in answer:
                progress(answer["done"])
    finally:
        late.cancel()
        processes.end(process)
        process.stdout.close()
    if not answer or "done" in answer:
        how = f"signal {-process.returncode}" if process.returncode < 0 else "an error"
        sentence = f"the process for it was ended by {how}: it will be tried again"
        return {"error": sentence, "hindered": True}
    return answer


def _work(request: dict[str, Any], say: Callable[[dict[str, Any]], None]) -> dict[str, Any]:
    """The child's part."""
    path = pathlib.Path(request["path"])
    if request["work"] == "archive":
        os.nice(_NICE)
        return _roll_forward(request, path)
    if request["work"] == "prove":
        os.nice(_NICE)
        path = _fetch(request, path)
    tls = pem_files.TLSFiles(*(pathlib.Path(name) for name in request["tls"]))
    local = request["local"]
    with Cluster(tuple(request["endpoints"]), local, tls).client() as online:
        if request["work"] == "snapshot":
            told = _seldom(say)
            if request["pace"]:
                told = _resting(told, request["pace"])
            source = local if request["pace"] else None
            download = online.snapshot(path, source, _SNAPSHOT, told, durable=False)
            return {**dataclasses.asdict(download), "path": str(path)}
        manifest = Manifest.from_json(request["manifest"])

        def theirs(revision: int) -> responses.HashKV | None:
            with contextlib.suppress(errors.EtcdError):
                return consistency.majority_hash(online, online.observe(), local, revision)
            return None  # compacted meanwhile, or busy: nothing to compare with

        found = verify.prove(
            path,
            pathlib.Path(request["directory"]),
            manifest,
            theirs,
            Limits(**request["limits"]),
        )
        return dataclasses.asdict(found)


def _fetch(request: dict[str, Any], directory: pathlib.Path) -> pathlib.Path:

    config = keeper_files.Config.from_json(request["config"])
    manifest = Manifest.from_json(request["manifest"])
    source = fetch.Stored.of(config.folder, manifest)
    remote = config.root().paced(schedule.pace(manifest.size, config.interval).moved)
    return fetch.fetch(source, directory, remote).path


def _roll_forward(request: dict[str, Any], directory: pathlib.Path) -> dict[str, Any]:

    config = keeper_files.Config.from_json(request["config"])
    base, target = (Manifest.from_json(request[key]) for key in ("base", "manifest"))
    place = (config.folder, base.id, base.sha256, base.size)
    source = fetch.Moment(*place, target.revision, request["segments"])
    remote = config.root().paced(schedule.pace(base.size, config.interval).moved)
    path = fetch.fetch(source, directory, remote, keys=config.seals()).path
    if not kv_hash.agrees(path, target.revision, target.hash_compacted, target.hash):
        raise ProofError(
            f"the archive does not lead from {base.id} to what {target.id} holds: restore one of "
            "them, and not a moment between"
        )
    return {"revision": target.revision}


def _seldom(say: Callable[[dict[str, Any]], None]) -> Callable[[int], None]:
    """Progress, twice a second."""
    last = 0.0

    def progress(done: int) -> None:
        nonlocal last
        if time.monotonic() - last > 0.5:
            last = time.monotonic()
            say({"done": done})

    return progress


def _resting(progress: Callable[[int], None], pace: float) -> Callable[[int], None]:
    """Progress that keeps a stream at `pace` bytes per second, in rests of milliseconds.

    etcd sends with all of a core while it is read. What a stall left undone is not caught up on.
    """
    began, then = time.monotonic(), 0

    def rest(done: int) -> None:
        nonlocal began, then
        progress(done)
        if done - then >= _STRIDE:
            time.sleep(max(0.0, (done - then) / pace - (time.monotonic() - began)))
            began, then = time.monotonic(), done

    return rest


def main() -> int:
    """Do what standard input asks for."""

    def say(answer: dict[str, Any]) -> None:
        sys.stdout.write(json.dumps(answer) + "\n")
        sys.stdout.flush()

    processes.PATH = os.environ["PATH"]  # the keeper's, which started this
    processes.give_way()
    try:
        say(_work(json.load(sys.stdin), say))
    except RemoteError as error:
        say({"error": str(error), "hindered": error.kind is not error_map.Kind.CORRUPT})
    except (errors.EtcdError, OSError) as error:
        blamed = isinstance(error, (ProofError, errors.SnapshotError))
        say({"error": str(error), "hindered": not blamed})
    return 0


if __name__ == "__main__":
    sys.exit(main())
