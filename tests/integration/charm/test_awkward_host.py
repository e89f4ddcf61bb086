"""On an awkward machine, the charm either works, or names the cause and a cure that works.

The tests build on each other. Mounts and firewalls change only inside the model's machines.
"""

import re
import shlex

import plain_etcd
import pytest
from cluster_under_test import ETCDCTL, Cluster, eventually

from support import short_waits

pytestmark = [pytest.mark.slow, pytest.mark.minijuju]

UNIT, DATA = "etcd/0", "/var/lib/etcd"
HARDEN = f"""
mkdir -p {DATA} /etc/etcd/tls/peer
mount -t tmpfs -o nosuid,nodev,noexec,size=2g,nr_inodes=1000 data {DATA}
mount -t tmpfs -o nodev,noexec,mode=750 programs /usr/local/lib
for at in /tmp /var/tmp /dev/shm; do mount -t tmpfs -o nosuid,nodev,noexec scratch $at; done
echo 'UMASK 077' >> /etc/login.defs

useradd --gid users --shell /bin/bash --home-dir {DATA} etcd
useradd --gid users etcd-worker
cp -rT /etc/skel {DATA}
chown -R etcd:users {DATA} /etc/etcd
chmod -R go= {DATA} /etc/etcd

nft 'add table inet deny; add chain inet deny in {{ type filter hook input priority 0; }}'
nft add rule inet deny in iif lo accept
nft add rule inet deny in ct state established,related accept
nft add rule inet deny in drop
systemd-run --unit squatter python3 -m http.server --directory /var/empty 2380
"""
DROP_LARGE_PACKETS = (
    "nft 'add table inet mtu; add chain inet mtu in { type filter hook input priority -1; };"
    " add rule inet mtu in iif eth0 meta length > 1450 drop'"
)


def add_machine(juju, script: str = "") -> str:
    """Add a machine that has nftables and sends packets as a real network carries them."""
    (machine,) = plain_etcd.add_machines(juju, 1)
    setup = "apt-get update -q; apt-get install -qy nftables; ip link set eth0 gso_max_segs 1"
    juju.ssh(machine, f"sudo sh -ec {shlex.quote(setup + script)}")
    return machine


def run_hook(cluster: Cluster, unit: str = UNIT) -> None:
    """Run `update-status` now instead of within five minutes."""
    cluster.juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit=unit, wait=600)


def await_blocked(cluster: Cluster, cause: str, unit: str = UNIT) -> str:
    """Wait until a unit is blocked for this cause, and return its message."""
    cluster.says(unit, cause, timeout=80)

    def message() -> str:
        status = cluster.units()[unit].workload_status
        return status.message if status.current == "blocked" and cause in status.message else ""

    print(found := eventually(message, 40))
    return found


def follow(cluster: Cluster, message: str, program: str) -> str:
    """Run the command for `program` that a message suggests, and return its output."""
    return cluster.shell(UNIT, re.findall(f"`(sudo {program} [^`]+)`", message)[0])


