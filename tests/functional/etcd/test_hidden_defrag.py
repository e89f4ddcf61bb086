"""A real member is restarted through the real start script, and defragments.

These tests leave the host's firewall alone. `test_hiding_rule.py` tests the rule.
"""

import concurrent.futures
import contextlib
import shutil
import signal
import subprocess
import time
import types

import pytest

import errors
from etcd.admin import health, lease_locks
from etcd.client import metrics, snapshot_stream
from etcd.client.api import Client
from etcd.faults import fault_reports
from etcd.server import config as etcd_config
from etcd.server import hiding, service, temporary
from keeper.maintenance import hidden_defrag
from machine import systemd
from machine.waiting import wait_until
from support import start_script, waiting
from support.any_record import replace

pytestmark = pytest.mark.slow
MIB = 1 << 20


class Site:
    """Three fragmented members. `node` is a follower, and has the files of a unit."""

    def __init__(self, cluster):
        self.cluster, self.client = cluster.bootstrap(3), cluster.client(timeout=20)
        for _ in range(30):
            self.client.put("garbage", bytes(MIB))
        self.client.compact(self.client.delete("garbage"), physical=True)
        self.leader, self.follower, self.node = cluster.nodes
        self.client.move_leader(self.client.status(self.leader.client_url).member_id)
        self.url = self.node.client_url
        self.id = self.client.status(self.url).member_id
        (etcd_config.TLS / "peer").mkdir(parents=True)
        for part in ("ca", "cert", "key"):
            shutil.copy(getattr(self.node.tls, part), getattr(etcd_config.tls_files("peer"), part))
        config = replace(self.node.config, compare=False)
        etcd_config.CONFIG.write_text(etcd_config.render(config))

    def restart(self):
        """Do systemd's part."""
        self.node.stop()
        config = start_script.prepare_start(self.cluster.folder)
        with self.node.log.open("ab") as log:
            argv = [service.binary("etcd"), "--config-file", config]
            process = subprocess.Popen(argv, stderr=log, env={})
        self.node.member = temporary.TemporaryMember(self.node.config, process, self.node.log)

    def run_tool(self, arguments, _timeout):
        if arguments != ["systemctl", "reset-failed", service.UNIT]:
            assert arguments == ["systemctl", "try-restart", service.UNIT]
            self.restart()

    def enable_auth(self):
        for command in ("user add root:x", "user grant-role root root", "auth enable"):
            self.cluster.etcdctl(*command.split())

    def defragment(self, on_hook=lambda: None):
        return hidden_defrag.defragment(self.cluster.client(), self.url, on_hook)

    @contextlib.contextmanager
    def copying(self):
        """Yield a defragmentation's future. An unread snapshot keeps it from finishing."""
        with concurrent.futures.ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
            self.own = own = Client([self.url], self.cluster.tls)
            self.cluster.clients.append(own)

            def open_snapshot():
                if hiding.is_active():
                    assert wait_until(lambda: own.statuses()[0].status, waiting.TIMEOUT)
                    channel = stack.enter_context(own.transport.channel(self.url))
                    blobs = snapshot_stream.read(channel, 300, None)
                    next(stack.enter_context(contextlib.closing(blobs)))

            def is_copying():
                assert not result.done(), result.result()
                with contextlib.suppress(errors.EtcdError):
                    return metrics.is_handling(own.metrics(self.url), "Defragment")

            result = pool.submit(self.defragment, open_snapshot)
            assert wait_until(is_copying, waiting.TIMEOUT)
            yield result


@pytest.fixture
def site(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(etcd_config, "CONFIG", tmp_path / "etcd.conf.yaml")
    monkeypatch.setattr(etcd_config, "TLS", tmp_path / "unit")
    start_script.redirect(monkeypatch, tmp_path)
    made = Site(cluster)
    monkeypatch.setattr(hiding, "_run_nft", lambda *_: "")
    monkeypatch.setattr(hiding, "_owned_table", contextlib.nullcontext)
    monkeypatch.setattr(hiding, "processes", types.SimpleNamespace(check_output=made.run_tool))
    monkeypatch.setattr(systemd, "service_pids", lambda _: [made.node.process.pid])
    monkeypatch.setattr(fault_reports, "ready_pid", lambda: made.node.process.pid)
    return made


def test_hidden_member_votes_and_returns_without_a_restart(site):
    site.enable_auth()
    with site.copying() as result:
        process = site.node.process
        assert site.client.observe().by_id(site.id).defragmenting
        assert "defragmented" in health.check_health(site.client).cause
        site.follower.stop(signal.SIGKILL)
        for _ in range(15):
            site.client.put("key", "written with the hidden member's vote")
            time.sleep(1)
    before, after, _ = result.result()
    assert after < MIB < before and site.node.process is process
    assert site.cluster.client(site.node).get("key")
    assert not site.client.granted_ttl(lease_locks.announcement(site.id).lease)


def test_copy_is_abandoned_if_the_cluster_stops_serving(site):
    with site.copying() as result:
        # A follower's raft loop waits until it has applied a change of members.
        site.client.rewrite_voters()
        site.follower.stop(signal.SIGKILL)
        assert site.node.process.wait(15) == -signal.SIGKILL
    assert isinstance(result.exception(), hidden_defrag.AbandonedError)
    site.restart()
    site.cluster.await_healthy([site.leader, site.node])


@pytest.mark.parametrize("auth", [False, True])
def test_hidden_member_hands_over_leadership(site, auth):
    if auth:
        site.enable_auth()
    with site.copying() as result:
        term = site.client.status().raft_term
        with contextlib.suppress(subprocess.CalledProcessError):  # It may resign very quickly.
            site.cluster.etcdctl("move-leader", f"{site.id:x}")
        assert wait_until(lambda: site.client.status().raft_term >= term + 2, waiting.TIMEOUT)
        assert site.node.process.poll() is None
    assert result.result()[1] < MIB


def test_new_keeper_hides_the_member_until_its_copy_ends(site):
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        with site.copying():
            resumed = pool.submit(hidden_defrag.resume_hiding, site.url, site.cluster.tls)
            assert not wait_until(resumed.done, 3)
        resumed.result(waiting.TIMEOUT)
    site.node.stop()
    began = time.monotonic()
    hidden_defrag.resume_hiding(site.url, site.cluster.tls)
    assert time.monotonic() - began < 5 and not hiding.is_active()


def test_copy_does_not_start_if_another_member_fails_during_the_restart(site):
    with pytest.raises(hidden_defrag.AbandonedError):
        site.defragment(lambda: site.follower.stop(signal.SIGKILL))
    assert site.client.status(site.url).db_size > 30 * MIB
    process = site.node.process
    with pytest.raises(hidden_defrag.AbandonedError):
        site.defragment()
    assert site.node.process is process


def test_lock_lasts_as_long_as_its_holder_works(cluster):
    client, lock = cluster.bootstrap(1).client(), lease_locks.STOP._replace(ttl=4)
    with lease_locks.acquire(client, lock), lease_locks.acquire(client, lock, wait=7) as again:
        assert not again
    assert not client.granted_ttl(lock.lease)
