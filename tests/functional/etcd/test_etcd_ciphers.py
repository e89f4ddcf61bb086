"""Which TLS versions and cipher suites a real etcd accepts from `openssl s_client`."""

import subprocess

import pytest

from etcd.server import config as etcd_config
from support.any_record import replace

pytestmark = pytest.mark.needs("openssl")

GOOD = ("ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-RSA-AES256-GCM-SHA384",
        "ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384")  # fmt: skip


def spoken(cluster, url: str, *options: str) -> str:
    """Return the negotiated cipher, or "" if the server rejected the handshake."""
    done = subprocess.run(
        [
            "openssl", "s_client", "-connect", url.removeprefix("https://"),
            "-cert", str(cluster.tls.cert), "-key", str(cluster.tls.key),
            "-CAfile", str(cluster.tls.ca), *options,
        ],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=20,
        check=False,
    )  # fmt: skip
    found = [line for line in done.stdout.splitlines() if line.startswith("New, ")]
    cipher = found[0].rpartition(" is ")[2] if found else ""
    return "" if cipher == "(NONE)" else cipher


@pytest.mark.parametrize("port", ["client", "peer"])
def test_weak_ciphers_are_rejected(cluster, port):
    cluster.bootstrap(1)
    node = cluster.nodes[0]
    url = node.client_url if port == "client" else node.peer_url
    weak = "AES128-SHA:AES256-SHA:AES128-GCM-SHA256:AES256-GCM-SHA384:ECDHE-RSA-AES128-SHA"
    weak += ":ECDHE-RSA-AES256-SHA:ECDHE-ECDSA-AES128-SHA:ECDHE-RSA-AES128-SHA256:DES-CBC3-SHA"
    assert spoken(cluster, url, "-tls1_2", "-cipher", f"{weak}:@SECLEVEL=0") == ""
    assert spoken(cluster, url, "-tls1_1", "-cipher", "ALL:@SECLEVEL=0") == ""
    assert spoken(cluster, url, "-tls1_2") in GOOD
    assert spoken(cluster, url, "-tls1_2", "-cipher", ":".join(GOOD)) in GOOD
    assert spoken(cluster, url, "-tls1_3").startswith("TLS_")


def test_minimum_of_tls_1_3_rejects_tls_1_2(cluster):
    """An older etcd ignores the option and still accepts TLS 1.2, so the charm rejects it."""
    problem = etcd_config.unsupported_reason(
        cluster.bootstrap(3, tls_min_version="TLS1.3").nodes[0].config
    )
    node = cluster.nodes[0]
    refuses = not any(spoken(cluster, url, "-tls1_2") for url in (node.client_url, node.peer_url))
    assert refuses is not bool(problem), problem
    for url in (node.client_url, node.peer_url):
        assert spoken(cluster, url, "-tls1_3").startswith("TLS_")
    assert all(member.healthy for member in cluster.client().observe().members)
    assert "OK" in cluster.etcdctl("put", "a", "b")


@pytest.mark.parametrize(
    ("version", "problem"),
    [
        ((3, 4, 24), "3.4.25"),
        ((3, 4, 25), ""),
        ((3, 5, 7), "3.5.8"),
        ((3, 5, 8), ""),
        ((3, 6, 0), ""),
    ],
)
def test_minimum_of_tls_1_3_needs_a_recent_etcd_patch_release(cluster, version, problem):
    config = replace(cluster.node().config, version=version)
    assert etcd_config.unsupported_reason(config) == ""
    strict = replace(config, tls_min_version="TLS1.3")
    found = etcd_config.unsupported_reason(strict)
    assert problem in found and bool(found) == bool(problem)