def assert_nothing_lost(cluster: Cluster, count: int) -> None:
    cluster.wait_healthy(count)
    assert {cluster.get("key", unit) for unit in cluster.units()} == {"value"}
    assert cluster.failed_hooks() == []


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit on a hardened machine, where it cannot start yet."""
    charm = short_waits.pack(etcd_charm, quorum_wait=20)
    juju.deploy(charm, "etcd", to=add_machine(juju, HARDEN))
    eventually(Cluster(juju).units)
    return Cluster(juju)


def test_first_start_names_each_obstacle(cluster: Cluster):
    follow(cluster, await_blocked(cluster, "mounted with noexec"), "mount")
    cluster.shell(UNIT, "touch -d '5 minutes ago' /run/etcd-charm/install-problem")
    run_hook(cluster)
    follow(cluster, await_blocked(cluster, "etcd cannot run: the user etcd cannot enter"), "chmod")
    assert ":2380" in await_blocked(cluster, "another program listens")
    cluster.shell(UNIT, "systemctl stop squatter")
    cluster.wait_healthy(1).put("key", "value")
    assert cluster.run("health").results["repairs"] == "none"  # It bootstrapped only once.
    owners = cluster.shell(UNIT, "stat -Lc %U:%G /etc/etcd /etc/etcd/tls/peer/key.pem")
    assert owners.split() == ["root:root", "root:etcd"]


def test_backup_and_restore_work_on_hardened_mounts(cluster: Cluster):
    cluster.juju.config("etcd", {"backup-remote": "/srv/backups", "backup-interval": "1d"})
    cluster.wait_healthy(1).run("create-backup", wait=300)
    cluster.run("verify-backup", wait=300)
    cluster.juju.config("etcd", reset="backup-remote")  # Later units could not share the folder.
    path = cluster.run("snapshot").results["snapshot"]["path"]
    cluster.put("key", "mistake")
    cluster.run("restore", path=path, wait=300)
    eventually(lambda: cluster.get("key") == "value")
    assert_nothing_lost(cluster, 1)


def test_read_only_disk_is_named(cluster: Cluster):
    remount = f"systemctl stop etcd etcd-keeper && mount -o remount,ro {DATA} && echo done"
    eventually(lambda: cluster.shell(UNIT, remount), 20)
    run_hook(cluster)
    message = await_blocked(cluster, f"{DATA} is read-only")
    summary = cluster.run("check-machine", duration="1s").results["summary"]
    follow(cluster, message, "mount")
    assert "Errno" not in message
    assert f"{DATA} is read-only" in summary
    assert_nothing_lost(cluster, 1)


def test_lack_of_inodes_is_named(cluster: Cluster):
    fill = f"mkdir {DATA}/clutter; cd {DATA}/clutter; seq 1000 | xargs touch 2>/dev/null"
    stop, start = "systemctl stop etcd etcd-keeper", "systemctl start --no-block etcd"
    cluster.shell(UNIT, f"{stop}; {fill}; {start}")
    message = await_blocked(cluster, "no free inodes")
    health = cluster.shell(UNIT, "etcd-admin health", ok=False)
    assert "clutter" in follow(cluster, message, "du")
    cluster.shell(UNIT, f"rm -r {DATA}/clutter")
    assert "is full" not in message
    assert "no free inodes" in health
    assert_nothing_lost(cluster, 1)


def test_new_unit_names_the_ports_that_a_firewall_blocks(cluster: Cluster):
    cluster.juju.add_unit("etcd", to=add_machine(cluster.juju))
    eventually(lambda: "etcd/1" in cluster.units())
    cluster.says("etcd/1", "allow TCP ports 2379 and 2380")
    cluster.shell(UNIT, "nft insert rule inet deny in tcp dport 2379 accept")
    await_blocked(cluster, "cannot connect to the peer port", "etcd/1")
    # A first start that is interrupted leaves these files, which must not count as data.
    leftover = f"{DATA}/current/etcd/member/wal.tmp"
    stamp = cluster.shell(UNIT, f"sed s/etcd-0/etcd-1/ {DATA}/current/stamp.json")
    plant = f"touch {leftover}/0-0.wal && echo {shlex.quote(stamp)} > {DATA}/current/stamp.json"
    cluster.juju.exec(f"mkdir -p {leftover} && {plant}", unit="etcd/1", wait=300)
    cluster.shell(UNIT, "nft insert rule inet deny in tcp dport 2380 accept")
    assert_nothing_lost(cluster, 2)
    assert not cluster.shell("etcd/1", f"ls {DATA}/kept").strip()


def test_unit_joins_during_a_rolling_restart(cluster: Cluster):
    cluster.juju.add_unit("etcd", to=add_machine(cluster.juju))
    cluster.juju.config("etcd", {"snapshot-count": 20000})
    assert_nothing_lost(cluster, 3)
    log = cluster.juju.debug_log().splitlines()
    assert not [line for line in log if "unit-etcd-2" in line and "Stopping etcd" in line]


def test_lost_large_packets_are_named(cluster: Cluster):
    leader = cluster.raft_leader()
    victim = next(unit for unit in ("etcd/2", "etcd/1") if unit != leader)
    process = cluster.shell(victim, "systemctl show --property=MainPID etcd")
    cluster.shell(victim, DROP_LARGE_PACKETS)
    cluster.shell(leader, f"seq 5000 | {ETCDCTL} --endpoints=https://127.0.0.1:2379 put large")
    print(cluster.says(victim, "Large packets are lost", timeout=80))
    found = cluster.run("check-machine", leader, duration="1s").results
    cluster.shell(victim, "ip link set eth0 mtu 1450")
    assert f"Large packets are lost between this unit and {victim}." in found["summary"]
    assert_nothing_lost(cluster, 3)
    assert cluster.shell(victim, "systemctl show --property=MainPID etcd") == process


def test_successful_joins_do_not_block_a_repair(cluster: Cluster):
    """The repair of the corrupt database is this unit's fourth join within an hour."""
    victim, wipe = "etcd/2", f"rm -r {DATA}/current"
    corrupt = f"dd if=/dev/urandom of={DATA}/current/etcd/member/snap/db count=64 conv=notrunc"

    def member_id() -> int:
        return cluster.status(victim)["header"]["member_id"]

    for damage in (wipe, wipe, corrupt):
        before = member_id()
        cluster.juju.exec(f"systemctl stop etcd && {damage}", unit=victim, wait=300)
        run_hook(cluster, victim)
        eventually(lambda before=before: member_id() != before, every=3)
        assert_nothing_lost(cluster, 3)


def test_other_python_is_named(cluster: Cluster):
    """The machines have only one Python, so the charm is made to look packed for another."""
    victim, packages = "etcd/2", "/var/lib/juju/agents/unit-etcd-2/charm/venv/lib"
    cluster.juju.exec(f"mv {packages}/python3.* {packages}/python3.9", unit=victim, wait=300)
    cluster.shell(victim, "systemctl restart etcd-keeper")
    run_hook(cluster, victim)
    message = await_blocked(cluster, "needs python3.9", victim)
    assert cluster.refusal("health", victim) == message
    assert message in cluster.shell(victim, "etcd-admin health", ok=False)
    eventually(lambda: message in cluster.shell(victim, "journalctl -u etcd-keeper -n 50"))
    assert cluster.serves(victim)
    assert cluster.failed_hooks() == []
    cluster.remove_dead(victim)
    assert cluster.wait_healthy(2).get("key") == "value"


def test_packaged_etcd_is_pointed_to_the_bundled_release(juju_model, etcd_charm):
    with juju_model() as juju:
        juju.deploy(etcd_charm, "etcd", config={"etcd-source": "package"})
        cluster = Cluster(juju).wait_healthy(1)
        cluster.put("key", "value")
        advice = cluster.run("health").results["advisories"]
        assert "attach" not in advice
        assert "`juju run etcd/leader upgrade`" in advice
        juju.config("etcd", {"etcd-source": "bundled"})
        eventually(lambda: "run" in cluster.run("upgrade").results, every=10)
        cluster.run("upgrade", confirm=True)
        eventually(lambda: f"{cluster.status(UNIT)['version']} is available" in advice, 300, 5)
        assert_nothing_lost(cluster, 1)
        assert advice != cluster.run("health").results.get("advisories")
