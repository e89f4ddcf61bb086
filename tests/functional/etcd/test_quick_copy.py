"""A follower that receives the raft leader's database between two polls of its keeper."""

import member_faults
import pytest

from cluster.model.view import Etcd
from etcd.client import raft_entries
from etcd.datadir.root import DataRoot
from etcd.faults import check_reports, fault_reports
from keeper import watchdog
from support import keeper_config
from support.any_record import replace

pytestmark = pytest.mark.slow
KEPT_ENTRIES = 5000  # etcd keeps this many for a follower that is behind


class Follower:
    """A follower of three members, its data root and its keeper."""

    def __init__(self, cluster) -> None:
        self.cluster = cluster.bootstrap(3, snapshot_count=100)
        cluster.client().put("kept", "original-value")
        self.node = member_faults.follower(cluster)
        self.root = DataRoot(cluster.folder, None)
        self.root.current.mkdir()
        self.root.etcd_dir.symlink_to(self.node.data_dir)
        endpoints = tuple(each.client_url for each in cluster.nodes)
        config = keeper_config.build(
            local=self.node.client_url, tls=cluster.tls, folder=cluster.folder, endpoints=endpoints
        )
        self.inputs = keeper_config.inputs(config)
        self.hooks = []
        self.start_keeper()

    def start_keeper(self) -> None:
        status = self.cluster.folder / "status.json"
        self.keeper = watchdog.DataWatchdog(lambda: self.hooks.append(1), status)
        self.keeper.check(self.inputs)

    def restart(self) -> None:
        self.node.stop()
        self.node.start(compare=False)
        self.cluster.await_healthy()

    def receive_copy(self, *, damaged: bool) -> None:
        self.node.stop()
        others = [each for each in self.cluster.nodes if each is not self.node]
        client = self.cluster.client(*others, timeout=60)
        for _ in range(KEPT_ENTRIES // raft_entries.BATCH + 2):
            raft_entries.add_batch(client)
        if damaged:
            status = self.cluster.client(others[0]).status()
            leader = others[0] if status.leader == status.member_id else others[1]
            with (leader.data_dir / "member/snap/db").open("r+b") as file:
                data = file.read()
                for at in (n for n in range(len(data)) if data.startswith(b"original-value", n)):
                    file.seek(at)
                    file.write(b"X")
        self.restart()


@pytest.fixture
def follower(cluster, tmp_path, monkeypatch) -> Follower:
    monkeypatch.setattr(fault_reports.DATA, "path", tmp_path / "divergence.json")
    monkeypatch.setattr(check_reports.FILE, "path", tmp_path / "data-check.json")
    return Follower(cluster)


@pytest.mark.parametrize("restarted", [False, True])
def test_copy_of_a_damaged_leader_is_marked(follower, restarted):
    follower.receive_copy(damaged=True)
    if restarted:  # This resets etcd's count of transfers.
        follower.restart()
    assert follower.cluster.client(follower.node).get("kept").value == b"Xriginal-value"
    follower.keeper.check(follower.inputs)
    assert follower.root.is_unchecked_copy() and follower.hooks


def test_other_units_see_a_copy_before_its_keeper_does(follower):
    from hook.reconcile import observe

    def is_published() -> bool:
        disk = follower.root.inspect_disk()
        etcd = Etcd(members=follower.cluster.client().observe().members)
        suspect = replace(disk, differs=2)
        found = observe.add_transfers(follower.cluster.client, etcd, suspect).members
        own = next(each for each in found if each.name == follower.node.name)
        return own.transfers == disk.checked_transfers

    assert is_published()
    follower.receive_copy(damaged=False)
    assert not is_published()
    follower.keeper.check(follower.inputs)
    assert is_published() and not follower.root.is_unchecked_copy()

    follower.hooks.clear()
    follower.start_keeper()
    follower.cluster.etcdctl("defrag", "--cluster")
    follower.keeper.check(follower.inputs)
    follower.restart()
    follower.keeper.check(follower.inputs)
    assert not follower.hooks, "no restart and no defragmentation counts as a copy"
