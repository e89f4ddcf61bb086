"""Drive the test charms that use etcd through a client relation."""

import pathlib

import requirers
from cluster_under_test import Cluster, eventually

from tls import certificate
from tls.ca import CA, Usage

ROOT = pathlib.Path(__file__).parents[3]
CHARMS = ROOT / "tests" / "support" / "charms"

APPLICATION_CA = CA.create("CA of the applications")
DB_ETCDCTL = """#!/bin/sh
cd /var/lib/consumer/settings
exec etcdctl --cacert=ca.pem --cert=cert.pem --key=key.pem --endpoints="$MEMBER" "$@"
"""


def new_certificate(name: str) -> dict[str, str]:
    """Return a requirer's options for a new certificate, from a CA that etcd does not know."""
    pair = APPLICATION_CA.sign(name, (), Usage.CLIENT)
    return {"certificate": pair.cert.decode(), "key": pair.key.decode()}


def install(cluster: Cluster, app: str, name: str, script: str) -> None:
    path = f"/var/lib/{app}/{name}"
    cluster.shell(f"{app}/0", f"cat > {path} <<'END'\n{script}END\nchmod +x {path}")


def await_status(cluster: Cluster, app: str, current: str, start: str = "") -> None:
    def reached(status) -> bool:
        workload = status.apps[app].units[f"{app}/0"].workload_status
        return workload.current == current and workload.message.startswith(start)

    def failed(status) -> bool:
        return any(unit.is_error for each in status.apps.values() for unit in each.units.values())

    cluster.juju.wait(reached, error=failed, delay=2, successes=1, timeout=100)


def await_in_use(cluster: Cluster, app: str, user: str, options: dict[str, str]) -> None:
    """Wait until a requirer has switched to the certificate in `options`."""
    fingerprint = certificate.fingerprint(options["certificate"].encode())
    await_status(cluster, app, "active", f"{user} {fingerprint[:8]}")


def etcdctl(cluster: Cluster, app: str, command: str, member: str = "") -> str:
    """Run etcdctl with an application's credentials, and return its output or its error."""
    script = f"MEMBER={member} /var/lib/{app}/etcdctl {command} 2>&1"
    return cluster.shell(f"{app}/0", script, ok=False).strip()


def listed(cluster: Cluster, kind: str) -> set[str]:
    return set(cluster.etcdctl("etcd/0", f"{kind} list").split())


def await_access(cluster: Cluster, app: str, *, expected: bool) -> None:
    (member,) = cluster.endpoints()
    put = f"put /{app}/key value"
    eventually(
        lambda: (requirers.etcdctl(cluster, app, put, member) == "OK") is expected, 300, every=5
    )
