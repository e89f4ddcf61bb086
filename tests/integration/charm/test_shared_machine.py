"""Sharing a machine with other applications or another etcd, and what a removed unit leaves."""

import pathlib
import shlex
from typing import TYPE_CHECKING

import jubilant
import pytest
from cluster_under_test import Cluster, eventually

if TYPE_CHECKING:
    from collections.abc import Callable

OURS = (
    "/etc/etcd /var/lib/etcd-charm /var/lib/etcd-keeper /run/etcd-charm/idle.json "
    "/usr/local/bin/etcd-admin /home/ubuntu/etcd_client_credentials.tar.gz "
    "/etc/systemd/system/etcd.service /etc/systemd/system/etcd-keeper.service "
    "/etc/systemd/system/etcd-failed.service /etc/systemd/system/etcd-orphaned.service "
    "/etc/systemd/system/etcd-orphaned.path "
    "/etc/systemd/system/etcd-wake.service /etc/systemd/system/etcd-wake.path"
)
SECRET = f"ls -d {OURS} 2>/dev/null; grep -rlI 'PRIVATE KEY' /etc /run /usr/local /home || true"
RUNS = "systemctl list-units --all --plain --no-legend 'etcd*' | awk '$3 == \"active\"'"
ENABLED = "systemctl list-unit-files --no-legend 'etcd*' | awk '$2 == \"enabled\"'"


@pytest.fixture(scope="module")
def machine(juju: jubilant.Juju, pack_charm: Callable[..., pathlib.Path], charms) -> str:
    """A machine that outlives etcd's units, because another application has a unit on it."""
    juju.deploy(pack_charm(charms / "probe"), "companion")
    juju.wait(lambda status: bool(placed(status, "companion")), timeout=120)
    return placed(juju.status(), "companion")


def placed(status: jubilant.Status, application: str) -> str:
    """Return the machine of an application's only unit, or "" if it has none yet."""
    if application not in status.apps:
        return ""
    return next((unit.machine for unit in status.apps[application].units.values()), "")


def run_on(juju: jubilant.Juju, machine: str, command: str) -> str:
    """Run a command as root on a machine, and return its output."""
    return juju.ssh(machine, f"sudo sh -c {shlex.quote(command)}").strip()


def deploy(juju: jubilant.Juju, charm: pathlib.Path, application: str, machine: str) -> Cluster:
    juju.deploy(charm, application, to=machine)
    return Cluster(juju, application)


@pytest.fixture
def first(juju: jubilant.Juju, etcd_charm: pathlib.Path, machine: str) -> Cluster:
    """A one-unit application on the shared machine, with one key."""
    if "etcd" in juju.status().apps:
        return Cluster(juju)
    made = deploy(juju, etcd_charm, "etcd", machine)
    made.wait_healthy(1)
    made.put("first", "there")
    return made


def remove(cluster: Cluster, *flags: str) -> None:
    """Remove the application, and wait until it is gone. Its machine stays."""
    if flags:
        cluster.juju.cli("remove-application", cluster.app, "--no-prompt", *flags)
    else:
        cluster.juju.remove_application(cluster.app)
    cluster.juju.wait(lambda status: cluster.app not in status.apps, timeout=180)


def blocked(cluster: Cluster, words: str) -> str:
    """Wait until the only unit is blocked with these words, and return its message."""

    def message(status: jubilant.Status) -> bool:
        shown = [unit.workload_status for unit in status.apps[cluster.app].units.values()]
        return any(s.current == "blocked" and words in s.message for s in shown)

    cluster.juju.wait(message, timeout=120)
    (unit,) = cluster.units().values()
    return unit.workload_status.message


def read(cluster: Cluster, key: str) -> str:
    """Return a key's value, or "" while a restore blocks client access."""
    try:
        return cluster.get(key)
    except AssertionError:
        return ""


def fingerprint(juju: jubilant.Juju, machine: str) -> str:
    """Return the hashes of etcd's files except its data, and the state of its services."""
    look = (
        "find /etc/etcd /usr/local/bin /etc/systemd/system /var/lib/etcd-charm -type f "
        "-exec sha256sum {} + | sort; readlink /etc/etcd/tls/*; "
        "systemctl show -P MainPID etcd etcd-keeper; systemctl is-enabled etcd etcd-keeper; "
        # The keeper creates these two folders when it takes its first local snapshot.
        "ls -I backup -I local-snapshots /var/lib/etcd; dpkg-query -l 'etcd*' rclone zstd | sort"
    )
    return run_on(juju, machine, look)


