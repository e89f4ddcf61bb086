"""The archive of a busy cluster has no gap after its first backup."""

import contextlib
import time

import archive_site
import backup_parts as parts
import keeper_unit
import pytest

from backup import archiver_status
from backup.catalog.repository import Catalog
from backup.pitr.archive import Archive
from backup.pitr.recovery_points import RecoveryPoints
from cluster.maintenance import blocking
from support import keeper_config

pytestmark = pytest.mark.slow
VALUE = bytes(200_000)
WRITES = blocking.SMALL_DATABASE // len(VALUE) + 50  # more than an archiver may catch up on


@pytest.fixture
def start_cluster(tmp_path, authority):
    with contextlib.ExitStack() as stack:

        def start(name: str):
            (tmp_path / name).mkdir()
            (member,) = parts.cluster(tmp_path / name, authority, heartbeat_ms=50, election_ms=500)
            stack.callback(member.stop)
            return member

        yield start


@pytest.mark.parametrize("replaces_a_cluster", [False, True])
def test_writes_during_the_first_backup_are_archived(
    tmp_path, start_cluster, local, monkeypatch, replaces_a_cluster
):
    keeper_config.write_secrets(tmp_path, remote=local.settings)
    member = start_cluster("first")
    unit = keeper_unit.Unit(member, tmp_path, interval=3600.0, archive_interval=1.0)
    with contextlib.closing(unit.keeper):
        if replaces_a_cluster:
            unit.until(lambda status: status.backups.newest)
            member = start_cluster("second")
            unit.change(
                local=member.endpoint, endpoints=(member.endpoint,), generation=2, token="2"
            )
        data_dir = unit.config.workspace.data_root / "current" / "etcd"
        data_dir.parent.mkdir(exist_ok=True)
        data_dir.symlink_to(member.config.data_dir)
        publish, written = Catalog.publish, []

        def write_and_publish(*arguments):
            """Write between the snapshot and the end of its upload."""
            with member.client() as client:
                for _ in range(WRITES):
                    written.append(client.put("/busy", VALUE))
                    time.sleep(0.03)
            return publish(*arguments)

        monkeypatch.setattr(Catalog, "publish", write_and_publish)
        unit.until(lambda _: written)
        unit.step()
        status = archiver_status.FILE.at(unit.folder / "archive.json")
        archive_site.wait_until(lambda: status.read().stored >= written[-1])
        assert not status.read().gap
    cluster_id = status.read().cluster_id
    segments = Archive(local, "here").list_segments(cluster_id)
    points = RecoveryPoints(Catalog(local, "here").read(), segments)
    assert points.plan_rebuild(written[-1], cluster_id).segments
