"""Read the archiver's status from the units while it runs."""

import time

import msgspec
from cluster_under_test import Cluster, eventually

from backup import archiver_status

LAG = 30.0
"""How many seconds of changes may be lost, with a one-second interval on a busy machine."""


def writers(cluster: Cluster) -> dict[str, archiver_status.ArchiverStatus]:
    """Return the status of each unit that is archiving. After a partition, two briefly are."""
    found: dict[str, archiver_status.ArchiverStatus] = {}
    for unit in cluster.units():
        output = cluster.shell(unit, "cat /var/lib/etcd-keeper/archive.json; date +%s", ok=False)
        text, _, now = output.strip().rpartition("\n")
        if text.startswith("{"):
            status = msgspec.json.decode(text, type=archiver_status.ArchiverStatus)
            if float(now) - status.at < 5:
                found[unit] = status
    return found


def goes_on(cluster: Cluster, without: str = "") -> str:
    """Wait until a unit other than `without` has archived the newest changes, and return it."""
    began = time.time()

    def stored() -> str:
        for unit, status in writers(cluster).items():
            if unit != without and status.head and status.lag(time.time()) < LAG:
                newest = status.stored >= status.head - 500 and status.at > began
                if newest and not status.error:
                    return unit
        return ""

    return eventually(stored, timeout=300, every=2)
