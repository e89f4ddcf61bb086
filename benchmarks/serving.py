"""What a request costs a deployed cluster, and the same etcd with other projects' settings."""

import concurrent.futures
import contextlib
import dataclasses
import pathlib
import secrets
import statistics
import subprocess
import tempfile
import time
from typing import TYPE_CHECKING

from benchmarks.support import deployment, go_client, manual_cluster, process_usage
from benchmarks.support import serving_cases as cases
from benchmarks.support.figures import Benchmark, Figure, log, stopwatch
from support import control_plane

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from cluster_under_test import Cluster

    from benchmarks.support.serving_cases import Pairing, Workload
    from tls.pem_files import TLSFiles

_ROUNDS = 5
_MAX_MEMORY = 1.25  # times the baseline's
_API_CLIENTS = 8
_CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
_COMMON = (
    "--snapshot-count=10000 --feature-gates=InitialCorruptCheck=true "
    "--watch-progress-notify-interval=5s --listen-metrics-urls=http://127.0.0.1:12381"
)
_FLAGS = {
    "kubeadm": _COMMON,
    "k3s": f"{_COMMON} --listen-client-http-urls=https://127.0.0.1:12382 "
    "--heartbeat-interval=500 --election-timeout=5000",
}
"""Each project's flags for etcd, apart from addresses, certificates and folders."""


@dataclasses.dataclass(frozen=True)
class Side:
    """A cluster to measure.

    Attributes:
        members: the process IDs of its members on the host.
        keepers: the processes whose CPU time counts too.
    """

    endpoints: Sequence[str]
    tls: TLSFiles
    members: Sequence[int]
    keepers: Sequence[int] = ()

    def time_round(self, count: int, work: Callable[[], float]) -> Round:
        """Run `work`, which does `count` operations and returns their p99 in seconds."""
        processes = (*self.members, *self.keepers)
        before = process_usage.cpu_seconds(processes)
        p99 = work()
        seconds = process_usage.cpu_seconds(processes) - before
        return Round(1e6 * seconds / count, 1e3 * p99, process_usage.largest_mib(self.members))


@dataclasses.dataclass(frozen=True)
class Round:
    """The CPU time of one operation in µs, the p99 in ms, and a member's memory in MiB."""

    cpu: float
    p99: float
    memory: float


def run_client(side: Side, workload: Workload, count: int) -> Round:
    """Measure one round with etcd's Go client."""
    flags = (f"-workload={workload.kind}", f"-value={workload.value}", f"-count={count}")
    files = (side.tls.ca, side.tls.cert, side.tls.key)
    command = [go_client.build("serving_client"), *flags, *files, *side.endpoints]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, bufsize=0, env={}) as client:
        stdin, stdout = client.stdin, client.stdout
        if not (stdin and stdout and stdout.readline() == b"ready\n"):
            raise RuntimeError("The Go client could not connect")

        def work() -> float:
            stdin.write(b"\n")
            return float(stdout.readline())

        found = side.time_round(count, work)
        client.communicate()
    if client.returncode:
        raise RuntimeError("The Go client could not delete its keys")
    return found


