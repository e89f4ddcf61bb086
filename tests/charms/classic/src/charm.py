"""A stand-in for the classic etcd charm. It bootstraps the units that it was deployed with."""

import json
import os
import pathlib
import subprocess

HOME = pathlib.Path("/var/snap/etcd")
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
    """Run etcdctl against this unit's member."""
    tls = ("--cacert=ca.crt", "--cert=server.crt", "--key=server.key")
    return run("./etcdctl", "--endpoints=https://127.0.0.1:2379", *tls, *words)


def start(addresses: dict[str, str], ca_bag: dict[str, str]) -> None:
    """Start this unit's member."""
    run("tar", "xzf", run("resource-get", "etcd"), "--strip-components=1")
    prefix, own = UNIT.replace("/", "_"), addresses[UNIT]
    (HOME / "ca.crt").write_text(ca_bag["ca"])
    (HOME / "server.crt").write_text(ca_bag[f"{prefix}.server.cert"])
    (HOME / "server.key").write_text(ca_bag[f"{prefix}.server.key"])
    initial = (f"{unit.replace('/', '')}=https://{at}:2380" for unit, at in addresses.items())
    tls = ("cert-file=server.crt", "key-file=server.key", "trusted-ca-file=ca.crt")
    run(
        *("systemd-run", "--quiet", "--unit=snap.etcd.etcd", f"--working-directory={HOME}"),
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
    """Remove this unit's member. As in the classic charm, this fails if it is already gone."""
    members = json.loads(etcdctl("member", "list", "-w", "json"))["members"]
    own = {member["name"]: member["ID"] for member in members}[UNIT.replace("/", "")]
    others = [m["clientURLs"][0] for m in members if m["ID"] != own]
    tls = ("--cacert=ca.crt", "--cert=server.crt", "--key=server.key")
    run("./etcdctl", f"--endpoints={others[0]}", *tls, "member", "remove", f"{own:x}")


def main() -> None:
    """Run one hook."""
    HOME.mkdir(parents=True, exist_ok=True)
    hook = os.environ["JUJU_DISPATCH_PATH"].rpartition("/")[2]
    if hook == "stop":
        unregister()
    if hook in ("stop", "remove") or hook.endswith(("-departed", "-broken")):
        return
    own = ask("network-get", "cluster")["ingress-addresses"][0]
    publish("cluster", address=own)
    name = UNIT.replace("/", "_")
    publish("certificates", common_name=own, sans=json.dumps([own, "127.0.0.1"]), unit_name=name)
    peers = {unit: bag["address"] for unit, bag in bags("cluster").items() if "address" in bag}
    addresses = dict(sorted({**peers, UNIT: own}.items()))
    ca_bag = next((b for b in bags("certificates").values() if f"{name}.server.cert" in b), None)
    if not (HOME / "started").exists():
        if ca_bag is None or len(addresses) < len(ask("goal-state")["units"]):
            run("status-set", "waiting", "Waiting for certificates and peers")
            return
        start(addresses, ca_bag)
        run("status-set", "active", "Running")
    if ca_bag is not None:
        publish(
            "db",
            connection_string=",".join(f"https://{at}:2379" for at in addresses.values()),
            client_ca=ca_bag["ca"],
            client_cert=ca_bag["client.cert"],
            client_key=ca_bag["client.key"],
        )


if __name__ == "__main__":
    main()
