"""With `lease-checkpoints`, a new raft leader does not give a lease its full time again."""

import json
import time

import etcd_cluster
import pytest

TTL = 3600
CHECKPOINT_INTERVAL = 300  # seconds; etcd has no option to change this interval


def remaining(cluster: etcd_cluster.Cluster, lease: int) -> int:
    return json.loads(cluster.etcdctl("lease", "timetolive", f"{lease:x}", "-w", "json"))["ttl"]


@pytest.mark.slow
def test_lease_keeps_remaining_ttl_after_leader_change_only_with_checkpoints(cluster, tmp_path):
    (tmp_path / "plain").mkdir()
    plain = etcd_cluster.Cluster(tmp_path / "plain")
    try:
        clusters = (cluster.bootstrap(2, lease_checkpoints=True), plain.bootstrap(2))
        leases = {each: each.client().grant(TTL) for each in clusters}
        time.sleep(CHECKPOINT_INTERVAL + 10)
        for each in clusters:
            client = each.client()
            (follower,) = (m.id for m in client.members().members if m.id != client.leader())
            client.move_leader(follower)
            # Wait until the leadership transfer is done.
            while not 0 < remaining(each, leases[each]) < 2 * TTL:
                time.sleep(0.1)
        checkpointed, renewed = (remaining(*each) for each in leases.items())
    finally:
        plain.close()
    assert checkpointed < TTL - CHECKPOINT_INTERVAL + 5
    assert renewed > TTL - CHECKPOINT_INTERVAL + 5
