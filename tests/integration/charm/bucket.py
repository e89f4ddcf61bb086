"""Serve an S3 bucket from a machine in the model, and send an application's backups to it."""

import pathlib
import shutil
import sys

import jubilant
from cluster_under_test import eventually

ROOT = "/srv/s3"
PORT = 9000
FOLDER = f"{ROOT}/backups"
"""The directory on that machine that holds the bucket's objects as files."""
CONFIG = """\
[vault]
type = s3
provider = Other
access_key_id = ACCESSKEY
secret_access_key = SECRETKEY
endpoint = http://{address}:{port}
"""


def serve(juju: jubilant.Juju) -> tuple[str, str]:
    """Add a machine that serves the buckets `backups` and `copies`, and return its ID and address.

    The server stands in for an external service, so it runs at a lower priority than etcd.
    """
    assert not juju.status().machines, "serve the bucket before adding other machines"
    juju.cli("add-machine")
    (machine,) = eventually(
        lambda: [
            n for n, m in juju.status().machines.items() if m.juju_status.current == "started"
        ]
    )
    rclone = shutil.which("rclone", path=str(pathlib.Path(sys.executable).parent))
    juju.scp(rclone, f"{machine}:/tmp/rclone")
    juju.ssh(
        machine,
        f"sudo mkdir -p {FOLDER} {ROOT}/copies && sudo systemd-run --quiet --unit=s3 -p Nice=19 "
        "/tmp/rclone serve s3 "
        f"--auth-key ACCESSKEY,SECRETKEY --addr :{PORT} {ROOT}",
    )
    return machine, juju.status().machines[machine].dns_name


def use(juju: jubilant.Juju, address: str, app: str = "etcd", port: int = PORT) -> None:
    """Configure an application to store its backups in the bucket at this address."""
    config = CONFIG.format(address=address, port=port)
    secret = juju.add_secret(f"rclone-{app}-{port}", {"rclone-conf": config})
    juju.grant_secret(secret, app)
    juju.config(app, {"rclone-config": str(secret), "backup-remote": "vault:backups"})


def delete(juju: jubilant.Juju, name: str) -> None:
    """Delete an object of the bucket. The server caches its folders, so this goes through it."""
    juju.ssh(
        "0",
        "/tmp/rclone --s3-provider Other --s3-access-key-id ACCESSKEY --s3-secret-access-key "
        f"SECRETKEY --s3-endpoint http://127.0.0.1:{PORT} deletefile :s3:backups/{name}",
    )
