"""A refresh to the same etcd version, built with a later Go, fails no request."""

import pathlib

import pytest
import released_charms
import releases
from benchmarks.support import go_client
from cluster_under_test import Cluster, eventually

from tls.pem_files import TLSFiles

pytestmark = pytest.mark.alone

BUILT_WITH_GO_1_26 = "1ae645d2"
GO_VERSION = "/proc/$(systemctl show etcd -p MainPID --value)/exe --version | grep ^Go.Version"


def test_refresh_to_rebuilt_binary_fails_no_request(juju, etcd_charm, tmp_path: pathlib.Path):
    go_client.build()
    old = released_charms.pack(BUILT_WITH_GO_1_26, etcd_charm, own_build=True)
    juju.deploy(old, "etcd", num_units=3)
    cluster = Cluster(juju).wait_healthy(3, 900)
    assert all("go1.26" in each for each in cluster.everywhere(GO_VERSION).values())
    folder = cluster.credentials(tmp_path)
    tls = TLSFiles(*(folder / name for name in ("ca.crt", "client.crt", "client.key")))

    def runs_new_build() -> bool:
        found = cluster.everywhere(f"{GO_VERSION} || true").values()
        return all(f"go{releases.GO}" in each for each in found)

    def refresh() -> None:
        released_charms.start_refresh(cluster, etcd_charm, 600)
        eventually(runs_new_build, timeout=900, every=5)
        cluster.wait_healthy(3, 600)

    load = go_client.Load(writes=20, reads=20, watchers=5)
    with go_client.running(load, cluster.endpoints(), tls) as client:
        report = client.observe(refresh)
    print(report)
    assert report.requests > 1000
    assert (report.other_errors, report.lost_leases, report.lost_events) == ([], 0, 0)
    released_charms.check_refreshed(cluster)
