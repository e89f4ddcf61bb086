"""`http-port` with the distribution's etcd, which ignores the CRL on a port for gRPC alone."""

import behind_haproxy
from cluster_under_test import Cluster, eventually
from http_port import HTTP_PORT, PORT, accepts, list_urls, serves_http


def test_old_etcd_splits_its_ports_only_after_an_upgrade(juju, etcd_charm, tmp_path):
    config = {"etcd-source": "package", "http-port": HTTP_PORT}
    juju.deploy(etcd_charm, "etcd", config=config)
    cluster = Cluster(juju).wait_healthy(1)
    unit = cluster.leader()
    assert serves_http(cluster, unit, PORT) and serves_http(cluster, unit, HTTP_PORT)
    assert "http-port has no effect" in cluster.run("health").results["advisories"]
    tls = behind_haproxy.tls_files(cluster.credentials(tmp_path, "stolen"))
    urls = [*list_urls(cluster, PORT), *list_urls(cluster, HTTP_PORT)]
    assert all(accepts(url, tls) for url in urls)
    cluster.revoke("stolen")
    assert not any(accepts(url, tls) for url in urls)

    juju.config("etcd", {"etcd-source": "bundled", "upgrade-policy": "minor"})
    eventually(lambda: cluster.run("upgrade", confirm=True), 120, 5)
    eventually(
        lambda: serves_http(cluster, unit, HTTP_PORT) > serves_http(cluster, unit, PORT), 300
    )
    eventually(lambda: not any(accepts(url, tls) for url in urls))
