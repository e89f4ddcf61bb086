"""An etcd upgrade and downgrade under load, compared with the same steps by hand."""

from __future__ import annotations

import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import tempfile
import threading
import time
from typing import TYPE_CHECKING, NamedTuple

import release as releases
from cluster_under_test import eventually
from load import Load

import errors
from benchmarks import bench, byhand
from benchmarks.bench import Cluster, Figure, say
from cluster.upgrade import rollout
from etcd.client.api import Client
from etcd.release import downgrade

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

UNITS = 3
ROUNDS = 3  # all members share one disk, and one stall of it is the longest gap of its round
OLD, NEW = "3.5", "3.6"
_LINK = "/usr/local/lib/etcd"
_SPAN = "systemctl show etcd --property={}TimestampMonotonic --value"


class _Run(NamedTuple):
    """One change of the release: its seconds, those of its longest gap, and counts of writes."""

    seconds: float
    gap: float
    unanswered: int
    failed: int


def measure() -> Iterator[Figure]:
    """Seconds from the first stop to the last start, longest gap between writes, lost answers.

    Both ways see a member stay up for as long before the next one restarts.
    """
    up, down, floor_up, floor_down = (list[_Run]() for _ in range(4))
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        packed = {
            minor: releases.packed(folder / f"{minor}.tar.gz", releases.built(minor))
            for minor in (OLD, NEW)
        }
        with bench.deployed(UNITS, resources={"etcd": str(packed[OLD])}) as cluster:
            before = after = _active(cluster)
            for _ in range(ROUNDS):
                up.append(_changed(cluster, folder, packed[NEW], "upgrade"))
                after = _active(cluster)
                down.append(_changed(cluster, folder, packed[OLD], "downgrade"))
            with byhand.founded(cluster, before) as hand:
                for _ in range(ROUNDS):
                    floor_up.append(_observed(hand, lambda: _by_hand(hand, after)))
                    floor_down.append(_observed(hand, lambda: _by_hand(hand, before, lower=True)))
    yield from _figures("an upgrade", _summed(up), _summed(floor_up))
    yield from _figures("a downgrade", _summed(down), _summed(floor_down))


def _summed(runs: list[_Run]) -> _Run:
    """The median of the times, and all writes that went wrong."""
    seconds, gaps, unanswered, failed = zip(*runs, strict=True)
    return _Run(bench.median(seconds), bench.median(gaps), sum(unanswered), sum(failed))


def _figures(name: str, ours: _Run, floor: _Run) -> Iterator[Figure]:
    yield Figure(f"{name} of {UNITS} members", ours.seconds, floor.seconds, 1.3)
    yield Figure(f"longest gap between writes in {name}", ours.gap, floor.gap, 1.2)
    yield Figure(
        f"writes without an answer in {name}", ours.unanswered, floor.unanswered, unit="writes"
    )
    yield Figure(f"failed writes of an ordinary client in {name}", ours.failed, 0, 1, "writes")


@contextlib.contextmanager
def _ordinary(load: Load) -> Iterator[list[errors.EtcdError]]:
    """What fails for a client that has all endpoints, and turns to the next where one is away."""
    failed, ended = list[errors.EtcdError](), threading.Event()

    def write(online: Client) -> None:
        while not ended.wait(0.05):
            try:
                online.put("ordinary", "written")
            except errors.EtcdError as error:  # noqa: PERF203
                failed.append(error)

    with (
        Client(load.endpoints, load.tls) as online,
        concurrent.futures.ThreadPoolExecutor(1) as pool,
    ):
        writes = pool.submit(write, online)
        try:
            yield failed
        finally:
            ended.set()
            writes.result()


def _active(cluster: Cluster) -> str:
    """The folder of the release that all units run."""
    (folder,) = set(cluster.everywhere(f"readlink -f {_LINK}").values())
    return folder


def _changed(cluster: Cluster, folder: pathlib.Path, release: pathlib.Path, action: str) -> _Run:
    """What clients meet while the charm changes the release."""
    before = _active(cluster)
    releases.attach(cluster, release)
    cluster.says(cluster.leader(), "is staged", timeout=300)
    where = pathlib.Path(tempfile.mkdtemp(dir=folder))
    os.sync()  # what was deployed and attached goes to the disk now, and not in the middle
    with cluster.writing(where, rate=bench.RATE) as load, _ordinary(load) as failed:
        began = time.monotonic()
        cluster.run(action, confirm=True)
        eventually(
            lambda: before not in cluster.everywhere(f"readlink -f {_LINK}").values(), 900, every=5
        )
        cluster.wait_healthy(UNITS)
    stopped = cluster.everywhere(_SPAN.format("InactiveEnter")).values()
    started = cluster.everywhere(_SPAN.format("ActiveEnter")).values()
    seconds = (max(map(int, started)) - min(map(int, stopped))) / 1e6
    say(f"{action}: {seconds:.1f} s")
    _say_gaps(load, began, "the first stop", min(map(int, stopped)) / 1e6)
    return _Run(seconds, load.longest_gap(began), load.unanswered, len(failed))


def _observed(hand: byhand.ByHand, work: Callable[[], float]) -> _Run:
    """What clients meet while `work` changes the release by hand."""
    urls = [f"https://{address}:{byhand.CLIENT}" for address in hand.addresses]
    os.sync()
    with Load(urls, hand.tls, rate=bench.RATE) as load, _ordinary(load) as failed:
        eventually(lambda: len(load.writes) > 100)
        began = time.monotonic()
        seconds = work()
        last = len(load.writes)
        eventually(lambda: len(load.writes) > last + 100)
    _say_gaps(load, began, "the first step by hand", began)
    return _Run(seconds, load.longest_gap(began), load.unanswered, len(failed))


def _say_gaps(load: Load, began: float, event: str, at: float) -> None:
    """When the longest gaps were; times are monotonic seconds, the same on all machines."""
    times = sorted(each for each in load.times if each >= began)
    gaps = sorted(((b - a, a - at) for a, b in itertools.pairwise(times)), reverse=True)
    told = ", ".join(f"{gap:.2f} s at {when:+.1f} s" for gap, when in gaps[:6])
    say(f"gaps, counted from {event}: {told}")


def _by_hand(hand: byhand.ByHand, program: str, *, lower: bool = False) -> float:
    """Followers first; the raft leader hands over before its turn.

    Args:
        hand: the cluster.
        program: the folder of the next release.
        lower: it is an older one, for which etcd writes its stores anew first.
    """
    if lower and not downgrade.downgrade_storage(hand.client, f"{OLD}.0", 300):
        raise TimeoutError("the stores are not written as the older release reads them")
    with bench.stopwatch() as seconds:
        leader = hand.leader()
        others = [unit for unit in hand.where if unit != leader]
        for unit in others:
            hand.switch(unit, program)
            time.sleep(rollout.SETTLE_TIME)
        hand.move_leader(others[0])
        hand.switch(leader, program)
        return seconds()
