"""Read the status messages of all units, and wait for one."""

from cluster_under_test import Cluster, eventually


def messages(cluster: Cluster) -> set[str]:
    return {unit.workload_status.message for unit in cluster.units().values()}


SERVING = "Serving alongside the old members"


def all_say(cluster: Cluster, words: str) -> None:
    for unit in eventually(cluster.units):
        cluster.says(unit, words)
