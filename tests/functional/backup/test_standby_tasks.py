"""A standby follows a real etcd's folder, and reports each fault in that folder."""

import os
import pathlib
import socket
import time
import types

import archive_site
import pytest

from backup import keeper_files, keeper_status
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import objects, rclone
from backup.remote import settings as remote_settings
from backup.remote.error_map import Kind, RemoteError
from backup.standby import follower as followers
from backup.standby.documents import Documents, Notice
from cluster.model.role_record import Order, Promotion, RoleRecord
from cluster.modes.promotion import label
from commands.framework.action_base import ActionError
from commands.roles import promote
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import STAMP_FILE, Stamp
from etcd.offline import snapshot
from keeper.standby import primary as primary_link
from keeper.standby import tasks
from keeper.standby.primary import UpdatePublisher
from support import fake_unit, keeper_config
from support.any_record import replace


class Standby:
    """The keeper's tasks on a standby unit, run one round at a time."""

    def __init__(self, site: archive_site.Site, keys: Keys) -> None:
        self.folder = site.folder / "standby"
        self.folder.mkdir()
        primary = followers.Primary(archive_site.FOLDER, keys, 1.0, "export")
        keeper_config.write_secrets(
            self.folder, remote=site.remote.settings, primary=primary.to_json()
        )
        self.inputs = keeper_config.inputs(keeper_config.build(folder=self.folder))
        self.follower = followers.Follower(site.remote, primary, self.folder / "work")
        self.tasks = tasks.StandbyTasks(lambda: None, self.folder / "status.json")

    def follow(self) -> str:
        """Run both tasks, and return the problem in the status."""
        self.tasks.follow_archive(self.inputs)
        self.tasks.follow_backups(self.inputs)
        self.tasks.follow_archive(self.inputs)
        self.tasks.follow_archive(self.inputs)
        return self.tasks.status.problem(time.time())

    def preview(self):
        """Return what `promote` would do, apart from noticing that the primary is running."""
        return promote._preview(self.follower, fake_unit.Peers(), rehearsal=True)


@pytest.fixture
def site(tmp_path, authority, local, monkeypatch):
    monkeypatch.setattr(tasks, "_LIST_INTERVAL", 0.0)
    monkeypatch.setattr(tasks, "_IDLE", 0.0)
    made = archive_site.Site(tmp_path, authority, local)
    made.online.put("/first", "x")
    yield made
    made.close()


@pytest.fixture
def standby(site) -> Standby:
    return Standby(site, site.keys)


def archive_writes(site: archive_site.Site, count: int) -> list[int]:
    """Take a backup, write keys that each get a segment, and stop the archiver."""
    site.start_archiver(site.back_up())
    revisions = []
    for number in range(count):
        revisions.append(site.online.put(f"/key/{number}", "x"))
        site.wait_archived(revisions[-1])
    site.archiving.close()
    return revisions


def stored(site: archive_site.Site, pattern: str) -> list[pathlib.Path]:
    return sorted(path for path in (site.folder / "disk").rglob(pattern) if path.is_file())


