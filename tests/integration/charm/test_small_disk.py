"""A cluster with the default options outlives a disk that is much smaller than its quota."""

import contextlib
import os
import time

import pytest
from cluster_under_test import Cluster, eventually

import errors
from etcd.client.api import Client
from tls import pem_files

pytestmark = [pytest.mark.slow, pytest.mark.minijuju]
MIB = 1 << 20
WRITES = 4096
MAX_RATE = 16  # writes per second. The disk must hold the write-ahead log of about a minute.
FREE = "$(df --output=avail -B1 /var/lib/etcd | tail -1)"
FILLER = "/var/filler"


def leave_free(cluster: Cluster, size: int, *units: str) -> None:
    for unit in units:
        cluster.shell(unit, f"fallocate -l $(({FREE} - {size})) {FILLER}-{size}")


def put(client: Client, key: str, value: bytes) -> int:
    """Write a key and return the revision. Retry, because a change of leader fails a request."""

    def attempt() -> int:
        with contextlib.suppress(errors.UnfinishedError):
            return client.put(key, value)
        return 0

    return eventually(attempt, timeout=60)


def connect(cluster: Cluster, tmp_path) -> Client:
    where = next(cluster.credentials(tmp_path).rglob("ca.crt")).parent
    tls = pem_files.TLSFiles(where / "ca.crt", where / "client.crt", where / "client.key")
    return Client(cluster.endpoints(), tls, timeout=15)


def test_overwrites_of_twice_the_free_space_need_no_operator(cluster, tmp_path):
    leave_free(cluster, 2048 * MIB, *cluster.units())
    keys, padding, began = [f"/hot/{n}" for n in range(4)], os.urandom(MIB), time.monotonic()
    acknowledged = {}
    with connect(cluster, tmp_path) as client:
        try:
            for number in range(WRITES):
                key, value = keys[number % len(keys)], b"%d" % number + padding
                due = time.monotonic() + 1 / MAX_RATE
                acknowledged[key] = put(client, key, value), value
                time.sleep(max(due - time.monotonic(), 0))
                if number % 256 == 255:
                    free = cluster.shell("etcd/0", f"echo $(({FREE} >> 20))").strip()
                    print(f"{number + 1} MiB in {time.monotonic() - began:.0f} s, {free} MiB free")
        finally:
            print(*cluster.everywhere("journalctl -u etcd-keeper -n 40 --no-pager").values())
        cluster.wait_healthy(3)
        for key, (revision, value) in acknowledged.items():
            found = client.get(key)
            assert found.mod_revision >= revision and found.value == value
            assert found.version >= WRITES // len(keys)
    # The members are defragmented once the writes stop, and each closes its client port meanwhile.
    assert len(eventually(cluster.hashes)) == 1
    crashes = cluster.everywhere("journalctl -u etcd | grep -c 'no space left' || true")
    assert {count.strip() for count in crashes.values()} == {"0"}


def test_full_disks_are_named_until_they_have_room(cluster, tmp_path):
    spared, *full = cluster.units()
    with connect(cluster, tmp_path) as client:
        put(client, "kept", b"yes")
        cluster.juju.config(cluster.app, {"recover-nospace": False})
        leave_free(cluster, 100 * MIB, *full)
        cluster.says(full[0], "low disk space")
        leave_free(cluster, 30 * MIB, *full)
        cluster.says(full[0], "the disk is full")
        with contextlib.suppress(errors.EtcdError):
            for _ in range(512):
                client.put("/hot/0", bytes(MIB))

    def is_named_everywhere() -> bool:
        messages = {name: u.workload_status.message for name, u in cluster.units().items()}
        # A status may suggest `recover` only for a machine that is lost for good.
        unconditional = [message.partition("lost for good")[0] for message in messages.values()]
        assert not any("recover`" in message for message in unconditional), messages
        assert all("the disk is full" in messages[name] for name in full), messages
        return "The disk is full on" in messages[spared]

    eventually(is_named_everywhere, timeout=300, every=3)
    cluster.everywhere(f"rm -f {FILLER}-*")
    cluster.wait_healthy(3)
    assert cluster.get("kept") == "yes"
