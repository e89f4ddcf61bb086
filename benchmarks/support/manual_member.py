"""A member that is added by hand. It runs next to a unit's member, with the same certificates."""

from cluster_under_test import ETCDCTL, Cluster

_DATA = "/var/lib/etcd-manual"
_MEMBER = f"{ETCDCTL} --endpoints=https://127.0.0.1:2379 member"


def endpoint(cluster: Cluster, unit: str) -> str:
    """Return the member's client URL."""
    return f"https://{cluster.address(unit)}:12379"


def add(cluster: Cluster, unit: str) -> float:
    """Add a learner, start it and promote it. Return the Unix time of the first command."""
    address = cluster.address(unit)
    members = ",".join(
        f"{m['name']}={url}" for m in cluster.members(unit)["members"] for url in m["peerURLs"]
    )
    tls = " ".join(
        f"--{kind}cert-file={folder}/cert.pem --{kind}key-file={folder}/key.pem "
        f"--{kind}trusted-ca-file={folder}/ca.pem --{kind}client-cert-auth"
        for kind, folder in (("", "/etc/etcd/tls/server"), ("peer-", "/etc/etcd/tls/peer"))
    )
    client_url, peer_url = endpoint(cluster, unit), f"https://{address}:12380"
    start = (
        f"systemd-run --quiet --unit=manual etcd --name=manual --data-dir={_DATA} {tls} "
        f"--initial-cluster={members},manual={peer_url} --initial-cluster-state=existing "
        f"--listen-client-urls={client_url} --advertise-client-urls={client_url} "
        f"--listen-peer-urls={peer_url} --initial-advertise-peer-urls={peer_url} "
        f"--quota-backend-bytes={8 << 30}"
    )
    cluster.shell(unit, f"rm -rf {_DATA}; mkdir -m 700 {_DATA}")
    began = cluster.shell(
        unit,
        f"date +%s.%N; id=$({_MEMBER} add manual --learner --peer-urls={peer_url} "
        f"| sed -n 's/^Member *\\([0-9a-f]*\\) added.*/\\1/p'); [ -n \"$id\" ] || exit 1; "
        f"{start}; until {_MEMBER} promote $id >/dev/null 2>&1; do sleep 0.1; done",
    )
    return float(began)


def remove(cluster: Cluster, unit: str) -> None:
    """Remove the member and then stop it, in the order of etcd's documentation."""
    (member_id,) = (m["ID"] for m in cluster.members(unit)["members"] if m["name"] == "manual")
    cluster.shell(unit, f"{_MEMBER} remove {member_id:x}; systemctl stop manual; rm -rf {_DATA}")
