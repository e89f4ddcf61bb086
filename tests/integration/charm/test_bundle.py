"""The bundle with the overlay for backups, used with the classic charm's options and scripts.

test_stable_address.py deploys the other overlay.
"""

import hashlib
import pathlib
import shutil
import sys

import bundles
import yaml
from cluster_under_test import Cluster, eventually
from stored_backups import assert_encrypted

ISSUER = "openssl x509 -noout -issuer -in /etc/etcd/tls/{}/cert.pem"
CLIENT = "kubernetes-control-plane"
CLASSIC_OPTIONS = {
    "channel": "3.4/stable",
    "port": 2379,
    "management_port": 2390,
    "heartbeat_interval": 100,
    "election_timeout": 2000,
    "snapshot_count": "auto",
}
"""The channel of the Charmed Kubernetes bundle, two tuned values, and the other defaults."""


def test_bundle_takes_backups_and_serves_classic_users(juju, etcd_charm, tmp_path):
    """The Charmed Kubernetes and OpenStack bundles also relate `certificates` and `db`."""
    rclone = shutil.which("rclone", path=str(pathlib.Path(sys.executable).parent))
    store = {"charm": bundles.pack("s3", tmp_path), "resources": {"rclone": rclone}}
    applications = {
        "etcd": {"charm": str(etcd_charm), "num_units": 1, "options": CLASSIC_OPTIONS},
        "s3-integrator": {**store, "to": ["easyrsa/0"]},
        CLIENT: {"charm": bundles.pack("consumer", tmp_path), "num_units": 1, "to": ["easyrsa/0"]},
    }
    secret = juju.add_secret("etcd-passphrase", {"passphrase": "a long pass phrase"})
    (tmp_path / "passphrase-secret.txt").write_text(str(secret))
    bundles.deploy(juju, tmp_path, "backups.yaml", applications, [["etcd:db", f"{CLIENT}:db"]])
    juju.grant_secret(secret, "etcd")
    cluster = Cluster(juju).wait_healthy(1)
    own_ca = cluster.shell("etcd/0", ISSUER.format("client"))
    eventually(lambda: cluster.shell("etcd/0", ISSUER.format("server")) != own_ca, timeout=300)
    listing = "etcd-admin backup list -o json"
    eventually(lambda: '"id"' in cluster.shell("etcd/0", listing, ok=False), every=5)
    assert cluster.shell("s3-integrator/0", "find /srv/s3/data/etcd-backups -name '*.db*.bin'")
    assert_encrypted(cluster, "/srv/s3/data/etcd-backups", "s3-integrator/0")
    assert juju.config("etcd")["archive"] is True
    Cluster(juju, CLIENT).says(f"{CLIENT}/0", "Using the settings of etcd/0")

    cluster.wait_healthy(1)
    check_juju_backup_all(cluster, tmp_path)
    check_classic_phrases(cluster)
    check_classic_options(cluster)
    assert cluster.failed_hooks() == []


def check_juju_backup_all(cluster: Cluster, folder: pathlib.Path) -> None:
    """Make the four calls of juju-backup-all, which logs in as the user ubuntu."""
    target, copy = "/home/ubuntu/etcd-snapshots", folder / "downloaded"
    cluster.juju.ssh("etcd/0", f"mkdir -p {target}")
    saved = cluster.run("snapshot", target=target).results["snapshot"]
    cluster.juju.scp(f"etcd/0:{saved['path']}", str(copy))
    cluster.juju.ssh("etcd/0", f"sudo rm {saved['path']}")
    assert hashlib.sha256(copy.read_bytes()).hexdigest() == saved["sha256"]
    assert saved["version"] == cluster.status("etcd/0")["version"]


def check_classic_phrases(cluster: Cluster) -> None:
    def output(action: str, **params: object) -> str:
        return cluster.run(action, **params).results["output"]

    assert output("health") == "cluster is healthy"
    for form in (str, int):
        cluster.put("key", "value")
        revision = cluster.status("etcd/0")["header"]["revision"]
        assert output("compact", revision=form(revision)) == f"compacted revision {revision}"
    assert "Finished defragmenting" in output("defrag")
    assert output("alarm-disarm") == "0 alarms disarmed"
    assert output("alarm-list") == ""


def check_classic_options(cluster: Cluster) -> None:
    (member,) = cluster.members("etcd/0")["members"]
    assert member["peerURLs"][0].endswith(":2390")
    written = yaml.safe_load(cluster.shell("etcd/0", "cat /etc/etcd/etcd.conf.yaml"))
    assert written["election-timeout"] == 2000
    health = cluster.run("health").results
    assert not health["version"].startswith("3.4.")
    assert "3.4/stable" in health["channel-advice"]

    # A conflict, a move to the other name, and the channel of OpenStack's bundle restart nothing.
    process = "systemctl show etcd --property=MainPID"
    before = cluster.shell("etcd/0", process)
    cluster.juju.config("etcd", {"election-timeout": 3000})
    cluster.says("etcd/0", "election_timeout=2000 conflicts with election-timeout=3000")
    moved = {"election-timeout": 2000, "election_timeout": 1000, "channel": "3.1/stable"}
    cluster.juju.config("etcd", moved)
    assert cluster.wait_healthy(1).shell("etcd/0", process) == before