def run_api_clients(
    side: Side, plane: control_plane.ControlPlane, workload: Workload, count: int
) -> Round:
    """Measure one round in which clients create, update, read and delete ConfigMaps."""

    def use_object(_: int) -> list[float]:
        name = f"map-{secrets.token_hex(8)}"
        path, latencies = f"{_CONFIG_MAPS}/{name}", []
        for method in ("POST", "PUT", "GET", "DELETE"):
            content = {"metadata": {"name": name}, "data": {"k": method[1] * workload.value}}
            body = content if method in ("POST", "PUT") else None
            with stopwatch() as seconds:
                plane.request(method, _CONFIG_MAPS if method == "POST" else path, body)
            latencies.append(seconds())
        return latencies

    def work() -> float:
        with concurrent.futures.ThreadPoolExecutor(_API_CLIENTS) as pool:
            found = [each for four in pool.map(use_object, range(count // 4)) for each in four]
        return statistics.quantiles(found, n=100)[-1]

    return side.time_round(count, work)


@contextlib.contextmanager
def prepare(side: Side, workload: Workload) -> Iterator[Callable[[], Round]]:
    """Yield a function that measures one round."""
    if workload.kind != cases.API_SERVER:
        count = workload.count if len(side.members) == 1 else workload.count // 2
        yield lambda: run_client(side, workload, count)
        return
    with (
        tempfile.TemporaryDirectory() as folder,
        control_plane.running(
            pathlib.Path(folder), side.endpoints, side.tls, controllers=False
        ) as plane,
    ):
        plane.wait_for("its namespace", lambda: plane.exists("/api/v1/namespaces/default"))
        yield lambda: run_api_clients(side, plane, workload, workload.count)


def alternate(charm: Side, baseline: Side, workload: Workload) -> list[tuple[Round, Round]]:
    """Return pairs of rounds, the charm's first. Every second pair runs in the opposite order."""
    with prepare(charm, workload) as ours, prepare(baseline, workload) as theirs:
        pairs: list[tuple[Round, Round]] = []
        for number in range(_ROUNDS):
            first, second = (theirs(), ours()) if number % 2 else (ours(), theirs())
            pairs.append((second, first) if number % 2 else (first, second))
        return pairs


def summarize(
    name: str, pairs: Sequence[tuple[float, float]], unit: str, against: str, goal: float | None
) -> Figure:
    """Return the baseline's median, and the charm's value at the median ratio of the pairs."""
    ratios = [ours / theirs for ours, theirs in pairs]
    baseline = statistics.median(theirs for _, theirs in pairs)
    value = baseline * statistics.median(ratios)
    return Figure(name, value, baseline, goal, unit, against, spread=(min(ratios), max(ratios)))


def compare(charm: Side, baseline: Side, pairing: Pairing) -> Iterator[Figure]:
    """Yield the figures of each workload, their mean, and the members' memory."""
    members = len(charm.members)

    def figure(
        quantity: str,
        subject: str,
        pairs: list[tuple[float, float]],
        unit: str,
        goal: float | None,
    ) -> Figure:
        name = cases.name_figure(quantity, subject, members, pairing)
        return summarize(name, pairs, unit, pairing.baseline, goal)

    rounds: dict[Workload, list[tuple[Round, Round]]] = {}
    for workload in cases.WORKLOADS:
        pairs = rounds[workload] = alternate(charm, baseline, workload)
        label = workload.label
        yield figure(cases.CPU, label, [(a.cpu, b.cpu) for a, b in pairs], "µs", pairing.goal)
        yield figure(cases.P99, label, [(a.p99, b.p99) for a, b in pairs], "ms", None)
    mean = statistics.geometric_mean
    by_round = zip(*(pairs for each, pairs in rounds.items() if each.is_in_mean), strict=True)
    means = [(mean(a.cpu for a, _ in each), mean(b.cpu for _, b in each)) for each in by_round]
    yield figure(cases.CPU, cases.MEAN, means, "µs", pairing.mean_goals.get(members))
    everything = [pair for pairs in rounds.values() for pair in pairs]
    ours, theirs = (max(pair[side].memory for pair in everything) for side in (0, 1))
    name = cases.name_figure(cases.MEMORY, "", members, pairing)
    yield Figure(name, ours, theirs, _MAX_MEMORY, "MiB", pairing.baseline)


def measure_cluster(cluster: Cluster, tls: TLSFiles) -> Iterator[Figure]:
    """Compare a deployed cluster with each baseline in turn, on the same machines."""
    http_port = 0
    for pairing in cases.PAIRINGS:
        if pairing.http_port != http_port:
            with cluster.restarting():
                cluster.juju.config(cluster.app, {"http-port": (http_port := pairing.http_port)})
        with manual_cluster.bootstrap(cluster, flags=_FLAGS[pairing.baseline]) as manual:
            log(f"Measuring {pairing.label}")
            time.sleep(5)  # Let the last hooks end.
            keepers = process_usage.ProcessTable(process_usage.KEEPER).trees()
            members = process_usage.find_etcd(b"/etc/etcd/etcd.conf.yaml", b"/run/etcd/")
            charm = Side(cluster.endpoints(), tls, members, [p for tree in keepers for p in tree])
            baseline = Side(manual.endpoints, manual.tls, manual_cluster.find_members())
            if not len(charm.members) == len(baseline.members) == len(manual.addresses):
                raise RuntimeError("Another cluster runs on this host")
            yield from compare(charm, baseline, pairing)


def measure() -> Iterator[Figure]:
    """Measure a new cluster of each size."""
    go_client.build("serving_client")
    control_plane.install()
    for members in cases.SIZES:
        with deployment.deploy(members) as cluster, tempfile.TemporaryDirectory() as folder:
            tls = deployment.client_certificate(cluster, pathlib.Path(folder))
            yield from measure_cluster(cluster, tls)


BENCHMARKS = (
    Benchmark("serving", "CPU time and p99 of requests, against kubeadm and k3s", measure),
)
