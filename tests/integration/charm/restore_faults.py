"""Hold up or spoil a restore on one unit, and check what clients can do meanwhile."""

from cluster_under_test import ETCDCTL, Cluster, eventually

UNITS = 3
CLOSED = "/var/lib/etcd/current/closed"
PAUSE = "/etc/etcd-paused"
PAUSE_STARTS = (
    f"touch {PAUSE} && mkdir -p /etc/systemd/system/etcd.service.d && "
    f"""printf '[Service]\\nExecStartPre=/bin/sh -c "while [ -e {PAUSE} ]; do sleep 0.2; done"' """
    "> /etc/systemd/system/etcd.service.d/pause.conf && systemctl daemon-reload"
)


def accepts(cluster: Cluster, unit: str, certificate: str) -> bool:
    """Return whether a client that does not verify the server can read with this certificate."""
    etcdctl = ETCDCTL.replace("/tls/client/", f"/tls/{certificate}/")
    options = "--insecure-skip-tls-verify --command-timeout=1s --endpoints=https://127.0.0.1:2379"
    return "READ" in cluster.shell(unit, f"{etcdctl} {options} get key && echo READ", ok=False)


def start_restore(cluster: Cluster) -> None:
    """Restore a snapshot in which `key` is `before`, over a cluster in which it is `after`."""
    cluster.put("key", "before")
    taken = cluster.run("snapshot").results["snapshot"]
    cluster.put("key", "after")
    cluster.run("restore", path=taken["path"])


def await_restored(cluster: Cluster) -> None:
    leader, read = cluster.leader(), "get --print-value-only key"
    eventually(lambda: cluster.etcdctl(leader, read, ok=False).strip() == "before", timeout=240)
    cluster.wait_healthy(UNITS)


SPOIL = (
    "systemd-run --quiet --unit=spoil --property=RuntimeMaxSec=120 sh -c '"
    "while ! ls -d /var/lib/etcd/prepared/*/etcd/member/snap 2>/dev/null | grep -v part; "
    "do sleep 0.05; done; "
    "for f in /var/lib/etcd/prepared/*/etcd/member/snap/db; do "
    "dd if=/dev/urandom of=$f bs=4096 count=8 conv=notrunc; done'"
)
