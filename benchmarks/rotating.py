"""What clients notice during certificate renewal and CA rotation."""

from __future__ import annotations

import pathlib
import tempfile
from typing import TYPE_CHECKING

from cluster_under_test import eventually

from benchmarks import bench
from benchmarks.bench import Cluster, Figure, say

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from load import Load

SIZES = (3, 5)
_STARTED = "systemctl show etcd --property=ExecMainStartTimestampMonotonic --value"
_SERIAL = "openssl x509 -noout -serial -in /etc/etcd/tls/server/cert.pem"


def measure() -> Iterator[Figure]:
    """Restarts for new certificates; gaps and writes without an answer in whole rotations."""
    for size in SIZES:
        with bench.deployed(size) as cluster, tempfile.TemporaryDirectory() as folder:
            if size == SIZES[0]:
                yield Figure("restarts for new certificates", _renewed(cluster), unit="restarts")
            for domain, rotated in (("peer", _peers), ("client", _clients)):
                where = pathlib.Path(folder, domain)
                where.mkdir()
                name = f"while the {domain} authority of {size} members is replaced"
                yield from _noticed(name, rotated, cluster, where)


def _noticed(
    name: str,
    rotated: Callable[[Cluster, pathlib.Path], list[Load]],
    cluster: Cluster,
    folder: pathlib.Path,
) -> Iterator[Figure]:
    """What clients that write notice of it."""
    with bench.stopwatch() as seconds:
        loads = rotated(cluster, folder)
        say(f"{seconds():.0f} s {name}")
    gap, unanswered = max(x.longest_gap() for x in loads), sum(x.unanswered for x in loads)
    yield Figure(f"longest gap between writes {name}", gap)
    yield Figure(f"writes without an answer {name}", unanswered, unit="writes")


def _peers(cluster: Cluster, folder: pathlib.Path) -> list[Load]:
    with cluster.writing(folder, rate=bench.RATE) as load:
        cluster.run("rotate-ca", domain="peer", confirm=True)
        cluster.await_rotation("peer")
    return [load]


def _clients(cluster: Cluster, folder: pathlib.Path) -> list[Load]:
    """With a certificate of before until members believe the new authority, then with its own."""
    (later := folder / "later").mkdir()
    with cluster.writing(folder, rate=bench.RATE) as before:
        cluster.run("rotate-ca", domain="client", confirm=True)
        eventually(lambda: _has_come_to(cluster, "finish-rotation"), timeout=600)
    with cluster.writing(later, rate=bench.RATE) as after:
        cluster.run("finish-rotation")
        cluster.await_rotation("client")
    return [before, after]


def _has_come_to(cluster: Cluster, words: str) -> bool:
    return any(words in unit.workload_status.message for unit in cluster.units().values())


def _renewed(cluster: Cluster) -> float:
    """How many members restart when each gets a new certificate."""
    started, shown = cluster.everywhere(_STARTED), cluster.everywhere(_SERIAL)
    cluster.juju.config(cluster.app, {"certificate-extra-sans": "{unit}.etcd.example"})
    eventually(
        lambda: all(cluster.shell(u, _SERIAL).strip() != was for u, was in shown.items()),
        timeout=300,
    )
    cluster.wait_healthy(len(started))
    after = cluster.everywhere(_STARTED)
    return float(sum(after[unit] != was for unit, was in started.items()))
