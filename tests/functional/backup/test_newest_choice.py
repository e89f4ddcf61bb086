"""`restore`, automatic recovery, a standby and `undelete` agree, with a real etcd and rclone."""

import contextlib
import re
import shlex
import shutil
import types

import archive_site
import pytest
import yaml

import errors
from backup import keeper_files, verify
from backup.admin import diff
from backup.catalog import listing
from backup.pitr.archive import DamagedError, Segment
from backup.standby import follower as followers
from commands.recovery import restore_source
from etcd.server import temporary
from hook.backups.sources import RestoreSources
from support.unit_records import make_unit

pytestmark = pytest.mark.slow

DEFAULTS = {"allow-missing-hash": False}


@pytest.fixture
def site(tmp_path, authority, local, monkeypatch):
    monkeypatch.setattr(keeper_files, "FOLDERS", tmp_path / "folders")
    with contextlib.closing(archive_site.Site(tmp_path, authority, local)) as made:
        made.peers.published = make_unit("etcd/0", token="one")
        yield made


def write(site, key: str, value: str = "x") -> int:
    """Write a key, and wait until it is archived, so that the next gets another segment."""
    revision = site.online.put(key, value)
    site.wait_archived(revision)
    return revision


def damage(site, name: str) -> None:
    stored = site.remote.child(archive_site.FOLDER)
    stored.put_bytes(name, stored.get_bytes(name, 1 << 26)[::-1])


def damage_segment(site, revision: int) -> None:
    segments = site.operations.archive().list_segments()
    (found,) = (each for each in segments if each.first <= revision <= each.last)
    damage(site, f"archive/{found.name}")


def choose(site, params):
    """Return the record that `restore` would propose."""
    charm = types.SimpleNamespace(build_backups=lambda _: site.backups)
    with restore_source.open_source(charm, site.node, {**DEFAULTS, **params}) as source:
        return source.detail


def read_keys(site, path) -> dict[str, str]:
    with verify.serve_snapshot(path, path.with_name("served")) as client:
        return {each.key.decode(): each.value.decode() for each in client.iter_prefix("/")}


def restored(site, params) -> dict[str, str]:
    return read_keys(site, site.snapshot_of(choose(site, params)))


def advised(error) -> list[dict]:
    """Return the parameters of each restore in a message."""
    commands = re.findall(r"`juju run \S+ restore (.*?) --wait=1h`", str(error))
    pairs = ([word.split("=", 1) for word in shlex.split(each)] for each in commands)
    return [{name: yaml.safe_load(value) for name, value in each} for each in pairs]


def test_latest_backup_stops_until_the_operator_chooses(site):
    site.online.put("/backed-up", "x")
    site.start_archiver(site.back_up(verified=True))
    assert list(restored(site, {"backup-id": "latest"})) == ["/backed-up"]
    write(site, "/archived")

    with pytest.raises(errors.Error, match="newer data") as refused:
        choose(site, {"backup-id": "latest"})

    choices = [list(restored(site, params)) for params in advised(refused.value)]
    assert choices == [["/archived", "/backed-up"], ["/backed-up"]]


def test_point_without_keys_needs_confirmation(site):
    empty = site.back_up(verified=True)
    site.start_archiver(empty)
    full = write(site, "/key")
    site.online.delete("/key")
    emptied = write(site, "/etcd-charm/keeper")
    site.wait_archived(site.online.put("/later", "x"))
    site.back_up()

    assert list(restored(site, {"revision": full})) == ["/key"]
    for params in ({"backup-id": empty.id}, {"revision": emptied}):
        with pytest.raises(errors.Error, match="holds no keys") as refused:
            choose(site, params)
        (confirmed,) = advised(refused.value)
        assert set(restored(site, confirmed)) <= {"/etcd-charm/keeper"}


@pytest.mark.parametrize("position", [2, 1], ids=["last segment", "earlier segment"])
def test_recovery_keeps_the_archive_up_to_the_damage(site, position):
    site.start_archiver(site.back_up(verified=True))
    revisions = [write(site, f"/{number}") for number in range(3)]
    site.archiving.close()
    damage_segment(site, revisions[position])

    automatic, blocker = RestoreSources(site.backups).find_recovery_source()

    assert (automatic.revision, blocker) == (revisions[position - 1], "")
    keys = read_keys(site, site.snapshot_of(automatic))
    assert keys == restored(site, {"time": "latest", "dry-run": True})
    assert list(keys) == [f"/{number}" for number in range(position)]


