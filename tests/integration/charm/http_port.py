"""Probes of the client port and the HTTP port."""

from cluster_under_test import TLS, Cluster

from support.tls_probe import handshake

PORT, HTTP_PORT = 2379, 2382
CURL = f"curl -sSf -m 5 --cacert {TLS}/ca.pem --cert {TLS}/cert.pem --key {TLS}/key.pem"


def list_urls(cluster: Cluster, port: int) -> list[str]:
    return sorted(f"https://{cluster.address(unit)}:{port}" for unit in cluster.units())


def serves_http(cluster: Cluster, unit: str, port: int) -> bool:
    command = f'{CURL} -d \'{{"key": "a2V5"}}\' https://127.0.0.1:{port}/v3/kv/range'
    return '"header"' in cluster.shell(unit, command, ok=False)


def accepts(url: str, tls) -> bool:
    try:
        return bool(handshake(url, tls))
    except OSError:
        return False
