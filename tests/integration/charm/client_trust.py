"""Check which clients a cluster trusts."""

import json
import ssl
import urllib.request
from typing import TYPE_CHECKING

from cluster_under_test import eventually

from tls import certificate

if TYPE_CHECKING:
    import pathlib

    from cluster_under_test import Cluster


def easyrsa_client(cluster: Cluster, folder: pathlib.Path) -> ssl.SSLContext:
    """Return a TLS context with the global client certificate of the related EasyRSA."""
    unit = cluster.leader()

    def provider_databag() -> dict[str, str] | None:
        shown = json.loads(cluster.juju.cli("show-unit", unit, "--format", "json"))[unit]
        relations = (r for r in shown["relation-info"] if r["endpoint"] == "certificates")
        bags = (u["data"] for r in relations for u in r.get("related-units", {}).values())
        return next((bag for bag in bags if "client.cert" in bag), None)

    bag, pair = eventually(provider_databag), folder / f"{cluster.app}-easyrsa-client.pem"
    pair.write_bytes(
        certificate.strip_preamble(bag["client.cert"])
        + certificate.strip_preamble(bag["client.key"])
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=certificate.strip_preamble(bag["ca"]).decode())
    context.load_cert_chain(pair)
    return context


def gateway_access(cluster: Cluster, client: ssl.SSLContext) -> set[bool]:
    """Return, over all units, whether the client can read through etcd's JSON gateway."""
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=client)
    )

    def can_read(endpoint: str) -> bool:
        try:
            with opener.open(f"{endpoint}/v3/kv/range", b'{"key": "YQ=="}', 10) as response:
                return "revision" in json.load(response)["header"]
        except OSError:
            return False

    return {can_read(endpoint) for endpoint in cluster.endpoints()}
