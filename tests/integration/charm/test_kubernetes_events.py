"""The guide for a second cluster that holds the events of a real Kubernetes API server."""

import pathlib

import jubilant
from cluster_under_test import Cluster, eventually, run_on_host
from reader import Shell, follow

from support import control_plane
from tls.pem_files import TLSFiles


def test_machine_can_be_checked_before_a_cluster_exists(
    juju: jubilant.Juju, etcd_charm: pathlib.Path
):
    juju.deploy(etcd_charm, "etcd", config={"take-over": "127.0.0.1:1"})
    cluster = Cluster(juju)
    juju.wait(lambda status: jubilant.all_blocked(status, "etcd"))
    assert int(cluster.run("check-machine", "etcd/0", duration=1).results["fsync"]["count"]) > 0
    juju.config("etcd", reset="take-over")
    cluster.wait_healthy(1)


def test_events_go_to_the_second_cluster(
    juju: jubilant.Juju,
    etcd_charm: pathlib.Path,
    easyrsa_charm: pathlib.Path,
    tmp_path: pathlib.Path,
):
    control_plane.install()
    main, events = Cluster(juju), Cluster(juju, "etcd-events")
    (tmp_path / "easyrsa.charm").symlink_to(easyrsa_charm)
    follow(
        "how-to/kubernetes.md",
        Shell(juju, tmp_path, etcd_charm),
        main,
        "Keep Kubernetes events in a separate cluster",
    )
    tls = TLSFiles(*(tmp_path / name for name in ("ca.crt", "client.crt", "client.key")))
    flags = [f"--cacert={tls.ca}", f"--cert={tls.cert}", f"--key={tls.key}"]

    def keys(cluster: Cluster, prefix: str):
        where = f"--endpoints={cluster.endpoints()[0]}"
        return run_on_host("etcdctl", where, *flags, "get", "--prefix", "--keys-only", prefix)

    eventually(
        lambda: not any(keys(each, "/").returncode for each in (main, events)), 300, every=5
    )
    override = f"--etcd-servers-overrides=/events#{';'.join(events.endpoints())}"
    folder = tmp_path / "plane"
    folder.mkdir()
    plane = control_plane.ControlPlane(folder)
    try:
        plane.start(main.endpoints(), tls, "secrets", controllers=False, flags=[override])
        event = {"metadata": {"name": "seen"}, "involvedObject": {"namespace": "default"}}
        plane.request("POST", "/api/v1/namespaces/default/events", event)
    finally:
        plane.stop()
    assert "/registry/events/default/seen" in keys(events, "/registry/").stdout
    assert "/registry/namespaces/default" in keys(main, "/registry/").stdout
    assert not keys(main, "/registry/events/").stdout.strip()
