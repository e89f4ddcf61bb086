"""Take and verify a backup by hand on a unit's machine, as a baseline."""

from typing import TYPE_CHECKING

import bucket
from cluster_under_test import ETCDCTL

from benchmarks.support.figures import stopwatch

if TYPE_CHECKING:
    from cluster_under_test import Cluster

_CONFIG = "/root/manual.conf"
RCLONE = f"rclone --config={_CONFIG}"
_FOLDER = "/var/lib/etcd/by-hand"
_REMOTE = "vault:backups/by-hand"
_URL, _PEER_URL = "http://127.0.0.1:22379", "http://127.0.0.1:22380"
_VERIFY = f"""
{RCLONE} copy {_REMOTE}/snapshot.db.zst .
zstd -q -d --rm snapshot.db.zst
etcdutl snapshot restore snapshot.db --data-dir=data
/usr/local/lib/etcd/etcd --data-dir=data --quota-backend-bytes={8 << 30} \
    --listen-client-urls={_URL} --advertise-client-urls={_URL} --listen-peer-urls={_PEER_URL} \
    >log 2>&1 &
trap "kill -9 $!" EXIT
timeout 600 sh -c 'until grep -q "serving client traffic" log; do sleep 0.2; done'
etcdctl --endpoints={_URL} --command-timeout=600s endpoint hashkv
"""


def configure(cluster: Cluster, bucket_address: str) -> None:
    """Write the configuration file of `RCLONE` on every unit."""
    config = bucket.CONFIG.format(address=bucket_address, port=bucket.PORT)
    cluster.everywhere(f"echo '{config}' >{_CONFIG}")


def take(cluster: Cluster, unit: str, *, compress: bool) -> float:
    """Save a snapshot, compress it as the charm does, and upload it. Return the seconds taken."""
    commands = (
        f"{ETCDCTL} --command-timeout=600s snapshot save snapshot.db",
        "zstd -q -1 --rm snapshot.db" if compress else "",
        f"{RCLONE} copy --no-check-dest . {_REMOTE}",
    )
    return _time(cluster, unit, "\n".join(commands))


def verify(cluster: Cluster, unit: str) -> float:
    """Download, restore, start and hash the last compressed backup. Return the seconds taken."""
    return _time(cluster, unit, _VERIFY)


def _time(cluster: Cluster, unit: str, script: str) -> float:
    with stopwatch() as seconds:
        cluster.shell(unit, f"set -e; mkdir {_FOLDER}; (cd {_FOLDER}; {script}); rm -r {_FOLDER}")
        return seconds()
