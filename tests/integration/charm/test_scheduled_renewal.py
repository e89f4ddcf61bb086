"""Scheduled renewals with short lifetimes, under clients that nobody touches."""

import re
import shlex
import ssl
import time

import client_trust
from cluster_under_test import TLS, Cluster, eventually

from support import control_plane, short_waits
from tls import ca, certificate
from tls.pem_files import TLSFiles

LIFETIME = 360  # seconds for which EasyRSA signs
CA_DUE = 600  # seconds after which a CA is due
STARTED = "systemctl show etcd --property=InvocationID"


def request_announced_certificate(cluster: Cluster) -> None:
    """Check the status and the metric, and run the command that replaces a client certificate."""
    cluster.says("etcd/0", "the server certificate expires on")
    fetch = (
        "import ssl, urllib.request as r; "
        f"c = ssl.create_default_context(cafile='{TLS}/ca.pem'); c.verify_flags = 0; "
        f"c.load_cert_chain('{TLS}/cert.pem', '{TLS}/key.pem'); "
        "print(r.urlopen('https://127.0.0.1:2381/metrics', context=c).read().decode())"
    )
    page = cluster.shell("etcd/0", shlex.join(["python3", "-c", fetch]))
    assert 'deadline_days{subject="the client certificate from easyrsa"' in page
    announced = cluster.run("certificates").results["deadlines"]
    (command,) = re.findall(r"`juju (exec .*)`", announced)
    cluster.juju.cli(*shlex.split(command))
    eventually(lambda: "processed_client_requests" in cluster.juju.cli("show-unit", "etcd/0"))


def test_easyrsa_renews_twice_without_a_failed_request(
    juju_model, etcd_charm, easyrsa_charm, tmp_path
):
    with juju_model() as juju:
        juju.model_config({"update-status-hook-interval": "30s"})
        # This charm announces EasyRSA's client certificate from its first day.
        charm = short_waits.pack(etcd_charm, NOTICE_DAYS=900, SHORT_NOTICE=1)
        juju.deploy(easyrsa_charm, "easyrsa", config={"server-seconds": LIFETIME})
        juju.deploy(charm, "etcd", config={"trust-client-authority": True})
        juju.integrate("etcd:certificates", "easyrsa")
        cluster = Cluster(juju).wait_healthy(1, 600)
        client = client_trust.easyrsa_client(cluster, tmp_path)
        eventually(lambda: client_trust.gateway_access(cluster, client) == {True})
        request_announced_certificate(cluster)
        started, address = cluster.everywhere(STARTED), (cluster.address("etcd/0"), 2379)
        served: list[str] = []

        def renewed_twice() -> bool:
            served.append(ssl.get_server_certificate(address, timeout=30))
            assert client_trust.gateway_access(cluster, client) == {True}
            return len(set(served)) == 3

        eventually(renewed_twice, 2 * LIFETIME, every=2)
        assert certificate.validity(served[0].encode())[1] < time.time()
        assert cluster.everywhere(STARTED) == started
        print(f"{len(served)} requests, each on a new connection")

        assert not cluster.failed_hooks()


def test_api_server_outlives_a_ca_renewal(juju_model, etcd_charm, tmp_path):
    control_plane.install()
    with juju_model() as juju:
        juju.model_config({"update-status-hook-interval": "60s"})
        due = ca.CA_DAYS - CA_DUE / certificate.DAY
        juju.deploy(
            short_waits.pack(etcd_charm, CA_RENEW_DAYS=due, MAX_AGE=100), "etcd", num_units=3
        )
        cluster = Cluster(juju).wait_healthy(3, 600)
        cluster.credentials(tmp_path, "kube-apiserver")
        tls = TLSFiles(*(tmp_path / name for name in ("ca.crt", "client.crt", "client.key")))
        (folder := tmp_path / "plane").mkdir()
        with control_plane.running(folder, cluster.endpoints(), tls, controllers=False) as plane:
            started, written = set(cluster.everywhere(STARTED).values()), []
            maps = "/api/v1/namespaces/kube-system/configmaps"

            def write() -> None:
                for _ in range(10):
                    made = plane.request("POST", maps, {"metadata": {"generateName": "test-"}})
                    written.append(made["metadata"]["name"])
                    time.sleep(1)

            def all_restarted() -> bool:
                write()
                return started.isdisjoint(cluster.everywhere(STARTED).values())

            eventually(all_restarted, 2 * CA_DUE, every=0)
            cluster.wait_healthy(3)
            write()
            listed = {each["metadata"]["name"] for each in plane.request("GET", maps)["items"]}
        assert listed >= set(written)
        print(f"{len(written)} writes")
        loaded = certificate.validity(tls.ca.read_bytes())[1]
        for trusted in cluster.everywhere("cat /etc/etcd/tls/gateway/ca.pem").values():
            (renewed,) = certificate.split(trusted.encode())
            assert certificate.validity(renewed)[1] > loaded
        assert "believed" in cluster.run("list-client-certificates").results["certificates"]
        assert not cluster.failed_hooks()
