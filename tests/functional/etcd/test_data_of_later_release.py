"""A unit that was installed with the default release meets real data of the latest bundled one."""

import contextlib
import pathlib

import etcd_cluster
import pytest
import releases

import errors
from backup.standby import status as standby_status
from cluster.model import versions
from commands.backups.snapshot import save_snapshot
from etcd.datadir import inspection
from etcd.datadir.root import DataRoot
from etcd.offline import snapshot
from etcd.release import staging
from etcd.server import service
from functional import minors
from hook.lifecycle import installed_releases
from support import fake_unit
from support.unit_records import make_unit

pytestmark = pytest.mark.slow

DEFAULT, LATEST = releases.pinned(releases.DEFAULT), releases.pinned(releases.BUNDLED[-1])
BUILT = minors.BUILD / "etcd-releases"


def write_data(folder: pathlib.Path, version: str) -> pathlib.Path:
    """Return a snapshot of a member of this version, and leave its data as `folder/data`."""
    with pytest.MonkeyPatch.context() as patch:
        minors.install(patch, BUILT / version)
        folder.mkdir()
        with contextlib.closing(etcd_cluster.Cluster(folder)) as cluster:
            (node,) = cluster.bootstrap(1).nodes
            online = cluster.client()
            online.put("key", "value")
            taken = online.snapshot(folder / "taken.db", node.client_url).path
            node.stop()
            node.config.data_dir.rename(folder / "data")
    return taken


@pytest.fixture
def installed(tmp_path, monkeypatch) -> None:
    """The default release, installed from the charm's real tarballs."""
    monkeypatch.setattr(staging, "BUNDLED", tmp_path / "releases")
    monkeypatch.setattr(staging, "COMMANDS", tmp_path)
    monkeypatch.setattr(staging, "PACKAGED", tmp_path / "packaged")
    monkeypatch.setattr(standby_status.FILE, "path", tmp_path / "standby.json")
    minors.install(monkeypatch, tmp_path / "lib" / "etcd")
    staging.BUNDLED.mkdir()
    for tarball in BUILT.glob("*/packed/*.tar.gz"):
        (staging.BUNDLED / tarball.name).symlink_to(tarball)
    staging.switch(staging.stage(staging.bundled_tarball()))


def running() -> str:
    return versions.dotted(service.version())


@pytest.mark.usefixtures("installed")
def test_restore_takes_the_release_of_its_data_only_while_no_unit_has_any(tmp_path):
    later, usual = (write_data(tmp_path / each, each) for each in (LATEST, DEFAULT))
    serving = fake_unit.Peers(others=(make_unit("etcd/1", token="live"),))
    installed_releases.switch_for_snapshot(fake_unit.create(tmp_path, serving), later)
    with pytest.raises(errors.SnapshotError, match="upgrade etcd to"):
        snapshot.check_version(later)

    empty = fake_unit.create(tmp_path, fake_unit.Peers())
    installed_releases.switch_for_snapshot(empty, later)
    assert running() == LATEST
    snapshot.check_version(later)
    installed_releases.switch_for_snapshot(empty, usual)
    assert running() == DEFAULT
    installed_releases.switch_for_snapshot(empty, usual, LATEST)
    assert running() == LATEST, "the archive leads through an upgrade"

    standby_status.FILE.write(standby_status.StandbyStatus(etcd_version=LATEST))
    installed_releases.switch_for_snapshot(empty, usual)
    assert running() == LATEST, "a promoted standby runs the version of its primary"


@pytest.mark.usefixtures("installed")
def test_attached_volume_is_offered_its_own_release(tmp_path):
    node = fake_unit.create(tmp_path, fake_unit.Peers())
    assert installed_releases.observe_releases(node).offered.startswith(DEFAULT)
    write_data(tmp_path / LATEST, LATEST)
    node.root.current.mkdir(parents=True)
    (tmp_path / LATEST / "data").rename(node.root.etcd_dir)
    found = installed_releases.observe_releases(node)
    assert found.offered.startswith(LATEST) and found.active.startswith(DEFAULT)
    assert versions.minor_of(found.data) == versions.minor_of(LATEST)


def test_volume_lists_the_voters_that_its_member_knew(cluster):
    nodes = list(cluster.bootstrap(3).nodes)
    online = cluster.client()
    members = online.members().members
    online.add_learner(["https://127.0.0.1:1"], deadline=30)
    online.put("applied", "everywhere")
    for node in nodes:
        cluster.client(node).get("applied")
    for node in nodes:
        node.stop()
    stored = [inspection.read_members(node.config.data_dir) for node in nodes]
    expected = {(f"{member.id:x}", member.name) for member in members}
    assert all(set(each.names) == expected for each in stored)
    assert {(each.own, node.name) for each, node in zip(stored, nodes, strict=True)} == expected


@pytest.mark.usefixtures("installed")
def test_snapshot_of_a_later_member_is_saved(tmp_path):
    with contextlib.closing(etcd_cluster.Cluster(tmp_path)) as cluster:
        with pytest.MonkeyPatch.context() as patch:
            minors.install(patch, BUILT / LATEST)
            cluster.bootstrap(1)
        assert running() == DEFAULT
        saved = save_snapshot(cluster.client, DataRoot(tmp_path / "root"), str(tmp_path / "saved"))
    assert snapshot.written_by(saved.path) == versions.minor_of(LATEST)
