"""The charm defragments and compacts by itself, and reports the keys that fill the database."""

import contextlib
import itertools
import re
import time
from typing import TYPE_CHECKING

import pytest
from cluster_under_test import Cluster, eventually

import errors
from etcd.client.api import Client
from tls import pem_files

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

UNITS = 3
MIB = 1 << 20
QUOTA = 64 * MIB
VALUE = b"x" * MIB


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """Three units with the smallest quota, and otherwise the default options."""
    juju.deploy(etcd_charm, "etcd", num_units=UNITS, config={"quota-backend-bytes": QUOTA})
    return Cluster(juju).wait_healthy(UNITS)


@pytest.fixture(scope="module")
def online(cluster, tmp_path_factory) -> Iterator[Client]:
    folder = cluster.credentials(tmp_path_factory.mktemp("client"))
    where = next(folder.rglob("ca.crt")).parent
    tls = pem_files.TLSFiles(where / "ca.crt", where / "client.crt", where / "client.key")
    with Client(cluster.endpoints(), tls, timeout=60) as client:
        yield client


@pytest.fixture(autouse=True)
def keeper_logs(cluster) -> Iterator[None]:
    """Print the keepers' logs, which pytest shows if the test fails."""
    yield
    for unit, log in cluster.everywhere("journalctl -u etcd-keeper -n 40 --no-pager").items():
        print(unit, log, sep="\n")


def fill(online: Client, key: Callable[[int], str]) -> None:
    with pytest.raises(errors.NoSpaceError):
        for number in range(2 * QUOTA // MIB):
            online.put(key(number), VALUE)


def await_writes(online: Client) -> None:
    def writes() -> bool:
        with contextlib.suppress(errors.NoSpaceError, errors.UnfinishedError):
            return bool(online.put("written", "yes"))
        return False

    began = time.monotonic()
    eventually(writes, timeout=60)
    print(f"writes were accepted again after {time.monotonic() - began:.0f} s", flush=True)


def test_members_are_defragmented_one_at_a_time(cluster, online):
    for _ in range(16):
        online.put("/fragmented", VALUE)
    online.compact(online.delete("/fragmented"), physical=True)
    leader = online.leader()
    cluster.juju.config(cluster.app, {"auto-defrag-free-bytes": 8 * MIB})

    def has_shrunk() -> bool:
        online.put("written", "yes")  # this would raise if the cluster stopped serving
        return all(probe.status and probe.status.db_size < 4 * MIB for probe in online.statuses())

    eventually(has_shrunk, timeout=60)
    assert online.leader() != leader
    cluster.wait_healthy(UNITS)


def test_full_database_is_compacted(cluster, online):
    online.put("kept", "yes")
    cluster.juju.config(cluster.app, {"recover-nospace": False})
    cluster.wait_healthy(UNITS)
    fill(online, lambda _: "/history")
    cluster.juju.config(cluster.app, {"recover-nospace": True})
    await_writes(online)
    assert online.get("kept").value == b"yes"
    assert online.get("/history").value == VALUE
    assert all(probe.status.db_size < 0.75 * QUOTA for probe in online.statuses())
    cluster.wait_healthy(UNITS)


def test_status_names_keys_that_fill_database(cluster, online):
    unit, batches = cluster.leader(), itertools.count()

    def is_blocked() -> bool:
        """Write again, because the charm may first free some space by defragmenting."""
        batch = next(batches)
        fill(online, lambda number: f"/app/uploads/{batch}-{number}")
        return cluster.units()[unit].workload_status.current == "blocked"

    eventually(is_blocked, timeout=120, every=3)
    message = cluster.says(unit, "/app/uploads/", timeout=20)
    print(message, flush=True)
    assert cluster.shell(unit, "cat /run/etcd-charm/reason").strip() == "database-full"
    (command,) = re.findall(r"`juju (config [^`]+)`", message)
    cluster.juju.cli(*command.split())
    await_writes(online)
    assert online.get("/app/uploads/0-0").value == VALUE
    cluster.wait_healthy(UNITS)
