"""One cluster with an S3 bucket, on which several benchmarks run at growing database sizes."""

import contextlib
import dataclasses
import pathlib
import tempfile
from typing import TYPE_CHECKING, Any

from benchmarks.support import deployment
from benchmarks.support.figures import MIB, Figure, format_size, log, stopwatch
from benchmarks.support.process_usage import PeakMemory
from benchmarks.support.writers import ReplacementProbe

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cluster_under_test import Cluster

    from tls.pem_files import TLSFiles

UNITS = 3


@dataclasses.dataclass(frozen=True)
class Cost:
    """What an operation took: seconds, and the peak MiB of the charm's own processes."""

    seconds: float
    memory: float


@dataclasses.dataclass
class SharedCluster:
    """The cluster, and the measurements that its benchmarks share.

    Attributes:
        cluster: the deployed application.
        bucket_address: the address of the S3 server.
        tls: a client certificate.
        sizes: all database sizes of this run in MiB, in ascending order.
        size: the current database size in MiB.
        results: the results of `cached`, by name and database size.
    """

    cluster: Cluster
    bucket_address: str
    tls: TLSFiles
    sizes: tuple[int, ...]
    size: int = 0
    results: dict[tuple[str, int], Any] = dataclasses.field(default_factory=dict)

    def prepare(self, size: int) -> None:
        """Replace any units that a benchmark has removed, and fill the database to `size` MiB."""
        if missing := UNITS - len(self.cluster.units()):
            self.cluster.juju.add_unit(self.cluster.app, num_units=missing)
            self.await_healthy()
        if size > self.size:
            log(f"Filling the database to {format_size(size)}")
            deployment.fill(self.cluster, (size - self.size) * MIB)
            self.size = size

    def await_healthy(self) -> None:
        """Wait until all units are healthy and idle."""
        self.cluster.wait_healthy(UNITS, timeout=deployment.TIMEOUT)
        log("All units are healthy")

    def cached[T](self, name: str, measure: Callable[[], T]) -> T:
        """Return the result of `measure`, which runs only once for each database size."""
        if (name, self.size) not in self.results:
            self.results[name, self.size] = measure()
        return self.results[name, self.size]

    def run_action(self, action: str, **params: Any) -> tuple[dict[str, Any], Cost]:
        """Run an action on the leader. Return its results and its cost."""
        leader = self.cluster.leader()
        with PeakMemory() as peak, stopwatch() as seconds:
            task = self.cluster.run(action, leader, wait=deployment.TIMEOUT, **params)
            elapsed = seconds()
        log(f"{action} took {elapsed:.1f} s")
        return task.results, Cost(elapsed, peak.mib)

    def create_backup(self) -> tuple[str, Cost]:
        """Take a backup now. Return its ID and its cost."""
        results, cost = self.run_action("create-backup")
        self.results["backup-id", self.size] = results["backup"]["id"]
        return results["backup"]["id"], cost

    def backup_id(self) -> str:
        """Return the ID of a backup taken at the current database size. Take it if needed."""
        return self.cached("backup-id", lambda: self.create_backup()[0])

    def probe(self) -> ReplacementProbe:
        """Return a probe that writes to all members."""
        return ReplacementProbe(self.cluster.endpoints(), self.tls)


@dataclasses.dataclass(frozen=True)
class SharedBenchmark:
    """A benchmark that runs on the shared cluster, once for each database size.

    Attributes:
        name: the name that selects the benchmark on the command line.
        summary: what the benchmark measures, for `make bench BENCH=list`.
        measure: the function that runs the benchmark at the cluster's current database size.
        once: whether to run the benchmark only at the smallest database size.
    """

    name: str
    summary: str
    measure: Callable[[SharedCluster], Iterator[Figure]]
    once: bool = False


@contextlib.contextmanager
def deploy(sizes: tuple[int, ...]) -> Iterator[SharedCluster]:
    """Deploy and yield the empty shared cluster.

    Scheduled backups are off and `update-status` runs only hourly, so that neither disturbs a
    measurement.
    """
    config = {"backup-interval": "0", "recover-total-loss": True}
    with (
        deployment.deploy_with_bucket(UNITS, config) as (cluster, _, address),
        tempfile.TemporaryDirectory() as folder,
    ):
        cluster.juju.model_config({"update-status-hook-interval": "60m"})
        tls = deployment.client_certificate(cluster, pathlib.Path(folder))
        yield SharedCluster(cluster, address, tls, sizes)