def damage(path: pathlib.Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 0xFF
    path.write_bytes(data)


def test_standby_rebuilds_every_archived_write_without_writing(site, standby):
    last = archive_writes(site, 2)[-1]
    before = {path: path.stat().st_mtime_ns for path in stored(site, "*")}
    assert standby.follow() == ""
    status = standby.tasks.status
    assert status.revision == last and status.proven_at and status.lag(time.time()) < 120
    assert standby.preview().obstacles == []
    (obstacle,) = promote._preview(standby.follower, fake_unit.Peers(), rehearsal=False).obstacles
    assert "the primary may be running" in obstacle
    standby.follower.mirror.build(site.folder / "built.db")
    assert snapshot.verify(site.folder / "built.db").revision == last
    assert {path: path.stat().st_mtime_ns for path in stored(site, "*")} == before


def preview_planned(standby) -> list[str]:
    peers = fake_unit.Peers()
    return promote._preview(standby.follower, peers, rehearsal=False, planned=True).obstacles


def test_planned_move_excuses_only_the_running_primary(site, standby):
    last = archive_writes(site, 2)[-1]
    damage(stored(site, "*.seg")[-1])
    standby.follow()
    (obstacle,) = preview_planned(standby)
    assert f"to {last} cannot be restored" in obstacle


def test_planned_move_needs_a_way_to_stop_the_primary(site, standby, monkeypatch):
    def deny(*_):
        raise RemoteError(Kind.OTHER, "read-only key")

    archive_writes(site, 1)
    standby.follow()
    assert preview_planned(standby) == []
    monkeypatch.setattr(Documents, "test_write", deny)
    (obstacle,) = preview_planned(standby)
    assert "cannot be ordered to stop" in obstacle


def test_planned_move_needs_a_current_archive(site, standby):
    archive_writes(site, 1)
    standby.follow()
    point, heartbeat = standby.preview().point, time.time() + 600
    (obstacle,) = promote._check_primary(standby.follower, point, heartbeat, planned=True)
    assert "are not on the remote" in obstacle


@pytest.mark.parametrize(("hangs", "fails"), [(1, False), (3, True)])
def test_polling_resumes_at_once_after_the_remote_hung(site, standby, monkeypatch, hangs, fails):
    site.back_up()
    clock = types.SimpleNamespace(now=0.0, time=time.time, monotonic=lambda: clock.now)
    monkeypatch.setattr(tasks, "time", clock)
    monkeypatch.setattr(tasks, "_LIST_INTERVAL", 60.0)
    usual = standby.tasks.follow_archive(standby.inputs)

    def hang(*_):
        clock.now += 90
        if fails:
            raise TimeoutError

    monkeypatch.setattr(followers.Follower, "fetch_changes", hang)
    assert max(standby.tasks.follow_archive(standby.inputs) for _ in range(hangs)) <= usual == 0.5


@pytest.mark.parametrize("spoil", [pathlib.Path.unlink, damage], ids=["missing", "damaged"])
@pytest.mark.slow
def test_gap_is_reported_until_a_backup_covers_it(site, standby, spoil):
    first, second, third = archive_writes(site, 3)
    (segment,) = stored(site, f"{second:016}-{second:016}-*.seg")
    spoil(segment)
    words = f"revisions {second} to {third} cannot be restored"
    assert words in standby.follow()
    assert standby.tasks.status.revision == first
    preview = standby.preview()
    assert words in preview.obstacles[0] and preview.point.revision == first
    assert preview.highest_revision >= first

    site.back_up()
    assert standby.follow() == ""
    assert standby.tasks.status.revision == third


@pytest.mark.slow
def test_damaged_backup_leaves_the_older_one_in_place(site, standby):
    good = site.back_up()
    assert standby.follow() == ""
    site.online.put("/second", "x")
    bad = site.back_up()
    damage(stored(site, bad.file)[0])
    assert f"cannot use backup {bad.id}" in standby.follow()
    assert standby.tasks.status.backup == good.id
    assert "cannot be restored" in standby.preview().obstacles[0]

    site.online.put("/third", "x")
    newest = site.back_up()
    assert standby.follow() == ""
    assert standby.tasks.status.backup == newest.id


@pytest.mark.slow
def test_damaged_mirror_is_downloaded_again(site, standby, monkeypatch):
    monkeypatch.setattr(tasks.statuses, "PROOF_INTERVAL", 0.0)
    made = site.back_up()
    standby.follow()
    damage(standby.follower.mirror.path / f"{made.id}.db")
    assert "was damaged" in standby.follow()
    standby.tasks._retry_at = 0.0
    assert standby.follow() == ""
    assert standby.tasks.status.backup == made.id


@pytest.mark.slow
def test_unreachable_remote_keeps_the_mirror(site, standby):
    made = site.back_up()
    standby.follow()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        config = f"[far]\ntype = webdav\nurl = http://127.0.0.1:{closed.getsockname()[1]}\n"
        remote = rclone.Remote(remote_settings.from_config("far:backups", config))
        keeper_config.write_secrets(standby.folder, remote=remote.settings)
        standby.tasks.follow_archive(standby.inputs)
        standby.follower = tasks._build_follower(
            standby.inputs.config.storage, standby.inputs.config.workspace
        )
        preview = standby.preview()
    assert "cannot read the primary's backups" in standby.tasks.status.problem(time.time())
    assert preview.point.revision == made.revision
    assert "the remote cannot be read" in preview.obstacles[0]
    keeper_config.write_secrets(standby.folder, remote=site.remote.settings)
    assert standby.follow() == ""


@pytest.mark.slow
def test_restored_primary_replaces_the_mirror(site, standby, authority):
    old = archive_writes(site, 1)[-1]
    standby.follow()
    documents = Documents(site.remote, archive_site.FOLDER, site.keys)
    documents.write_notice(Notice("export", "restored", old + 5))
    assert "the primary was restored" in standby.follow()
    preview = standby.preview()
    assert "the primary was restored" in preview.obstacles[0]
    assert preview.highest_revision == old + 5

    (site.folder / "restored").mkdir()
    restored = archive_site.Site(site.folder / "restored", authority, site.remote)
    try:
        restored.catalog = Catalog(site.remote, archive_site.FOLDER, keys=site.keys)
        while restored.online.put("/earlier", "x") <= old + 5:
            pass
        made = restored.back_up()
    finally:
        restored.close()
    assert standby.preview().point.base.id == made.id  # `promote` does not wait for the keeper.
    assert standby.follow() == ""
    assert (standby.tasks.status.backup, standby.follower.mirror.segments()) == (made.id, [])


def test_backups_with_another_signature_are_never_used(site):
    site.back_up()
    stranger = Standby(site, Keys().rotated(time.time()))
    assert "no backup signed by the primary" in stranger.follow()
    with pytest.raises(ActionError, match="no verified backup"):
        stranger.preview()


def test_primary_obeys_only_a_signed_promotion(site, standby, monkeypatch):
    monkeypatch.setattr(primary_link, "POLL_INTERVAL", 0.0)
    root = DataRoot(site.folder / "root", owner=None)
    root.current.mkdir(parents=True)
    STAMP_FILE.inside(root.current).write(Stamp("token", 1, None))
    config = replace(
        site.config, export_fingerprint="newer", is_leader=True, workdir=str(root.path / "backup")
    )
    keeper_config.write(site.folder / "keeper.json", config)
    stops = []
    link = primary_link.PrimaryLink(
        lambda: None, site.folder / "keeper.json", lambda: stops.append(1)
    )
    promotion = Order("standby", "far", 1.0)
    forger = Documents(site.remote, archive_site.FOLDER, Keys().rotated(time.time()))
    forger.write_promotion(promotion)
    link.check(keeper_config.inputs(config))
    assert (stops, root.read_fence()) == ([], None)
    standby.follow()
    assert standby.tasks.status.export_outdated

    standby.follower.documents.write_promotion(promotion)
    link.check(keeper_config.inputs(config))
    link.check(keeper_config.inputs(config))
    assert (stops, root.read_fence().where) == ([1], "standby standby in model far")


def test_order_is_found_in_an_earlier_folder_of_the_second_remote(site, standby, monkeypatch):
    root = DataRoot(site.folder / "root", owner=None)
    root.current.mkdir(parents=True)
    STAMP_FILE.inside(root.current).write(Stamp("token", 1, None))
    keeper_config.write_secrets(site.folder, copy=site.remote.settings)
    monkeypatch.setattr(
        keeper_files.Storage, "root", lambda _: pytest.fail("this remote may hang")
    )
    changes = {"folder": "renamed", "copy": "copy"}
    config = replace(
        site.config, export_fingerprint="x", workdir=str(root.path / "backup"), **changes
    )
    path = site.folder / "keeper.json"
    order, record = Order("standby", "far", 1.0), RoleRecord(folders=(archive_site.FOLDER,))
    standby.follower.documents.write_promotion(order)
    for known, fenced in ((record.reinstate([label(order)]), False), (record, True)):
        keeper_config.write(path, config, role=known)
        primary_link.PrimaryLink(list, path, list, copy=True).check(keeper_config.read(path))
        assert (root.read_fence() is not None) is fenced


@pytest.mark.slow
def test_standby_follows_the_index_without_listing(site, standby, monkeypatch):
    site.config = replace(site.config, export_fingerprint="export")
    site.start_archiver(site.back_up())
    site.wait_archived(site.online.put("/second", "x"))
    standby.follow()
    monkeypatch.delattr(objects.Objects, "scan")
    site.wait_archived(last := site.online.put("/third", "x"))
    assert (standby.follow(), standby.tasks.status.revision) == ("", last)


@pytest.mark.slow
def test_promoted_application_renews_only_its_own_order(site, standby, monkeypatch):
    monkeypatch.setattr(keeper_status.FILE, "path", standby.folder / "status.json")
    own, documents = Order("standby", "far", 1.0), standby.follower.documents
    role = RoleRecord(archive_site.FOLDER, Promotion(own, required=True))

    def run_keeper() -> Order | None:
        UpdatePublisher().publish(replace(standby.inputs, role=role))
        return documents.read_promotion()

    assert run_keeper() is None
    documents.write_promotion(own)
    (path,) = stored(site, "promoted.json")
    os.utime(path, (1000, 1000))
    assert run_keeper() == own and path.stat().st_mtime > time.time() - 600
    path.unlink()
    assert run_keeper() == own
    documents.write_promotion(rival := Order("rival", "far", 2.0))
    os.utime(path, (1000, 1000))
    assert run_keeper() == rival and path.stat().st_mtime == 1000
