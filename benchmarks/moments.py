"""Building a snapshot for a point in time: speed compared with etcdutl, and memory."""

from __future__ import annotations

import dataclasses
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time
from typing import TYPE_CHECKING

from benchmarks import ROOT, bench
from benchmarks.bench import MIB, Figure, say
from etcd.changelog import segment
from etcd.offline import snapshot
from etcd.server import temporary
from etcd.server.config import InitialClusterState
from machine import processes
from support import watch_messages

if TYPE_CHECKING:
    from collections.abc import Iterator

SMALL, LARGE = 64 * MIB, 1024 * MIB
VALUE = 1000  # bytes
PART = 10_000  # revisions in a segment
SPEED = 60_000  # revisions a second that are promised
# Works on a file, and tells seconds and the most bytes allocated: mapped pages are the kernel's.
_CHILD = """\
import json, pathlib, sys, threading, time
sys.path.insert(0, sys.argv[1])
from etcd.changelog import replay
path, revision, cluster, *parts = sys.argv[2:]
peak, over = 0, threading.Event()
def look():
    global peak
    while not over.wait(0.02):
        status = pathlib.Path("/proc/self/status").read_text()
        peak = max(peak, int(status.partition("RssAnon:")[2].split()[0]) * 1024)
watch = threading.Thread(target=look)
watch.start()
began = time.monotonic()
if parts:
    segments = [pathlib.Path(part) for part in parts]
    replay.roll_forward(pathlib.Path(path), segments, int(revision), int(cluster))
else:
    replay.cut(pathlib.Path(path), int(revision))
took = time.monotonic() - began
over.set()
watch.join()
print(json.dumps([took, peak]))
"""


def measure() -> Iterator[Figure]:
    """Roll a snapshot forward to two sizes, and cut what comes of it."""
    processes.PATH = os.environ["PATH"]  # which has the tests' etcd
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        memory: dict[str, list[float]] = {"rolled forward": [], "cut": []}
        for size in (SMALL, LARGE):
            path, base, cluster_id = _empty(folder / f"{size}")
            revisions = size // (VALUE + 100)
            say(f"{revisions} changes")
            parts = _segments(path.parent, cluster_id, base, revisions)
            took, peak = _made(path, base + revisions, cluster_id, parts)
            memory["rolled forward"].append(peak)
            real = path.stat().st_size / MIB
            if size == LARGE:
                words = f"{SPEED} revisions rolled forward"
                yield Figure(words, took * SPEED / revisions, 1.0, 1.0)
            by_hand = _restored(path)
            took, peak = _made(path, base + revisions // 2, cluster_id, [])
            memory["cut"].append(peak)
            goal = 0.7 if size == LARGE else None
            words = f"{real:.0f} MiB cut, against etcdutl snapshot restore"
            yield Figure(words, took, by_hand, goal)
        for words, (small, large) in memory.items():
            yield Figure(f"memory of 1 GiB {words}, against 64 MiB", large, small, 1.2, "MiB")


def _empty(folder: pathlib.Path) -> tuple[pathlib.Path, int, int]:
    """The snapshot of a cluster that nobody wrote to, its revision, and the cluster's ID."""
    folder.mkdir()
    config = temporary.make_config("bench", folder, token="bench")
    founders = f"bench={config.advertise_peer_urls[0]}"
    new = {"initial_cluster": founders, "initial": InitialClusterState.NEW}
    member = temporary.start(dataclasses.replace(config, **new))
    try:
        with member.client() as online:
            member.await_healthy(online, lambda: None)
            online.snapshot(folder / "base")
            return folder / "base", online.revision(), online.status().cluster_id
    finally:
        member.stop()


def _segments(
    folder: pathlib.Path, cluster_id: int, after: int, revisions: int
) -> list[pathlib.Path]:
    """The archive of as many puts; values end differently, as some ends take longer to read."""
    found: list[pathlib.Path] = []
    start = os.urandom(VALUE // 2 - 4).hex().encode()
    for first in range(after + 1, after + 1 + revisions, PART):
        writer = segment.Writer(folder / f"{first}", cluster_id, first - 1)
        for revision in range(first, min(first + PART, after + 1 + revisions)):
            value = start + b"%08x" % revision
            event = watch_messages.put(revision, b"/registry/%08d" % revision, value)
            writer.add(time.time_ns(), watch_messages.response(event, cluster_id=cluster_id))
        writer.finish(segment.Header(cluster_id, 1, "3.5.16", 1, "bench"))
        found.append(folder / f"{first}")
    return found


def _made(
    path: pathlib.Path, revision: int, cluster_id: int, parts: list[pathlib.Path]
) -> tuple[float, float]:
    """Seconds, and MiB."""
    words = [str(path), str(revision), str(cluster_id), *map(str, parts)]
    command = [sys.executable, "-c", _CHILD, str(ROOT / "src"), *words]
    done = subprocess.run(command, check=True, capture_output=True)
    took, peak = json.loads(done.stdout)
    assert snapshot.verify(path).revision == revision
    return took, peak / MIB


def _restored(path: pathlib.Path) -> float:
    """Seconds of etcd's own restore of a file, with its hash check."""
    began = time.monotonic()
    snapshot.restore(
        path, path.with_name("restored"), "bench", "bench=http://127.0.0.1:1", "bench",
        "http://127.0.0.1:1",
    )  # fmt: skip
    return time.monotonic() - began


if __name__ == "__main__":
    for figure in measure():
        bench.say(figure.line())
