"""The keeper's memory while it compares members that hold five million small keys."""

import json
import pathlib
import struct
import tempfile
from typing import TYPE_CHECKING

from cluster_under_test import ETCDCTL, eventually

from backup import keeper_files
from benchmarks.support import deployment
from benchmarks.support.figures import Benchmark, Figure, log, stopwatch
from benchmarks.support.process_usage import KEEPER, PeakMemory
from etcd import protowire
from etcd.client.api import Client
from etcd.storage import bbolt, bbolt_writer

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster_under_test import Cluster

_KEYS = 5_000_000
_UNITS = 2  # A healthy cluster of three also compares two members.
_LIMIT = 200  # MiB
_TIMEOUT = 1800  # seconds
_FILE = "/var/tmp/keys.db"


def measure() -> Iterator[Figure]:
    """Measure the real keepers during their periodic check, and during a scheduled backup."""
    with deployment.deploy_with_bucket(_UNITS, {"backup-interval": "0"}) as (cluster, _, _):
        unit = cluster.leader()
        cluster.juju.model_config({"update-status-hook-interval": "60m"})
        _restore_keys(cluster, unit)

        record = keeper_files.DATA_CONFIRMED
        cluster.everywhere(f"touch {record}; systemctl restart etcd-keeper")
        with PeakMemory(KEEPER) as peak, stopwatch() as seconds:
            cluster.shell(unit, f"touch -d @1 {record}; systemctl restart etcd-keeper")
            eventually(
                lambda: int(cluster.shell(unit, f"stat -c %Y {record}")) > 1, _TIMEOUT, every=5
            )
            yield Figure("The keeper's check of its member", seconds(), keys=_KEYS)
        yield _figure("its check of its member", peak)

        with PeakMemory(KEEPER) as peak:
            cluster.juju.config(cluster.app, {"backup-interval": "10m"})
            eventually(lambda: _has_compared_backup(cluster), _TIMEOUT, every=5)
        yield _figure("a compared backup", peak)


def _figure(work: str, peak: PeakMemory) -> Figure:
    name = f"Peak memory of the keeper and its children in {work}"
    return Figure(name, peak.mib, _LIMIT, 1, "MiB", "limit", keys=_KEYS)


def _has_compared_backup(cluster: Cluster) -> bool:
    found = cluster.everywhere("cat /var/lib/etcd-keeper/compared.json 2>/dev/null || echo {}")
    return any(json.loads(text).get("agreed") for text in found.values())


def _restore_keys(cluster: Cluster, unit: str) -> None:
    """Restore a generated snapshot, which is much faster than writing the keys.

    A restore marks the history as compacted. Only then does hashing need memory for each key.
    """
    log(f"Generating {_KEYS:,} keys")
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        tls = deployment.client_certificate(cluster, folder)
        with Client(cluster.endpoints(), tls, timeout=120) as client:
            empty = client.snapshot(folder / "empty.db").path
        with bbolt.File(empty) as file:
            rows = {bucket: file.items(file.bucket(bucket)) for bucket in file.bucket_names()}
            bbolt_writer.create_like(file, folder / "keys.db", {**rows, b"key": _generate_rows()})
        cluster.juju.scp(folder / "keys.db", f"{unit}:{_FILE}")
    log("Restoring them")
    cluster.run("restore", unit, _TIMEOUT, path=_FILE, skip_backup=True, allow_missing_hash=True)
    eventually(lambda: _has_keys(cluster, unit), _TIMEOUT, every=5)
    cluster.wait_healthy(_UNITS, timeout=_TIMEOUT)


def _has_keys(cluster: Cluster, unit: str) -> bool:
    return "/small/" in cluster.shell(unit, f"{ETCDCTL} get /small/{_KEYS:08}", ok=False)


def _generate_rows() -> Iterator[tuple[bytes, bytes]]:
    """Yield rows of the `key` bucket, as from transactions of 100 new keys each."""
    for revision in range(2, _KEYS // 100 + 2):
        # The fields of `KeyValue`: create_revision, mod_revision, version and value.
        rest = b"".join(map(protowire.int_field, (2, 3, 4), (revision, revision, 1), strict=False))
        rest += protowire.bytes_field(5, b"%016d" % revision)
        for number in range(100):
            key = protowire.bytes_field(1, b"/small/%08d" % (100 * revision + number))
            yield struct.pack(">QcQ", revision, b"_", number), key + rest


BENCHMARKS = (Benchmark("keeper-memory", "the keeper's memory at five million keys", measure),)
