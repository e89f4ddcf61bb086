"""A client that never compacts keeps writing, whether the archive's remote works or not."""

import os
import time
from typing import TYPE_CHECKING

import archives
import bucket
import pytest
from cluster_under_test import Cluster, eventually
from stored_backups import STORE

from etcd.client.api import Client
from tls import pem_files

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

UNITS = 3
QUOTA = 64 << 20
VALUE_SIZE = 20_000
RATE = 1 << 20  # bytes per second


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    _, address = bucket.serve(juju)
    config = {"quota-backend-bytes": QUOTA, "archive": True}
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config=config)
    bucket.use(juju, address)
    cluster = Cluster(juju).wait_healthy(UNITS)
    eventually(lambda: archives.writers(cluster), timeout=240, every=3)
    return cluster


def connect(cluster: Cluster, directory: pathlib.Path) -> Client:
    folder = next(cluster.credentials(directory).rglob("ca.crt")).parent
    tls = pem_files.TLSFiles(folder / "ca.crt", folder / "client.crt", folder / "client.key")
    return Client(cluster.endpoints(), tls, timeout=60)


@pytest.fixture(scope="module")
def online(cluster, tmp_path_factory) -> Iterator[Client]:
    with connect(cluster, tmp_path_factory.mktemp("client")) as client:
        yield client


@pytest.fixture(autouse=True)
def keeper_logs(cluster) -> Iterator[None]:
    """Print the keepers' logs, which pytest shows if the test fails."""
    yield
    for unit, log in cluster.everywhere("journalctl -u etcd-keeper -n 25 --no-pager").items():
        print(unit, log, sep="\n")


def write(online: Client, total: float) -> None:
    """Overwrite a few keys with `total` bytes. A request that fails raises an error."""
    began = time.monotonic()
    for number in range(int(total / VALUE_SIZE)):
        online.put(f"/service/{number % 5}", os.urandom(VALUE_SIZE))
        time.sleep(max(began + number * VALUE_SIZE / RATE - time.monotonic(), 0))
    print("database sizes:", [probe.status.db_size for probe in online.statuses()])
    assert not online.alarms()


def test_archiver_starts_before_the_first_backup(cluster):
    def read_log() -> str:
        logs = cluster.everywhere("journalctl -u etcd-keeper --no-pager").values()
        return next((log for log in logs if "Stored backup" in log), "")

    assert "Started the archiver" in eventually(read_log, every=3).partition("Stored backup")[0]


def test_archived_history_makes_room(cluster, online):
    first = online.put("/first", "1")
    write(online, 1.2 * QUOTA)
    assert not online.has_revision(first)
    assert "no gap" in cluster.run("list-backups").results["recoverable"]
    assert "not archived" not in cluster.run("health").results.get("repairs", "")
    cluster.run("compact")


def test_failing_remote_stops_no_write(cluster, online):
    cluster.shell(STORE, "systemctl stop s3")
    first = online.put("/unarchived", "1")
    online.put("/unarchived", "2")
    assert "Nothing was compacted" in cluster.refusal("compact")
    write(online, 0.5 * QUOTA)
    assert online.has_revision(first)
    write(online, 0.7 * QUOTA)
    assert not online.has_revision(first)
    logs = cluster.everywhere("journalctl -u etcd-keeper --no-pager").values()
    assert any("That history was not archived yet" in log for log in logs)
    last = online.revision()

    # Any unit may have compacted. The archiver's unit warns only if the archiver missed changes.
    def is_waiting_for_upload() -> bool:
        writers = archives.writers(cluster).values()
        return any(each.received >= last and each.pending and not each.gap for each in writers)

    def is_reported() -> bool:
        return "not archived" in cluster.shell(cluster.leader(), "etcd-admin health", ok=False)

    eventually(lambda: is_waiting_for_upload() or is_reported(), 60)
