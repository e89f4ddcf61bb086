"""What the charm and its start check make of data that an operator changed with `etcdutl`."""

import shutil
import subprocess

import pytest

import errors
from backup import source
from cluster.model.generation import Generation, Source
from etcd.datadir import inspection
from etcd.datadir.stamp import Stamp
from etcd.offline import salvage, snapshot
from etcd.server import config as etcd_config
from hook.context import local_state, repair_log, stamp_copy
from support import fake_unit

RECORD = Generation(1, "one", Source.NEW, (), confirmed=True)


@pytest.fixture
def node(cluster, tmp_path, monkeypatch):
    """Return a unit with the stamped data of a member that has stopped, and take a snapshot."""
    monkeypatch.setattr(local_state, "STATE_DIR", tmp_path / "state")
    monkeypatch.setattr(repair_log, "update", lambda *_: ())
    cluster.bootstrap(1)
    cluster.etcdctl("put", "key", "value")
    cluster.etcdctl("snapshot", "save", str(tmp_path / "snapshot.db"))
    cluster.nodes[0].stop()
    made = fake_unit.create(tmp_path / "unit", fake_unit.Peers(record=RECORD))
    made.root.create_current(Stamp.of(RECORD, "etcd-0", ""))
    shutil.copytree(cluster.nodes[0].data_dir, made.root.etcd_dir, dirs_exist_ok=True)
    stamp_copy.save(made)
    return made


def may_start(node) -> bool:
    script = etcd_config.template("check-data.sh.j2").render()
    command = ["/bin/sh", "-c", script, "check-data.sh", node.root.path]
    return subprocess.run(command, check=False, timeout=60).returncode == 0


def restore_by_hand(node, folder):
    node.root.etcd_dir.rename(node.root.current / "etcd.old")
    url = "http://localhost:2380"
    snapshot.restore(folder / "snapshot.db", node.root.etcd_dir, "a", f"a={url}", "other", url)


def test_restored_data_is_refused_until_the_original_is_back(node, tmp_path):
    assert may_start(node) and not node.root.inspect_disk().foreign
    restore_by_hand(node, tmp_path)
    stamp_copy.save(node)
    assert not may_start(node) and node.root.inspect_disk().foreign
    assert node.local_url not in node.endpoints()

    shutil.rmtree(node.root.etcd_dir)
    (node.root.current / "etcd.old").rename(node.root.etcd_dir)
    assert may_start(node) and not node.root.inspect_disk().foreign


@pytest.mark.slow
def test_restored_data_can_be_recovered_from(node, tmp_path):
    restore_by_hand(node, tmp_path)
    assert node.root.inspect_disk(facts=True).facts.revision == 2
    assert salvage.salvage(node.root.etcd_dir, tmp_path / "work").revision == 2


@pytest.mark.slow
def test_lost_stamp_is_written_again_and_vouches_only_for_its_data(node, tmp_path):
    path = node.root.current / "stamp.json"
    original = node.root.stamp()
    for lose in (path.unlink, lambda: path.write_text("")):
        lose()
        stamp_copy.restore_if_lost(node)
        assert node.root.stamp() == original and may_start(node)

    path.unlink()
    restore_by_hand(node, tmp_path)
    stamp_copy.restore_if_lost(node)
    assert not may_start(node) and node.root.inspect_disk().foreign


@pytest.mark.slow
def test_data_without_any_stamp_stays_in_place_and_is_not_served(node):
    (node.root.current / "stamp.json").unlink()
    shutil.rmtree(local_state.STATE_DIR)
    stamp_copy.restore_if_lost(node)
    disk = node.root.inspect_disk()
    assert disk.foreign and disk.token == RECORD.token and not may_start(node)


@pytest.mark.slow
def test_damaged_ids_are_not_taken_for_another_cluster(node):
    (log,) = (node.root.etcd_dir / "member" / "wal").glob("*.wal")
    at = log.read_bytes()[:128].index(bytes.fromhex(node.root.stamp().wal_metadata))
    with log.open("r+b") as file:
        file.seek(at + 2)
        file.write(b"\xff\xff\xff")
    assert not may_start(node) and inspection.has_damaged_ids(node.root.etcd_dir)
    assert not node.root.inspect_disk().foreign


@pytest.mark.slow
def test_member_of_another_cluster_gives_no_backup(node, cluster):
    url = cluster.nodes[0].start().client_url
    cluster.await_healthy()
    client = cluster.client()
    cluster_id = client.status().cluster_id
    assert source.read_stamp(client, url, node.root.path, cluster_id).token == RECORD.token
    node.root.replace_stamp(Stamp(RECORD.token, 1, cluster_id ^ 1))
    with pytest.raises(errors.OtherClusterError):
        source.read_stamp(client, url, node.root.path, cluster_id)
