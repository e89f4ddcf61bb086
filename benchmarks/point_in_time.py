"""Building a snapshot for a point in time: speed compared with etcdutl, and memory."""

import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time
from typing import TYPE_CHECKING

from msgspec import structs

from benchmarks import ROOT
from benchmarks.support.figures import MIB, Benchmark, Figure, log, stopwatch
from etcd.changelog import segment
from etcd.offline import snapshot
from etcd.server import temporary
from etcd.server.config import InitialClusterState
from machine import processes
from support import watch_messages

if TYPE_CHECKING:
    from collections.abc import Iterator

_SMALL, _LARGE = 64, 1024  # MiB
_VALUE_SIZE = 1000  # bytes
_SEGMENT_REVISIONS = 10_000
_REPLAY_GOAL = 60_000  # revisions per second
# A script that rolls a snapshot forward or truncates it. It prints the seconds that this took and
# its own peak private memory.
_CHILD = """\
import json, pathlib, sys, threading, time
sys.path.insert(0, sys.argv[1])
from etcd.changelog import replay
path, revision, cluster, *segments = sys.argv[2:]
peak, done = 0, threading.Event()
def sample():
    global peak
    while not done.wait(0.02):
        status = pathlib.Path("/proc/self/status").read_text()
        peak = max(peak, int(status.partition("RssAnon:")[2].split()[0]) * 1024)
sampler = threading.Thread(target=sample, daemon=True)
sampler.start()
began = time.monotonic()
if segments:
    segments = list(map(pathlib.Path, segments))
    replay.roll_forward(pathlib.Path(path), segments, int(revision), int(cluster))
else:
    replay.truncate(pathlib.Path(path), int(revision))
seconds = time.monotonic() - began
done.set()
sampler.join()
print(json.dumps([seconds, peak]))
"""


def measure() -> Iterator[Figure]:
    """Measure how fast a snapshot is moved to another revision, and with how much memory.

    Archived writes are replayed onto an empty snapshot, for two database sizes. Each resulting
    snapshot is then truncated to half.
    """
    processes.PATH = os.environ["PATH"]  # `make bench` puts the tests' etcd there
    memory: dict[str, list[float]] = {
        "rolling a snapshot forward": [],
        "truncating a snapshot": [],
    }
    with tempfile.TemporaryDirectory() as name:
        for size in (_SMALL, _LARGE):
            path, base, cluster_id = _empty_snapshot(pathlib.Path(name, str(size)))
            revisions = size * MIB // (_VALUE_SIZE + 100)
            log(f"Writing an archive of {revisions} changes")
            segments = _write_segments(path.parent, cluster_id, base, revisions)
            seconds, peak = _rebuild(path, base + revisions, cluster_id, segments)
            memory["rolling a snapshot forward"].append(peak)
            if size == _LARGE:
                title, scaled = f"Replay of {_REPLAY_GOAL:,} revisions", _REPLAY_GOAL / revisions
                yield Figure(title, seconds * scaled, 1.0, 1.0, against="limit", size=size)
            etcdutl = _time_etcdutl_restore(path)
            seconds, peak = _rebuild(path, base + revisions // 2, cluster_id, [])
            memory["truncating a snapshot"].append(peak)
            goal, against = 0.7 if size == _LARGE else None, "`etcdutl snapshot restore`"
            yield Figure("Truncating a snapshot", seconds, etcdutl, goal, "s", against, size=size)
    for work, (small, large) in memory.items():
        against = f"at {_SMALL} MiB"
        yield Figure(f"Memory for {work}", large, small, 1.2, "MiB", against, size=_LARGE)


def _empty_snapshot(folder: pathlib.Path) -> tuple[pathlib.Path, int, int]:
    """Return the snapshot of a new cluster, its revision, and the cluster's ID."""
    folder.mkdir()
    config = temporary.make_config("bench", folder, token="bench")
    initial = f"bench={config.advertise_peer_urls[0]}"
    member = temporary.start(
        structs.replace(config, initial_cluster=initial, initial=InitialClusterState.NEW)
    )
    try:
        with member.client() as client:
            member.await_healthy(client, lambda: None)
            client.snapshot(folder / "base")
            return folder / "base", client.revision(), client.status().cluster_id
    finally:
        member.stop()


def _write_segments(
    folder: pathlib.Path, cluster_id: int, after: int, revisions: int
) -> list[pathlib.Path]:
    """Write archive segments that contain `revisions` puts, and return their paths.

    The last bytes of the values vary, because those bytes affect the parsing speed.
    """
    paths: list[pathlib.Path] = []
    prefix = os.urandom(_VALUE_SIZE // 2 - 4).hex().encode()
    end = after + 1 + revisions
    for first in range(after + 1, end, _SEGMENT_REVISIONS):
        writer = segment.SegmentWriter(folder / f"{first}", cluster_id, first - 1)
        for revision in range(first, min(first + _SEGMENT_REVISIONS, end)):
            value = prefix + b"%08x" % revision
            event = watch_messages.put(revision, b"/registry/%08d" % revision, value)
            writer.add(time.time_ns(), watch_messages.response(event, cluster_id=cluster_id))
        writer.finish(segment.Header(cluster_id, 1, "3.5.16", 1, "bench"))
        paths.append(folder / f"{first}")
    return paths


def _rebuild(
    path: pathlib.Path, revision: int, cluster_id: int, segments: list[pathlib.Path]
) -> tuple[float, float]:
    """Roll a snapshot forward or truncate it to `revision`, in a child process.

    Return the seconds that this took, and the child's peak memory in MiB.
    """
    arguments = [str(ROOT / "src"), str(path), str(revision), str(cluster_id), *map(str, segments)]
    output = subprocess.check_output([sys.executable, "-c", _CHILD, *arguments])
    seconds, peak = json.loads(output)
    assert snapshot.verify(path).revision == revision
    return seconds, peak / MIB


def _time_etcdutl_restore(path: pathlib.Path) -> float:
    """Return the seconds that etcd's own restore takes, including its hash check."""
    url = "http://127.0.0.1:1"
    with stopwatch() as seconds:
        snapshot.restore(path, path.with_name("restored"), "bench", f"bench={url}", "bench", url)
        return seconds()


BENCHMARKS = (Benchmark("point-in-time", "building a snapshot for one revision", measure),)
