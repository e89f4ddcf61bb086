"""A member that is hidden for its defragmentation, as new connections see it.

The tests are the steps of one scenario on one cluster, and must run in this order.
"""

import os
import time

import long_copy
import pytest
import released_charms
from cluster_under_test import ETCDCTL, TLS, Cluster, eventually
from long_copy import PID, SIGNAL_KEEPER

from cluster.maintenance import blocking
from etcd.client.api import Client
from etcd.server import hiding
from tls import pem_files

pytestmark = pytest.mark.slow
MIB = 1 << 20
WITH_CERTIFICATE = "68350faf"  # 1.2.0, which hid a member behind its peer certificate
NAME = "etcd.example.com"
CURL = f"curl -sS -m 20 --cacert {TLS}/ca.pem --cert {TLS}/cert.pem --key {TLS}/key.pem"


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, tmp_path_factory) -> Cluster:
    """Three units of the earlier release, with a database that is large enough to be hidden."""
    options = {"auto-defrag": False, "local-snapshot-interval": "off", "client-address": NAME}
    old = released_charms.pack(WITH_CERTIFICATE, etcd_charm)
    juju.deploy(old, "etcd", num_units=3, config=options)
    made = Cluster(juju).wait_healthy(3)
    where = next(made.credentials(tmp_path_factory.mktemp("client")).rglob("ca.crt")).parent
    tls = pem_files.TLSFiles(where / "ca.crt", where / "client.crt", where / "client.key")
    with Client(made.endpoints(), tls, timeout=60) as client:
        for number in range(blocking.SMALL_DATABASE // MIB + 8):
            client.put(f"live/{number}", os.urandom(MIB))
    return made


@pytest.fixture
def followers(cluster: Cluster):
    """Yield the raft followers' units. Afterwards, print the logs for a failed test."""
    cluster.wait_healthy(3)
    yield sorted(set(cluster.units()) - {cluster.raft_leader()})
    command = "journalctl -u etcd-keeper -u hold-snapshot -u 'run-*' -n 25 --no-pager"
    for unit, log in cluster.everywhere(command).items():
        print(unit, log, sep="\n")


def is_refused(cluster: Cluster, unit: str, other: str) -> bool:
    connect = f"timeout 10 bash -c 'exec 3<>/dev/tcp/{cluster.address(unit)}/2379'"
    return "Connection refused" in cluster.shell(other, connect, ok=False)


def await_return(cluster: Cluster, unit: str, other: str, timeout: float = 60) -> None:
    (url,) = cluster.endpoints(unit)
    eventually(lambda: cluster.etcdctl(other, "get live/0 --keys-only", endpoints=url), timeout)


def test_refresh_takes_over_a_hidden_member(cluster: Cluster, followers, etcd_charm):
    unit, other = followers
    with long_copy.running(cluster, unit):
        pid = cluster.shell(unit, PID).strip()
        group = cluster.shell(unit, "systemctl show etcd -p ControlGroup --value").strip()
        helpers = f"grep -vx {pid} /sys/fs/cgroup{group}/cgroup.procs"
        cluster.shell(unit, f"kill -KILL $({helpers})")
        released_charms.start_refresh(cluster, etcd_charm)
        log = "journalctl -u etcd-keeper"
        eventually(lambda: "still hidden" in cluster.shell(unit, log), timeout=240)
        assert is_refused(cluster, unit, other)
    await_return(cluster, unit, other)
    cluster.wait_healthy(3)
    assert cluster.shell(unit, PID).strip() == pid and cluster.failed_hooks() == []
    leftovers = (
        "find /etc/systemd/system /run/etcd-charm -name '*defrag*' -o -name hide; "
        "systemctl list-units --all --no-legend 'etcd-defrag*'; nft list tables"
    )
    assert set(cluster.everywhere(leftovers).values()) == {""}
    # That service would flush every other program's rules.
    assert "disabled" in cluster.shell(unit, "systemctl is-enabled nftables", ok=False)


def test_new_client_connects_through_a_name_of_all_members(cluster: Cluster, followers):
    unit, other = followers
    members = sorted(cluster.units(), key=lambda each: each != unit)
    hosts = "".join(f"{cluster.address(each)} {NAME}\n" for each in members)
    cluster.everywhere(f"printf '{hosts}' >> /etc/hosts")
    timed = (
        f"began=$(date +%s%N); {ETCDCTL} --endpoints=https://{NAME}:2379 put new client "
        ">/dev/null && echo $((($(date +%s%N) - began) / 1000000))"
    )
    with long_copy.running(cluster, unit):
        assert is_refused(cluster, unit, other)
        milliseconds = [int(cluster.shell(each, timed)) for each in (other, unit) * 3]
        print("New clients took", milliseconds, "ms")
        assert max(milliseconds) < 2000
    await_return(cluster, unit, other)
    gateway = f'{CURL} -d \'{{"key": "bmV3"}}\' {cluster.endpoints(unit)[0]}/v3/kv/range'
    assert "kvs" in cluster.shell(other, gateway)


def test_restarted_keeper_hides_the_member_until_its_copy_ends(cluster: Cluster, followers):
    unit, other = followers
    with long_copy.running(cluster, unit):
        cluster.shell(unit, f"{SIGNAL_KEEPER} KILL")
        time.sleep(hiding.TTL + 5)
        assert is_refused(cluster, unit, other)
    await_return(cluster, unit, other)
    assert not cluster.shell(unit, "nft list tables").strip()


def test_member_stays_hidden_if_the_ruleset_is_flushed(cluster: Cluster, followers):
    unit, other = followers
    connect = f"bash -c 'exec 3<>/dev/tcp/{cluster.address(unit)}/2379'"
    with long_copy.running(cluster, unit):
        assert "refused" in cluster.shell(unit, f"nft flush ruleset && {connect}", ok=False)
        assert "set " not in cluster.shell(unit, "nft list sets")
    await_return(cluster, unit, other)
    assert not cluster.shell(unit, "nft list tables").strip()


def test_member_returns_without_its_keeper(cluster: Cluster, followers):
    unit, other = followers
    override = "/run/systemd/system/etcd-keeper.service.d"
    with long_copy.running(cluster, unit):
        never_starts = f"printf '[Service]\\nExecStartPre=false\\n' > {override}/dead.conf"
        cluster.shell(unit, f"mkdir {override}; {never_starts}; systemctl daemon-reload")
        cluster.shell(unit, f"{SIGNAL_KEEPER} KILL")
        killed = time.monotonic()
    await_return(cluster, unit, other, hiding.TTL)
    print(f"The member returned after {time.monotonic() - killed:.0f} s")
    assert hiding.TABLE in cluster.shell(unit, "nft list tables")  # No process removed the rule.
    cluster.shell(
        unit, f"rm -r {override}; systemctl daemon-reload; systemctl restart etcd-keeper"
    )
    eventually(lambda: not cluster.shell(unit, "nft list tables").strip())


def test_machine_without_nftables_falls_back_and_says_so(cluster: Cluster, followers):
    unit = followers[0]
    pid = cluster.shell(unit, f"mv /usr/sbin/nft /root/; {PID}")
    try:
        results = cluster.run("defrag", wait=600, member=unit.replace("/", "-")).results
    finally:
        cluster.shell(unit, "mv /root/nft /usr/sbin/")
    assert hiding.PACKAGE in results["warning"] and cluster.shell(unit, PID) == pid


def test_leadership_is_handed_over_with_authentication_on(cluster: Cluster, followers):
    unit, other = followers
    cluster.juju.config(cluster.app, {"authentication": True})
    eventually(lambda: "Status: true" in cluster.etcdctl(other, "auth status"), timeout=300)
    cluster.wait_healthy(3)
    member = cluster.status(unit)["header"]["member_id"]
    with long_copy.running(cluster, unit):
        pid, term = cluster.shell(unit, PID), cluster.status(other)["raftTerm"]
        others = ",".join(cluster.endpoints(*set(cluster.units()) - {unit}))
        cluster.etcdctl(other, f"move-leader {member:x}", endpoints=others, ok=False)
        eventually(lambda: cluster.status(other)["raftTerm"] >= term + 2, timeout=20)
        assert cluster.status(other)["leader"] != member
    await_return(cluster, unit, other)
    assert cluster.shell(unit, PID) == pid  # The copy was not abandoned.