def test_second_etcd_application_on_same_machine_changes_nothing(
    juju: jubilant.Juju, etcd_charm: pathlib.Path, machine: str, first: Cluster
):
    before = fingerprint(juju, machine)
    second = deploy(juju, etcd_charm, "second", machine)
    message = blocked(second, "belongs to etcd/0")
    print(message)
    assert "juju add-unit second" in message
    assert "juju remove-unit second/0" in message
    refused = second.refusal("generate-client-certificates", "second/0")
    assert "Nothing was changed" in refused
    juju.config("second", {"port": 12379})
    juju.wait(lambda status: jubilant.all_agents_idle(status, "second"), timeout=60)
    assert fingerprint(juju, machine) == before
    remove(second)
    first.wait_healthy(1)
    assert fingerprint(juju, machine) == before
    assert first.get("first") == "there"


def reboot(juju: jubilant.Juju, machine: str) -> None:
    juju.cli("chaos", "reboot", machine)
    running = "systemctl is-system-running || true"
    eventually(lambda: run_on(juju, machine, running) in ("running", "degraded"), timeout=90)


def nothing_is_left(juju: jubilant.Juju, machine: str) -> None:
    """Assert that no service is running or enabled, and that no secret file remains."""
    assert run_on(juju, machine, RUNS) == ""
    assert run_on(juju, machine, ENABLED) == ""
    assert run_on(juju, machine, SECRET) == ""
    assert run_on(juju, machine, "pgrep -x etcd || true") == ""


@pytest.mark.minijuju
def test_removal_leaves_only_the_data(
    juju: jubilant.Juju, etcd_charm: pathlib.Path, machine: str, first: Cluster
):
    first.run("generate-client-certificates")
    remove(first)
    nothing_is_left(juju, machine)
    kept = run_on(juju, machine, "ls -d /var/lib/etcd-removed/*")
    assert "etcd-0" in kept
    assert kept in juju.cli("debug-log", "--replay", "--no-tail", "--include", "etcd/0")
    assert (
        run_on(juju, machine, f"test -f {kept}/current/etcd/member/snap/db && echo yes") == "yes"
    )
    assert run_on(juju, machine, "stat -c '%U %a' /var/lib/etcd-removed") == "root 700"
    reboot(juju, machine)
    nothing_is_left(juju, machine)
    second = deploy(juju, etcd_charm, "next", machine)
    second.wait_healthy(1)
    assert second.get("first") == ""
    restored = second.run(
        "restore",
        path=f"{kept}/current/etcd/member/snap/db",
        allow_missing_hash=True,
    )
    assert restored.results
    eventually(lambda: read(second, "first") == "there", timeout=120)
    second.wait_healthy(1)
    remove(second)
    nothing_is_left(juju, machine)


@pytest.mark.minijuju
@pytest.mark.parametrize("idle", [False, True], ids=["keeper runs", "keeper is dead"])
def test_forced_removal_leaves_only_the_data(
    juju: jubilant.Juju, etcd_charm: pathlib.Path, machine: str, idle: bool
):
    gone = deploy(juju, etcd_charm, "idle" if idle else "forced", machine)
    gone.wait_healthy(1)
    gone.put("first", "there")
    run_on(juju, machine, f"systemctl {'stop' if idle else 'is-active'} etcd-keeper")
    remove(gone, "--force", "--no-wait")
    secrets = f"ls -d {OURS} 2>/dev/null | grep -v etcd-charm; true"
    eventually(lambda: run_on(juju, machine, secrets) == "", timeout=60)
    eventually(lambda: run_on(juju, machine, RUNS + "; " + ENABLED) == "", timeout=30)
    assert run_on(juju, machine, "pgrep -x etcd || true") == ""
    reboot(juju, machine)
    assert run_on(juju, machine, RUNS + "; " + ENABLED + "; pgrep -x etcd || true") == ""
    assert run_on(juju, machine, "stat -c '%U %a' /var/lib/etcd") == "root 700"
    assert run_on(juju, machine, "ls /var/lib/etcd/current/etcd") == "member"
    before = run_on(juju, machine, "find /var/lib/etcd -type f | sort | xargs sha256sum")
    later = deploy(juju, etcd_charm, "again" if idle else "later", machine)
    message = blocked(later, "in model")
    print(message)
    assert before == run_on(juju, machine, "find /var/lib/etcd -type f | sort | xargs sha256sum")
    aside = message.partition("`sudo sh -c '")[2].partition("'`")[0]
    run_on(juju, machine, aside)
    juju.config(later.app, {"heartbeat-interval": 150})
    later.wait_healthy(1)
    assert later.get("first") == ""
    remove(later)
    nothing_is_left(juju, machine)


