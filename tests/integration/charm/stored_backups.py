"""List the files that a cluster has stored in the test bucket, and restore from them."""

from base64 import b64decode

import bucket
from cluster_under_test import Cluster, eventually

STORE = "0"  # the machine that serves the buckets
COPIES = f"{bucket.ROOT}/copies"


def list_files(cluster: Cluster, folder: str, pattern: str = "*") -> set[str]:
    """Return the name and the time of the last change of each file in a folder of the store."""
    find = f"find {folder} -type f -name '{pattern}' -printf '%P %T@\\n' 2>/dev/null || true"
    return set(cluster.shell(STORE, find).splitlines())


def assert_encrypted(cluster: Cluster, folder: str, where: str = STORE, newer: str = "") -> None:
    """Check that the store has files, and that each is in the format of rclone's `crypt`.

    With `newer`, which is a file on that machine, only those that were written later count.
    """
    files = f"find {folder} -type f -size +0 {f'-newer {newer}' if newer else ''}"
    # `head` prints nothing for a file that the keeper has deleted meanwhile.
    script = f'for file in $({files}); do echo "$file $(head -c 6 $file | base64)"; done'
    starts = dict(line.split(" ") for line in cluster.shell(where, script).splitlines())
    assert starts
    clear = [name for name, start in starts.items() if b64decode(start) not in (b"RCLONE", b"")]
    assert not clear, f"These files are in clear text: {clear}"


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
