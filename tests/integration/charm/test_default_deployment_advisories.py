"""The idle options and faults of a new deployment are named in the status and in `health`."""

import json

import pytest
import snapshots
from cluster_under_test import ETCDCTL, Cluster, eventually

UNIT = "etcd/0"
HEALTHY = "Healthy with 1 known peers"
LIMIT = "/etc/systemd/system/etcd.service.d/limit.conf"
METRICS = "curl --silent --cacert /etc/etcd/tls/client/ca.pem https://127.0.0.1:2381/metrics"
# Prints the KiB of memory that the machine's processes use and the kernel cannot reclaim.
SAMPLE_MEMORY = """cat /proc/[0-9]*/smaps_rollup 2>/dev/null |
awk '/^Pss_(Anon|Shmem):/ { sum += $2 } END { print sum }'"""


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm) -> Cluster:
    """One unit with the default options."""
    juju.deploy(etcd_charm, "etcd")
    return Cluster(juju).wait_healthy(1)


def await_plain_status(cluster: Cluster) -> None:
    eventually(lambda: cluster.units()[UNIT].workload_status.message == HEALTHY)


def read_summary(cluster: Cluster) -> list[str]:
    summary = cluster.run("health", UNIT).results["summary"]
    print(summary)
    return summary.splitlines()


def test_default_deployment_has_nothing_to_say(cluster):
    snapshots.await_count(cluster, UNIT)
    await_plain_status(cluster)
    lines = read_summary(cluster)
    assert len(lines) <= 8 and not any("Backups are off" in line for line in lines)
    table = cluster.run("certificates").results["certificates"]
    print(table)
    assert max(map(len, table.splitlines())) <= 120
    assert "of memory" in cluster.run("check-machine", duration="1s").results["memory"]


def test_option_without_effect_is_named(cluster):
    cluster.juju.config("etcd", {"archive-retention": "30d"})
    print(cluster.says(UNIT, "; archive-retention has no effect"))
    assert any("archive-retention has no effect" in line for line in read_summary(cluster))
    cluster.juju.config("etcd", reset="archive-retention")
    await_plain_status(cluster)


def test_backup_verification_and_restore_need_less_than_a_gibibyte(cluster):
    put = f"head -c 1000000 /dev/urandom | {ETCDCTL} --endpoints=https://127.0.0.1:2379 put big/$n"
    cluster.shell(UNIT, f"for n in $(seq 80); do {put}; done; mkdir -p /srv/backups")
    cluster.shell(
        UNIT, f"cat >/root/sample <<'END'\nwhile sleep 0.3; do {SAMPLE_MEMORY}; done\nEND"
    )
    cluster.shell(UNIT, "systemd-run --unit=sampler sh -c 'sh /root/sample >/root/samples'")
    cluster.juju.config("etcd", {"backup-remote": "/srv/backups"})
    eventually(lambda: cluster.shell(UNIT, "find /srv/backups -name '2*.json'").strip(), every=3)
    cluster.put("key", "before")
    backup = cluster.run("create-backup", wait=600).results["backup"]["id"]
    cluster.run("verify-backup", wait=600, backup_id=backup)
    cluster.put("key", "after")
    snapshots.restore_and_expect(cluster, "key", "before", backup_id=backup)
    samples = cluster.shell(UNIT, "systemctl stop sampler; cat /root/samples").split()
    peak = max(map(int, samples)) >> 10
    print(f"At most {peak} MiB in {len(samples)} samples")
    assert peak < 1024
    cluster.juju.config("etcd", reset="backup-remote")
    await_plain_status(cluster)  # The restore killed etcd, but that was no crash.


def test_machine_that_is_too_small_for_its_database_is_told(cluster):
    # LXD shows a container its limit in the same way.
    cluster.shell(
        UNIT,
        "sed 's/^MemTotal:.*/MemTotal: 131072 kB/' /proc/meminfo >/root/meminfo; "
        "mount --bind /root/meminfo /proc/meminfo",
    )
    try:
        assert read_summary(cluster)[1].startswith("attention: only 128 MiB of memory")
        assert "Give the machine" in cluster.run("check-machine", duration="1s").results["summary"]
    finally:
        cluster.shell(UNIT, "umount /proc/meminfo")


def test_crashes_stay_visible_with_their_cause(cluster):
    cluster.shell(
        UNIT,
        f"mkdir -p $(dirname {LIMIT}); printf '[Service]\\nLimitDATA=700M\\n' >{LIMIT}; "
        "systemctl daemon-reload; systemctl restart etcd",
    )
    read = f"{ETCDCTL} --endpoints=https://127.0.0.1:2379 get --prefix big/ >/dev/null 2>&1"
    cluster.shell(UNIT, f"for n in $(seq 8); do {read} & done; wait")
    print(cluster.says(UNIT, "in the last day: it ran out of memory"))
    cluster.wait_healthy(1)
    assert "etcd crashed" in cluster.units()[UNIT].workload_status.message
    assert "more memory" in read_summary(cluster)[1]
    checked = cluster.run("check-machine", duration="1s").results
    assert checked["ok"] == "false" and "ran out of memory" in checked["summary"]
    page = cluster.shell(UNIT, METRICS)
    assert 'etcd_charm_last_crash_timestamp_seconds{cause="it ran out of memory"}' in page

    def count_crashes() -> int:
        stored = cluster.shell(UNIT, "cat /var/lib/etcd-keeper/crashes.json")
        return len(json.loads(stored)["crashes"])

    before = count_crashes()
    cluster.shell(UNIT, f"rm {LIMIT}; systemctl daemon-reload; systemctl kill --signal=KILL etcd")
    print(cluster.says(UNIT, f"crashed {before + 1} times in the last day: it was killed"))


def test_two_members_are_told_and_lost_quorum_gets_a_next_step(cluster):
    cluster.juju.add_unit("etcd")
    cluster.wait_healthy(2)
    message = cluster.says("etcd/1", "Healthy with 2 known peers; two members survive no failure")
    assert message.endswith("`juju add-unit etcd`")
    cluster.kill("etcd/1")
    lines = read_summary(cluster)
    assert lines[0].startswith("cluster is unhealthy")
    assert any("`juju " in line for line in lines[1:3])