@pytest.mark.minijuju
def test_existing_etcd_is_left_running(
    juju: jubilant.Juju, etcd_charm: pathlib.Path, machine: str
):
    """The machine already runs etcd from the distribution's package."""
    run_on(juju, machine, "apt-get -qq update; apt-get -qq install etcd-server etcd-client")
    run_on(juju, machine, "rm -rf /var/lib/etcd; install -d -o etcd -g etcd /var/lib/etcd")
    run_on(juju, machine, "systemctl restart etcd.service && ETCDCTL_API=3 etcdctl put by hand")
    before = run_on(juju, machine, "systemctl show -P MainPID etcd")
    application = deploy(juju, etcd_charm, "beside", machine)
    message = blocked(application, "that the charm did not install")
    print(message)
    assert run_on(juju, machine, "ETCDCTL_API=3 etcdctl get by --print-value-only") == "hand"
    assert run_on(juju, machine, "systemctl show -P MainPID etcd") == before
    remove(application)
    assert run_on(juju, machine, "ETCDCTL_API=3 etcdctl get by --print-value-only") == "hand"
    assert run_on(juju, machine, "systemctl show -P MainPID etcd") == before
    application = deploy(juju, etcd_charm, "following", machine)
    message = blocked(application, "that the charm did not install")
    run_on(juju, machine, message.partition("`sudo sh -c '")[2].partition("'`")[0])
    juju.config("following", {"heartbeat-interval": 150})
    application.wait_healthy(1)
    path = message.partition("path=")[2].partition(" ")[0]
    moved = message.partition(" copy the folder ")[2].partition(" ")[0]
    run_on(juju, machine, f"cp -r {moved} {path}")
    application.run("restore", path=path)
    eventually(lambda: read(application, "by") == "hand", timeout=120)


@pytest.mark.minijuju
def test_certificates_of_removed_unit_are_revoked(juju: jubilant.Juju, etcd_charm: pathlib.Path):
    """The unit's keys are copied before it is removed."""
    juju.deploy(etcd_charm, "revoking", num_units=2)
    cluster = Cluster(juju, "revoking")
    cluster.wait_healthy(2)
    stays = cluster.leader()
    leaves = next(unit for unit in cluster.units() if unit != stays)
    copied = cluster.shell(leaves, "tar -C /etc/etcd -czh tls | base64 -w0").strip()
    cluster.shell(
        stays, f"mkdir /root/stolen && echo {copied} | base64 -d | tar -C /root/stolen -xz"
    )
    pid = cluster.shell(stays, "systemctl show -P MainPID etcd")

    def accepted(name: str) -> bool:
        """Return whether the client port accepts a copied key. The peer port also checks IPs."""
        at = f"/root/stolen/tls/{name}"
        url = f"https://{cluster.address(stays)}:2379/version"
        output = cluster.shell(
            stays,
            f"curl -s --http1.1 --cert {at}/cert.pem --key {at}/key.pem -k {url} || true",
        )
        return "etcdserver" in output

    assert accepted("client")
    assert accepted("server")
    juju.remove_unit(leaves)
    cluster.wait_healthy(1)
    eventually(lambda: not accepted("client"), timeout=120)
    assert not accepted("server")
    cluster.put("still", "there")
    assert cluster.shell(stays, "systemctl show -P MainPID etcd") == pid
    juju.add_unit("revoking")
    cluster.wait_healthy(2)
