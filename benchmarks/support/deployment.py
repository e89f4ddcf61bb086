"""Deploy clusters for the benchmarks, and fill them with data."""

import concurrent.futures
import contextlib
import os
import pathlib
import tempfile
from typing import TYPE_CHECKING

import bucket
import jubilant
from cluster_under_test import Cluster

from benchmarks import ROOT
from benchmarks.support.figures import MIB, log
from etcd.client.api import Client
from tls import pem_files

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

TIMEOUT = 600  # seconds for a deployment or an action
_FAILURE_LINES = 40  # log lines to print before a failed hook
_VALUE_SIZE = MIB // 2


def charm_file() -> pathlib.Path:
    """Return the charm to measure: the one in `$ETCD_CHARM`, or else the packed one."""
    named = os.environ.get("ETCD_CHARM")
    return pathlib.Path(named) if named else sorted(ROOT.glob("etcd_*.charm"))[0]


@contextlib.contextmanager
def temporary_model() -> Iterator[jubilant.Juju]:
    """Yield a new model and destroy it afterwards. Print the log of any hook that failed."""
    with jubilant.temp_model() as juju:
        juju.wait_timeout = TIMEOUT
        yield juju
        lines = juju.debug_log().splitlines()
    for number, line in enumerate(lines):
        if 'hook "' in line and "failed" in line:
            unit = line.partition(" ")[0]
            unit_lines = [each for each in lines[: number + 1] if each.startswith(unit)]
            log("\n".join(["A hook failed:", *unit_lines[-_FAILURE_LINES:]]))


@contextlib.contextmanager
def deploy(units: int, resources: dict[str, str] | None = None) -> Iterator[Cluster]:
    """Yield a healthy cluster in a temporary model."""
    with temporary_model() as juju:
        log(f"Deploying {units} units")
        juju.deploy(charm_file(), "etcd", num_units=units, resources=resources)
        yield Cluster(juju).wait_healthy(units, timeout=TIMEOUT)


@contextlib.contextmanager
def deploy_with_bucket(
    units: int, config: dict[str, str | bool]
) -> Iterator[tuple[Cluster, str, str]]:
    """Yield a healthy cluster with S3 backups, the bucket's machine, and its address.

    The archive is off unless `config` turns it on, so that each benchmark has only its own load.
    """
    config = {"archive": False, **config}
    with temporary_model() as juju:
        machine, address = bucket.serve(juju)
        log(f"Deploying {units} units")
        juju.deploy(charm_file(), "etcd", num_units=units, config=config)
        bucket.use(juju, address)
        yield Cluster(juju).wait_healthy(units, timeout=TIMEOUT), machine, address


def in_parallel(work: Callable[[str], object], units: Sequence[str]) -> None:
    """Call `work` for all units at the same time, and wait until every call has returned."""
    with concurrent.futures.ThreadPoolExecutor(len(units)) as pool:
        list(pool.map(work, units))


def client_certificate(cluster: Cluster, folder: pathlib.Path) -> pem_files.TLSFiles:
    """Get a client certificate from the charm, and store it in `folder`."""
    at = next(cluster.credentials(folder).rglob("ca.crt")).parent
    return pem_files.TLSFiles(at / "ca.crt", at / "client.crt", at / "client.key")


def fill(cluster: Cluster, size: int) -> None:
    """Write about `size` bytes to etcd, as incompressible values of 512 KiB each."""
    with (
        tempfile.TemporaryDirectory() as folder,
        Client(
            cluster.endpoints(), client_certificate(cluster, pathlib.Path(folder)), 60
        ) as client,
    ):
        prefix = f"fill/{client.revision()}"
        for number in range(size // _VALUE_SIZE):
            client.put(f"{prefix}/{number}", os.urandom(_VALUE_SIZE))
    os.sync()  # Otherwise the pending disk writes would slow down the first measurement.


def await_healthy_status(cluster: Cluster, units: int) -> None:
    """Wait until every unit reports that it is healthy. Poll rarely, because that costs CPU."""
    expected = [f"Healthy with {units} known peers"] * units

    def healthy(status: jubilant.Status) -> bool:
        reported = status.apps[cluster.app].units.values()
        return [unit.workload_status.message.partition(";")[0] for unit in reported] == expected

    cluster.juju.wait(healthy, delay=3, successes=1, timeout=TIMEOUT)
