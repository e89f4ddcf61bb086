"""A follower that is stopped lets the writes that it has received finish."""

import concurrent.futures
import signal
import time

import pytest

from etcd.client import metrics
from etcd.server import service
from machine.waiting import wait_until
from support import waiting

pytestmark = pytest.mark.slow


def test_write_in_flight_survives_the_stop_of_its_member(cluster):
    if service.version() < (3, 5, 37):
        pytest.skip("the distributions' releases fail such a write")
    # Without its gateway, which every unit has, etcd stops its gRPC server at once.
    cluster.bootstrap(3, gateway=True, election_ms=5000)
    leader = cluster.client().leader()
    follower = next(n for n in cluster.nodes if cluster.client(n).status().member_id != leader)
    client, observer = cluster.client(follower, timeout=30), cluster.client(follower)
    others = [node.process for node in cluster.nodes if node is not follower]
    for process in others:  # The write cannot be committed meanwhile.
        process.send_signal(signal.SIGSTOP)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        write = pool.submit(client.put, "key", "value")
        url = follower.client_url
        assert wait_until(lambda: metrics.is_handling(observer.metrics(url), "Put"), 3, 0.02)
        follower.process.terminate()
        assert wait_until(
            lambda: "closing etcd" in follower.log.read_text(), waiting.TIMEOUT, 0.02
        )
        time.sleep(0.3)
        for process in others:
            process.send_signal(signal.SIGCONT)
    assert (
        cluster.client(*set(cluster.nodes) - {follower}).get("key").mod_revision == write.result()
    )
