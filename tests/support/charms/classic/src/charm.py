"""A stand-in for the classic etcd charm. It bootstraps the units that it was deployed with."""

import json
import os
import pathlib
import re
import subprocess
import time

HOME = pathlib.Path("/var/snap/etcd")
SERVICE = "snap.etcd.etcd"
UNIT = os.environ["JUJU_UNIT_NAME"]


def run(*argv: str) -> str:
    """Run a command, and return its output."""
    return subprocess.check_output(argv, text=True, timeout=120, cwd=HOME).strip()


def ask(*argv: str):
    """Run a hook tool, and return its parsed output."""
    return json.loads(run(argv[0], "--format=json", *argv[1:]))


def bags(endpoint: str) -> dict[str, dict[str, str]]:
    """Return the databag of each remote unit."""
    return {
        unit: ask("relation-get", "-r", relation, "-", unit)
        for relation in ask("relation-ids", endpoint)
        for unit in ask("relation-list", "-r", relation)
    }


def publish(endpoint: str, **values: str) -> None:
    """Set values in this unit's databag, on every relation of an endpoint."""
    for relation in ask("relation-ids", endpoint):
        run("relation-set", "-r", relation, *(f"{key}={text}" for key, text in values.items()))


def etcdctl(*words: str) -> str:
    """Run etcdctl with the etcd 2 API. Return its output, or "" if it fails.

    etcdctl reads the member list from this unit, and then sends its request to a random member.
    """
    tls = ("--ca-file=ca.crt", "--cert-file=server.crt", "--key-file=server.key")
    local = "--endpoints=https://127.0.0.1:2379"
    try:
        return run("env", "ETCDCTL_API=2", "./etcdctl", local, *tls, *words)
    except subprocess.CalledProcessError:
        return ""


def write_certificates(ca_bag: dict[str, str]) -> bool:
    """Write the files from EasyRSA, and return whether the certificate is new."""
    prefix, cert = UNIT.replace("/", "_"), HOME / "server.crt"
    if cert.exists() and cert.read_text() == ca_bag[f"{prefix}.server.cert"]:
        return False
    (HOME / "ca.crt").write_text(ca_bag["ca"])
    (HOME / "server.key").write_text(ca_bag[f"{prefix}.server.key"])
    cert.write_text(ca_bag[f"{prefix}.server.cert"])
    return True


def start(addresses: dict[str, str]) -> None:
    """Start this unit's member."""
    run("tar", "xzf", run("resource-get", "etcd"), "--strip-components=1")
    own = addresses[UNIT]
    initial = (f"{unit.replace('/', '')}=https://{at}:2380" for unit, at in addresses.items())
    tls = ("cert-file=server.crt", "key-file=server.key", "trusted-ca-file=ca.crt")
    run(
        *("systemd-run", "--quiet", f"--unit={SERVICE}", f"--working-directory={HOME}"),
        *("--property=Restart=always", "--property=RestartSec=10"),
        *(f"{HOME}/etcd", f"--name={UNIT.replace('/', '')}", "--data-dir=data", "--enable-v2"),
        f"--initial-cluster={','.join(initial)}",
        "--listen-client-urls=https://0.0.0.0:2379",
        f"--advertise-client-urls=https://{own}:2379",
        "--listen-peer-urls=https://0.0.0.0:2380",
        f"--initial-advertise-peer-urls=https://{own}:2380",
        *(f"--{port}{flag}" for port in ("", "peer-") for flag in (*tls, "client-cert-auth")),
    )
    (HOME / "started").touch()


def unregister() -> None:
    """Try ten times to remove this unit's member, and then leave without it being removed.

    The hook fails if the member list cannot be read, or if the member is already gone.
    """
    listed = re.findall(r"^(\w+): name=(\S+)", etcdctl("member", "list"), re.MULTILINE)
    own = {name: member_id for member_id, name in listed}[UNIT.replace("/", "")]
    for _ in range(10):
        if etcdctl("member", "remove", own):
            return
        time.sleep(1)


def report_health() -> None:
    """Set the status. The health check adds an etcd 2 request to the raft log."""
    health = "Healthy" if etcdctl("cluster-health") else "UnHealthy"
    count = len(etcdctl("member", "list").splitlines())
    health = health if count else "Errored"
    message = f"{health} with {count} known {'peer' if count == 1 else 'peers'}"
    run("status-set", "active" if health == "Healthy" else "blocked", message)


def reconcile() -> None:
    """Request a certificate, start or restart etcd with it, and serve the clients."""
    own = ask("network-get", "cluster")["ingress-addresses"][0]
    publish("cluster", address=own)
    peers = {unit: bag["address"] for unit, bag in bags("cluster").items() if "address" in bag}
    addresses = dict(sorted({**peers, UNIT: own}.items()))
    started = (HOME / "started").exists()
    if not started and len(addresses) < len(ask("goal-state")["units"]):
        return
    name, sans = UNIT.replace("/", "_"), json.dumps(sorted([*addresses.values(), "127.0.0.1"]))
    publish("certificates", common_name=own, sans=sans, unit_name=name)
    ca_bag = next((b for b in bags("certificates").values() if f"{name}.server.cert" in b), None)
    if ca_bag is None:
        return
    renewed = write_certificates(ca_bag)
    if not started:
        start(addresses)
    elif renewed:
        run("systemctl", "restart", SERVICE)  # Other units may be restarting too.
    publish(
        "db",
        connection_string=",".join(f"https://{at}:2379" for at in addresses.values()),
        client_ca=ca_bag["ca"],
        client_cert=ca_bag["client.cert"],
        client_key=ca_bag["client.key"],
    )


def main() -> None:
    """Run one hook."""
    HOME.mkdir(parents=True, exist_ok=True)
    hook = os.environ["JUJU_DISPATCH_PATH"].rpartition("/")[2]
    if hook == "stop":
        unregister()
    elif hook != "remove" and not hook.endswith("-broken"):
        reconcile()
    if (HOME / "started").exists():
        report_health()
    else:
        run("status-set", "waiting", "Waiting for certificates and peers")


if __name__ == "__main__":
    main()
