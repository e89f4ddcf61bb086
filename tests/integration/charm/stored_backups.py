"""List the files that a cluster has stored in the test bucket, and restore from them."""

import bucket
from cluster_under_test import Cluster, eventually

STORE = "0"  # the machine that serves the buckets
COPIES = f"{bucket.ROOT}/copies"


def list_files(cluster: Cluster, folder: str, pattern: str = "*") -> set[str]:
    """Return the name and the time of the last change of each file in a folder of the store."""
    find = f"find {folder} -type f -name '{pattern}' -printf '%P %T@\\n' 2>/dev/null || true"
    return set(cluster.shell(STORE, find).splitlines())


def list_segments(cluster: Cluster, folder: str) -> set[str]:
    return {line.split()[0] for line in list_files(cluster, f"{folder}/archive")}


def read_revision(cluster: Cluster) -> int:
    return cluster.status(cluster.leader())["header"]["revision"]


def restore(cluster: Cluster, **source: str) -> dict:
    before = cluster.status(cluster.leader())["header"]["cluster_id"]
    results = cluster.run("restore", wait=300, **source).results
    print(results)
    eventually(lambda: cluster.status(cluster.leader())["header"]["cluster_id"] != before, 400)
    return results