def test_recovery_from_quorum_loss_uses_only_newer_data(site):
    site.start_archiver(site.back_up())
    first, second, third = (write(site, f"/{number}") for number in range(3))
    site.archiving.close()
    sources = RestoreSources(site.backups)

    assert sources.find_newer_source(third) == (None, "")
    newer, blocker = sources.find_newer_source(second)
    assert (list(read_keys(site, site.snapshot_of(newer))), blocker) == (["/0", "/1", "/2"], "")

    shutil.rmtree(site.node.download_dir, ignore_errors=True)
    damage_segment(site, third)
    assert sources.find_newer_source(second) == (None, "")
    assert sources.find_newer_source(first)[0].revision == second


def test_recovery_from_quorum_loss_does_not_choose_between_histories(site):
    revision = site.online.put("/before-the-revert", "x")
    backup = site.back_up()
    marker = listing.REVERTED.format(backup.cluster_id)
    site.remote.child(archive_site.FOLDER).put_bytes(f"snapshots/{marker}", b"\n")
    newer, blocker = RestoreSources(site.backups).find_newer_source(revision - 1)
    assert newer is None and "back in time" in blocker


def test_undelete_reads_around_a_damaged_backup(site):
    site.start_archiver(site.back_up(verified=True))
    revision = write(site, "/key")
    newer = site.back_up(verified=True)
    damage(site, f"snapshots/{newer.file}")
    with diff.serve_point(site.operations, revision, None) as (past, target):
        assert past.get("/key", revision=revision) and target.plan.base != newer


def diverge(site, base, *, hidden: bool) -> list[Segment]:
    """Archive two histories from one state. Return the segments of the second.

    `hidden` keeps the first from the second archiver, as when that resumes from a memory snapshot.
    """
    archive, data = site.operations.archive(), site.member.config.data_dir
    image, saved = site.folder / "image", site.folder / "saved"
    saved.mkdir()
    site.member.stop()
    shutil.copytree(data, image)

    def begin() -> None:
        site.archiving.close()
        site.status_file.unlink(missing_ok=True)
        site.member.stop()
        shutil.rmtree(data)
        shutil.copytree(image, data)
        site.member = temporary.start(site.member.config)
        site.member.await_healthy(site.online, lambda: None)

    def put(value: str, keys: str) -> int:
        return max(site.online.put(f"/{key}", value) for key in keys)

    begin()
    revision = put("first", "abc")
    site.start_archiver(base)
    site.wait_archived(revision)
    begin()
    first = archive.list_segments()
    archive.download(first, saved)
    if hidden:
        archive.delete(first)
    revision = put("second", "w" if hidden else "uvw")
    site.start_archiver(base)
    site.wait_archived(revision)
    site.wait_archived(put("second", "xyz"))
    site.archiving.close()
    archive.upload_all(first, saved)
    return [each for each in archive.list_segments() if each not in first and not each.is_empty]


def test_new_archiver_does_not_continue_another_history(site):
    diverge(site, site.back_up(verified=True), hidden=False)
    assert list(restored(site, {"time": "latest"}).values()) == ["second"] * 6


def test_reverted_cluster_returns_to_its_first_history_although_that_is_shorter(site):
    base = site.back_up(verified=True)
    diverge(site, base, hidden=True)
    site.catalog.mark_reverted(base.cluster_id)
    assert list(restored(site, {"time": "latest", "dry-run": True}).values()) == ["first"] * 3


def test_standby_of_a_reverted_cluster_returns_to_the_first_history(site, tmp_path):
    base = site.back_up(verified=True)
    diverge(site, base, hidden=True)
    primary = followers.Primary(archive_site.FOLDER, site.keys, 1.0, "export")
    standby = followers.Follower(site.remote, primary, tmp_path / "standby")
    standby.fetch_backup(base)

    def promote() -> list[str]:
        standby.fetch_changes(standby.survey())
        standby.mirror.build(tmp_path / "promoted.db")
        return list(read_keys(site, tmp_path / "promoted.db").values())

    assert promote() == ["second"] * 4, "the primary has not noticed yet"
    site.catalog.mark_reverted(base.cluster_id)
    assert promote() == ["first"] * 3


def test_two_histories_are_never_mixed(site, tmp_path):
    base = site.back_up(verified=True)
    second = diverge(site, base, hidden=True)
    assert list(restored(site, {"time": "latest"}).values()) == ["second"] * 4

    damage(site, f"archive/{second[0].name}")
    assert list(restored(site, {"time": "latest", "dry-run": True}).values()) == ["first"] * 3

    primary = followers.Primary(archive_site.FOLDER, site.keys, 1.0, "export")
    standby = followers.Follower(site.remote, primary, tmp_path / "standby")
    standby.fetch_backup(base)
    standby.fetch_changes(standby.survey())
    with pytest.raises(DamagedError, match="another history"):
        standby.prove()
    standby.mirror.build(tmp_path / "promoted.db")
    assert list(read_keys(site, tmp_path / "promoted.db").values()) == ["first"] * 3
