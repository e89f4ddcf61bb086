"""What clients notice during certificate renewal and CA rotation."""

import pathlib
import tempfile
from typing import TYPE_CHECKING

from cluster_under_test import eventually

from benchmarks.support import deployment, writers
from benchmarks.support.figures import Benchmark, Figure

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster
    from load import Load

_CLUSTER_SIZES = (3, 5)
_STARTED = "systemctl show etcd --property=ExecMainStartTimestampMonotonic --value"
_SERIAL = "openssl x509 -noout -serial -in /etc/etcd/tls/server/cert.pem"


def measure() -> Iterator[Figure]:
    """Measure how certificate renewal and CA rotation affect a cluster and its clients.

    For a renewal, count the members that restart. For a rotation, measure the longest time between
    two writes, and count the writes that get no response.
    """
    for units in _CLUSTER_SIZES:
        with deployment.deploy(units) as cluster, tempfile.TemporaryDirectory() as name:
            if units == _CLUSTER_SIZES[0]:
                yield Figure("Restarts for new certificates", _renew(cluster), unit="restarts")
            for domain, rotate in (("peer", _rotate_peer_ca), ("client", _rotate_client_ca)):
                folder = pathlib.Path(name, domain)
                folder.mkdir()
                loads = rotate(cluster, folder)
                during = f"in a rotation of the {domain} CA, {units} members"
                gap = max(load.longest_gap() for load in loads)
                yield Figure(f"Longest gap between writes {during}", gap)
                unanswered = sum(load.unanswered for load in loads)
                yield Figure(f"Writes without a response {during}", unanswered, unit="writes")


def _rotate_peer_ca(cluster: Cluster, folder: pathlib.Path) -> list[Load]:
    with cluster.writing(folder, rate=writers.GAP_RATE) as load:
        cluster.run("rotate-ca", domain="peer", confirm=True)
        cluster.await_rotation("peer")
    return [load]


def _rotate_client_ca(cluster: Cluster, folder: pathlib.Path) -> list[Load]:
    """Rotate the client CA while clients write, and return the two `Load` objects that wrote.

    The first load uses a certificate from the old CA, until the members trust the new CA. The
    second uses a certificate from the new CA, until the rotation is finished.
    """
    (later := folder / "later").mkdir()
    with cluster.writing(folder, rate=writers.GAP_RATE) as before:
        cluster.run("rotate-ca", domain="client", confirm=True)
        eventually(lambda: _any_status_has(cluster, "finish-rotation"), timeout=600)
    with cluster.writing(later, rate=writers.GAP_RATE) as after:
        cluster.run("finish-rotation")
        cluster.await_rotation("client")
    return [before, after]


def _any_status_has(cluster: Cluster, text: str) -> bool:
    return any(text in unit.workload_status.message for unit in cluster.units().values())


def _renew(cluster: Cluster) -> int:
    """Give every member a new server certificate, and return how many of them restarted."""
    started, serials = cluster.everywhere(_STARTED), cluster.everywhere(_SERIAL)
    cluster.juju.config(cluster.app, {"certificate-extra-sans": "{unit}.etcd.example"})
    eventually(
        lambda: all(cluster.shell(u, _SERIAL).strip() != old for u, old in serials.items()),
        timeout=300,
    )
    cluster.wait_healthy(len(started))
    after = cluster.everywhere(_STARTED)
    return sum(after[unit] != old for unit, old in started.items())


BENCHMARKS = (Benchmark("rotate-ca", "certificate renewal and CA rotation", measure),)
